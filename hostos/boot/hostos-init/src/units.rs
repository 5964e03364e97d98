//! Runs the unit supervisor and receives its events.
//!
//! The daemons report their readiness with `sd_notify`. The ssh server is started by `sshd.socket` when the first
//! client connects.

use std::collections::BTreeSet;
use std::path::Path;

use hostos_api::{Failure, Report, Stage};
use hostos_units::{Event, Options, ShutdownAction, Supervisor, UnitState};
use nix::sys::reboot::RebootMode;
use tokio::sync::mpsc;

use crate::failure::failure;
use crate::keep;
use crate::login::Logins;
use crate::report::Reporter;

/// The target that a boot starts.
const TARGET: &str = "default.target";

pub(crate) const ENGINE: &str = "docker.service";
/// The socket unit of the ssh server. The service starts with the first client, so it adds nothing to the boot time.
pub(crate) const SSH: &str = "sshd.socket";
pub(crate) const KV: &str = "kv.service";
pub(crate) const FLEET: &str = "fleet.service";
/// The unit that loads the firewall. A machine is not ready while its configured firewall is missing.
pub(crate) const FIREWALL: &str = "iptables-restore.service";
pub(crate) const FIREWALL6: &str = "ip6tables-restore.service";

/// The daemons whose readiness notification the boot waits for. kvd is not listed: like etcd, it notifies only once it
/// has a leader, which may need other machines. The fleet agent is not listed either, because it starts after kvd.
pub(crate) const NOTIFYING: [&str; 4] = [ENGINE, SSH, FIREWALL, FIREWALL6];

/// A change in a unit's state.
#[derive(Debug)]
pub(crate) enum UnitEvent {
    /// The unit is active. For a daemon that notifies, this means that it is ready.
    Active(String),
    /// The unit has failed permanently.
    Failed(String),
}

/// A supervisor whose units are queued.
pub(crate) struct Units {
    supervisor: Supervisor,
    /// The services that must be up before the machine is ready.
    pub(crate) expected: Vec<&'static str>,
}

/// Settings of a machine's supervisor.
fn options() -> Options {
    let mut options = Options::system();
    for (name, value) in &mut options.environment {
        if name == "PATH" {
            value.insert_str(0, "/opt/bin:");
        }
    }
    options
}

/// The file that marks the presets as applied. If a power cut comes before it is written, they are applied again.
const PRESETS_APPLIED: &str = "/var/lib/hostos/presets-applied";

/// Enables the units that the config or the image requests. This is not repeated at later boots, so if an administrator
/// disables a unit, the unit stays disabled. `fresh` means that a config was just applied.
pub(crate) fn apply_presets(fresh: bool) {
    let mark = Path::new(PRESETS_APPLIED);
    if mark.exists() && !fresh {
        return;
    }
    for change in hostos_units::apply_presets(&options()) {
        tracing::info!(change, "preset applied");
    }
    // The units' links must be on the disk before the marker file records that the presets were applied.
    nix::unistd::sync();
    if let Err(error) = keep::replace(mark, "") {
        tracing::warn!(%error, "presets will be applied again");
    }
}

/// Queues everything that belongs to the machine's target.
///
/// The returned receiver gets the units' events.
pub(crate) fn start(
    reporter: &Reporter,
    logins: Logins,
) -> Result<(Units, mpsc::UnboundedReceiver<UnitEvent>), Failure> {
    crate::settings::apply(reporter);
    crate::etc::apply(reporter);
    let broken = |error: &dyn std::error::Error| failure(Stage::Units, error, "");
    let mut supervisor = Supervisor::new(options()).map_err(|error| broken(&error))?;
    let (sender, events) = mpsc::unbounded_channel();
    let listener = reporter.clone();
    let mut warned = BTreeSet::new();
    let mut report = move |event: &Event| match event {
        Event::UnitChanged(state) if state.active == "failed" && warned.insert(state.name.clone()) => {
            listener.warn(format!(
                "{} failed ({}); see `journalctl -u {}`",
                state.name, state.result, state.name
            ));
            let _ = sender.send(UnitEvent::Failed(state.name.clone()));
        }
        Event::UnitChanged(state) if state.active == "active" && NOTIFYING.contains(&state.name.as_str()) => {
            let _ = sender.send(UnitEvent::Active(state.name.clone()));
        }
        Event::ShuttingDown { reason, .. } => {
            crate::report::progress(&format!("stopping: {reason}"));
            listener.send(Report::Stopping { reason: reason.clone() });
        }
        _ => {}
    };
    supervisor.on_event(move |event| {
        if let Event::UnitChanged(state) = event {
            logins.observe(state);
        }
        report(event);
    });
    let target = if crate::installer::is_running() { SSH } else { TARGET };
    supervisor.start(target).map_err(|error| broken(&error))?;
    for unit in crate::own_disk::units() {
        if let Err(error) = supervisor.start(unit) {
            reporter.warn(format!("{unit} does not start: {error}"));
        }
    }
    for unit in crate::config::metadata_units().iter().copied().chain(crate::guest_agent::unit()) {
        // A failure is not a warning, because users turn these units off by masking them.
        if let Err(error) = supervisor.start(unit) {
            tracing::info!(unit, %error, "not started");
        }
    }
    let expected = [ENGINE, SSH, KV, FLEET, FIREWALL, FIREWALL6]
        .into_iter()
        .filter(|unit| supervisor.state(unit).is_some_and(|state| is_coming(&state)));
    let expected = expected.collect();
    Ok((Units { supervisor, expected }, events))
}

fn is_coming(state: &UnitState) -> bool {
    !state.job.is_empty() || matches!(state.active.as_str(), "active" | "activating")
}

impl Units {
    pub(crate) fn remote(&self) -> hostos_units::Remote {
        self.supervisor.remote()
    }

    /// Runs the supervisor until shutdown.
    pub(crate) fn run(mut self) -> Result<RebootMode, Failure> {
        match self.supervisor.run() {
            Ok(ShutdownAction::Reboot) => Ok(RebootMode::RB_AUTOBOOT),
            Ok(ShutdownAction::Halt) => Ok(RebootMode::RB_HALT_SYSTEM),
            Ok(ShutdownAction::Kexec) => Ok(RebootMode::RB_KEXEC),
            Ok(ShutdownAction::Poweroff | ShutdownAction::Exit) => Ok(RebootMode::RB_POWER_OFF),
            Err(error) => Err(failure(Stage::Units, &error, "")),
        }
    }
}
