//! Reports filesystem errors, and takes a machine out of service when its state disk has failed.
//!
//! The kernel stops writing to the state disk at the first error, and the machine can [`check`] the disk only during a
//! boot. After an error, the machine therefore takes three steps. It keeps logins working with a [`spare`] copy of the
//! files that they need. It stops its daemons, so that a cluster moves the machine's work elsewhere. Finally it
//! restarts, unless a restart is unlikely to help.
//!
//! Two rules prevent a restart loop, without needing a counter on the failing disk. The machine restarts only if the
//! disk has an error mark that the next boot will find. Each boot also remembers whether it found that mark.

pub(crate) mod check;
mod spare;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use filesystem_errors::{Damaged, FAILURE_FILE, damaged};
use hostos_stage1::mounts::mount_virtual;
use hostos_units::{Remote, ShutdownAction};
use nix::mount::MsFlags;
use nix::sys::reboot::{RebootMode, reboot};
use tokio::task::{JoinHandle, spawn_blocking};

use self::spare::Spare;
use crate::report::Reporter;
use crate::sleep::Sleep;
use crate::state_disk::StateDisk;
use crate::{keep, state, system, units};

/// How often to check for errors. The kernel sends no event when an error stops a filesystem.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const COPY_INTERVAL: Duration = Duration::from_secs(30);
/// The time that an administrator has to prevent the restart.
const RESTART_DELAY: Duration = Duration::from_secs(60);
/// The probation period after a repair. If the disk fails again within this period, it counts as broken and the machine
/// does not restart again.
const PROBATION: Duration = Duration::from_secs(24 * 3600);
const STOP_LIMIT: Duration = Duration::from_secs(100);
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(600);
/// The file that, while it exists, prevents the automatic restart after a disk failure.
const HOLD: &str = "/run/hostos/no-restart";

