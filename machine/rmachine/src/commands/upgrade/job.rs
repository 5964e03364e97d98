//! The upgrade of one machine by the workstation: take the cluster's restart lock, which drains the machine, install the
//! new release, and release the lock once the machine's workloads run again. The kinds differ only in how they install.
//!
//! This is for what no cluster can do: a machine outside a cluster, an image that QEMU loads, a cluster that does not
//! work, and [older releases](super::older_images).

use std::path::Path;
use std::time::Duration;

use hostos_api::update::ReleaseId;
use machine_cluster::cluster;
use machine_cluster::restart_lock::RestartLock;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_store::Image;
use machine_types::State;

use super::{Upgrade, daemons, direct, diskless, own_disk};
use crate::start::bring_up;

pub(super) const STATE_TIMEOUT: Duration = Duration::from_secs(10);

/// How a machine gets its new release.
#[derive(Clone, Copy)]
pub(super) enum Kind<'a> {
    /// Its driver boots this image.
    Direct(&'a Target),
    /// Its updater installs this image.
    OwnDisk(&'a Target),
    /// It restarts into the image that its boot server offers.
    Diskless,
    /// It keeps its operating system, and gets this `hostbox`.
    Daemons(&'a Path),
}

/// The image to install.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) image: Image,
    pub(super) release: ReleaseId,
}

/// The end of an installation after which the machine works.
pub(super) enum Outcome {
    Installed,
    /// The machine runs its old release again.
    RolledBack(Failure),
}

pub(super) struct Job<'a> {
    pub(super) context: &'a Context,
    pub(super) args: &'a Upgrade,
    pub(super) machine: Machine,
    pub(super) printer: Printer,
    /// The cluster's lock, or the default if the cluster's store cannot work without this machine.
    pub(super) lock: RestartLock,
}

impl Job<'_> {
    pub(super) fn run(&mut self, kind: Kind<'_>) -> Result<(), Failure> {
        let restarts = match kind {
            // Its updater takes the same lock and performs the same steps, so that they finish without the workstation.
            Kind::OwnDisk(_) => false,
            Kind::Direct(target) => direct::prepare(self, target)?,
            Kind::Diskless => true,
            Kind::Daemons(program) => !daemons::is_installed(&self.machine, program)?,
        };
        if restarts {
            self.newest_lock(kind).take(self.context, &self.printer, self.timeout())?;
        }
        let outcome = match kind {
            Kind::OwnDisk(target) => return own_disk::upgrade(self, target),
            Kind::Direct(target) => direct::install(self, target),
            Kind::Diskless => diskless::restart(self),
            Kind::Daemons(program) => daemons::install(self, program),
        };
        // A machine that does not work keeps the lock, so that no other machine restarts.
        let outcome =
            outcome.map_err(|failure| if restarts { self.with_lock_hint(failure) } else { failure })?;
        // The lock is released even without a restart, because an interrupted upgrade may have left it behind.
        self.lock.wait_for_return(self.context, &self.machine);
        self.newest_lock(kind).release(self.context, &self.printer, self.timeout())?;
        match outcome {
            Outcome::Installed => Ok(()),
            Outcome::RolledBack(failure) => Err(failure),
        }
    }

    /// Returns the lock as the machines with the new image serve it, because older releases make fewer checks. For
    /// example, 0.3.0 does not wait for swarm tasks.
    fn newest_lock(&self, kind: Kind<'_>) -> RestartLock {
        let (Kind::Direct(target), Some(name)) = (kind, &self.machine.record.host_options.cluster) else {
            return self.lock.clone();
        };
        let mut machines = cluster::machines(self.context, name).unwrap_or_default();
        machines.retain(|machine| machine.driver.image().as_ref() == Some(&target.image.id));
        self.lock.preferring(&machines)
    }

    fn with_lock_hint(&self, failure: Failure) -> Failure {
        if !self.lock.is_shared() {
            return failure;
        }
        let name = &self.machine.record.name;
        let held = format!(
            "`{name}` stays drained and holds the restart lock until you upgrade it again or remove it"
        );
        let hint = if failure.hint.is_empty() { held } else { format!("{}\nhint: {held}", failure.hint) };
        failure.hint(hint)
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.args.timeout)
    }

    pub(super) fn ensure_running(&mut self) -> Result<(), Failure> {
        let timeout = self.timeout();
        if self.machine.state(STATE_TIMEOUT)? != State::Running {
            bring_up(self.context, &mut self.machine, &self.printer, timeout)?;
        }
        Ok(())
    }

    pub(super) fn set_image(&mut self, image: &str) -> Result<(), Failure> {
        let timeout = self.timeout();
        self.machine.drive(self.context, &self.printer, timeout, |driver, session| {
            driver.set_image(session, image).map(drop)
        })
    }
}
