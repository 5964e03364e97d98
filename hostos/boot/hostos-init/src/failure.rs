//! Ends a failed boot: reports the reason in one sentence, then powers off.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::time::Duration;

use hostos_api::{Failure, Report, Stage};
use hostos_stage1::console;
use nix::sys::reboot::RebootMode;

use crate::report::Reporter;
use crate::{keep, own_disk, recovery, system};

/// Creates a failure of `stage`, with a hint for the user.
pub(crate) fn failure(stage: Stage, error: &dyn Error, hint: &str) -> Failure {
    Failure { stage, message: error_causes::with_causes(error), hint: hint.to_owned() }
}

/// Reports the failure and powers the machine off. If this boot is an update on trial or is replacing another Linux
/// system, restarts into the old system instead.
pub(crate) fn give_up(reporter: &Reporter, failure: Failure) -> ! {
    console::say(&format!("rmachine: failed: {}", failure.message));
    if !failure.hint.is_empty() {
        console::say(&format!("rmachine: hint: {}", failure.hint));
    }
    if own_disk::is_on_trial() {
        own_disk::fail_trial(&failure.message);
        system::end(RebootMode::RB_AUTOBOOT);
    }
    if crate::installer::replaces_a_system() {
        system::end(RebootMode::RB_AUTOBOOT);
    }
    remember(&failure);
    reporter.send(Report::Failed(failure));
    reporter.flush(Duration::from_secs(2));
    if !recovery::offer() {
        nix::unistd::sync();
        console::leave_time_to_read();
    }
    system::end(RebootMode::RB_POWER_OFF)
}

/// The file that stores the reason of a failed boot for the next boot.
const RECORD: &str = "/var/lib/hostos/last-failure";

/// Stores the reason for a failure, so that the next boot can report it. On a machine without a state disk, the reason
/// is lost.
fn remember(failure: &Failure) {
    // This fails if /var is not mounted. The reason has been printed on the console anyway.
    let _ = keep::replace(Path::new(RECORD), &failure.message);
}

/// Removes the record of a failure, for a boot that ends deliberately.
pub(crate) fn forget() {
    let _ = fs::remove_file(RECORD);
}

/// Returns the stored reason why the previous boot failed, and deletes it so that it is reported only once.
pub(crate) fn last() -> Option<String> {
    let text = fs::read_to_string(RECORD).ok()?;
    let _ = fs::remove_file(RECORD);
    Some(text)
}

/// Reports a panic of PID 1 like any other failure, so that the machine does not die silently.
pub(crate) fn report_panics(reporter: &Reporter) {
    let reporter = reporter.clone();
    std::panic::set_hook(Box::new(move |info| {
        let failure = Failure {
            stage: Stage::Init,
            message: format!("PID 1 {info}").replace('\n', " "),
            hint: "this is a bug in rmachine: please report it with the lines above".to_owned(),
        };
        give_up(&reporter, failure)
    }));
}