/// Watches all filesystems. Never returns.
pub(crate) async fn watch(reporter: &Reporter, mut disk: Option<StateDisk>, sleep: &Sleep, remote: &Remote) {
    if let Err(error) = fs::create_dir_all(replace_file::directory_of(Path::new(HOLD))) {
        tracing::warn!(%error, file = HOLD, "could not create a file's directory");
    }
    let mut copier = Copier::default();
    let mut reported = BTreeSet::new();
    loop {
        let all = damaged();
        reported.retain(|device| all.iter().any(|found| found.device == *device));
        for found in all {
            let is_new = reported.insert(found.device.clone());
            if let Some(disk) = disk.take_if(|_| found.has_failed_at(Path::new("/var"))) {
                let spare = Arc::clone(&copier.spare);
                let reporter = reporter.clone();
                let remote = remote.clone();
                // `retire` gets its own thread, because it may block on a hanging disk or wait for an administrator.
                thread::spawn(move || retire(&disk, &found, &spare, &reporter, &remote));
            } else if is_new {
                reporter.warn(format!("the disk of {}; `dmesg` shows them", found.describe()));
            }
        }
        if disk.is_some() {
            copier.renew().await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        sleep.awake().await;
    }
}

/// Returns the disk warnings that the console shows above a login.
pub(crate) fn warnings() -> Vec<String> {
    match fs::read_to_string(FAILURE_FILE) {
        Ok(text) => vec![text.trim_end().to_owned()],
        Err(_) => damaged().iter().map(|found| format!("the disk of {}", found.describe())).collect(),
    }
}

/// Keeps the in-memory copy of the files needed for logins up to date.
#[derive(Default)]
struct Copier {
    spare: Arc<Spare>,
    started: Option<Instant>,
    /// The task that is copying the files, if any. It may be blocked by a slow disk, or by the file server of a home
    /// directory.
    pending: Option<JoinHandle<std::io::Result<Spare>>>,
    has_warned: bool,
}

impl Copier {
    async fn renew(&mut self) {
        // A first boot still writes keys and certificates.
        let is_due =
            uptime() < COPY_INTERVAL || self.started.is_none_or(|started| started.elapsed() >= COPY_INTERVAL);
        if is_due && self.pending.is_none() {
            let old = Arc::clone(&self.spare);
            self.pending = Some(spawn_blocking(move || old.renewed()));
            self.started = Some(Instant::now());
        }
        let Some(pending) = &mut self.pending else { return };
        let Ok(result) = tokio::time::timeout(POLL_INTERVAL, pending).await else { return };
        self.pending = None;
        match result.unwrap_or_else(|error| Err(error.into())) {
            // What was read from a failing disk may be incomplete.
            _ if damaged().iter().any(|found| found.has_failed_at(Path::new("/var"))) => {}
            Ok(spare) => {
                self.spare = Arc::new(spare);
                self.has_warned = false;
            }
            // An outdated copy would admit keys that have been removed.
            Err(_) if self.has_warned => self.spare = Arc::default(),
            Err(error) => {
                tracing::warn!(%error, "could not copy the files for logins after a failure of the state disk");
                self.has_warned = true;
            }
        }
    }
}

fn retire(disk: &StateDisk, found: &Damaged, spare: &Spare, reporter: &Reporter, remote: &Remote) {
    let start = Instant::now();
    let cause = format!("the disk of {}, so the machine is out of service", found.describe());
    // Record the failure first, so that the daemons see it and stop their containers when they exit.
    record(&cause);
    remote.stop(units::FLEET);
    keep_logins(spare, reporter);
    let repairs = check::Policy::of(&system::COMMAND_LINE).repairs();
    let objection = objection(repairs, check::is_marked(&disk.device), disk.had_errors.then(uptime));
    let next = match objection {
        Some(reason) => format!("it does not restart by itself, because {reason}"),
        None => format!("it restarts after a minute to repair the disk, unless {HOLD} exists"),
    };
    let message = format!("{cause}; {next}");
    record(&message);
    tracing::warn!(detail = message, "the state disk has failed");
    reporter.warn(message);
    stop_daemons();
    if objection.is_some() {
        return;
    }
    while start.elapsed() < RESTART_DELAY || Path::new(HOLD).exists() {
        thread::sleep(Duration::from_secs(1));
    }
    remote.shutdown(ShutdownAction::Reboot, "the state disk needs a repair");
    thread::sleep(SHUTDOWN_LIMIT);
    let Err(error) = reboot(RebootMode::RB_AUTOBOOT);
    tracing::error!(%error, "could not restart");
}

fn record(message: &str) {
    if let Err(error) = keep::replace(Path::new(FAILURE_FILE), &format!("{message}\n")) {
        tracing::warn!(%error, "could not record the failure of the state disk");
    }
}

/// Returns the reason why the machine must not restart, if there is one. `repairs` is whether the kernel arguments
/// allow a repair, and `is_marked` is whether the disk's superblock records the error. `since_check` is the uptime if
/// this boot began with errors on the disk, and `None` otherwise.
fn objection(repairs: bool, is_marked: bool, since_check: Option<Duration>) -> Option<&'static str> {
    if !repairs {
        Some("its kernel arguments forbid a repair")
    } else if !is_marked {
        Some("the disk takes no writes: check its cable, or replace it")
    } else if since_check.is_some_and(|time| time < PROBATION) {
        Some("the last repair was less than a day ago: replace the disk, or restart to repair it again")
    } else {
        None
    }
}

fn keep_logins(spare: &Spare, reporter: &Reporter) {
    // Older kernels can still read from the failed filesystem, and the spare copy is then not needed.
    if fs::read("/etc/machine-id").is_err()
        && let Err(error) = spare.mount()
    {
        reporter.warn(format!("logins may fail: {}", error_causes::with_causes(&*error)));
    }
    let options = format!("mode=2750,gid={},size=64m", state::JOURNAL);
    if let Err(error) =
        mount_virtual("tmpfs", spare::JOURNAL, MsFlags::MS_NOSUID | MsFlags::MS_NODEV, &options)
    {
        tracing::warn!(%error, "the journal does not continue in memory");
    }
}

/// Stops the daemons in order: fleetd needs the engine to stop its tasks, and needs the store to deregister.
fn stop_daemons() {
    for unit in [units::FLEET, units::KV, "docker.socket", units::ENGINE] {
        let client = units_api::Client::connect(Path::new(units_api::SOCKET), Some(STOP_LIMIT));
        if let Err(error) = client.and_then(|mut client| client.stop(unit, true)) {
            tracing::warn!(unit, %error, "could not stop a daemon");
        }
    }
}

fn uptime() -> Duration {
    Duration::from_millis(system::uptime_ms())
}

#[test]
fn a_disk_that_keeps_failing_causes_one_restart_a_day_at_most() {
    assert_eq!(objection(true, true, None), None);
    assert!(objection(true, true, Some(PROBATION / 2)).is_some());
    assert_eq!(objection(true, true, Some(PROBATION)), None);
    // If the disk is not marked as damaged, the next boot would not know of this failure.
    assert!(objection(true, false, None).is_some());
    assert!(objection(false, true, None).is_some());
}
