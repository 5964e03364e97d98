//! Warns logged-in users of an automatic restart, and decides how long the restart waits for them.
//!
//! There is no utmp. A login is a pseudo-terminal of the host (containers have their own), or a login shell on a console.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::{Duration, Instant};

use hostos_api::update::ReleaseId;

use crate::host::{Host, SETTINGS};

/// How long a restart waits for users.
pub(crate) const LIMIT: Duration = Duration::from_secs(300);

/// The countdown to an automatic restart.
pub(crate) struct Countdown {
    end: Instant,
    warned: BTreeSet<String>,
}

impl Countdown {
    pub(crate) fn start(limit: Duration) -> Self {
        Self { end: Instant::now() + limit, warned: BTreeSet::new() }
    }

    /// Returns whether the restart was blocked for so long that users need a new warning.
    pub(crate) fn is_stale(&self) -> bool {
        Instant::now() > self.end + LIMIT
    }

    /// Returns whether the restart must still wait. Each login is warned once, and new logins do not extend the wait.
    pub(crate) fn waits(&mut self, host: &Host, release: &ReleaseId) -> bool {
        let terminals = terminals(host);
        let left = self.end.saturating_duration_since(Instant::now());
        let message = format!(
            "\r\n\x07{} restarts for the update to {release} within {} min, or when all users have logged out.\r\n\
             To keep it running, set REBOOT_STRATEGY=off in {SETTINGS}.\r\n",
            host.name(),
            left.as_secs().div_ceil(60),
        );
        for path in terminals.difference(&self.warned) {
            let flags = nix::libc::O_NOCTTY | nix::libc::O_NONBLOCK;
            let terminal = File::options().append(true).custom_flags(flags).open(host.path(path));
            // A terminal that is gone, or whose output is stopped, must not hold the update back.
            let _ = terminal.and_then(|mut terminal| terminal.write_all(message.as_bytes()));
        }
        self.warned = terminals;
        !self.warned.is_empty() && !left.is_zero()
    }
}

/// The paths of the terminals on which users are logged in.
fn terminals(host: &Host) -> BTreeSet<String> {
    let numbered = |dir: &'static str| {
        let entries = fs::read_dir(host.path(dir)).into_iter().flatten().flatten();
        entries.filter_map(move |entry| {
            Some(format!("{dir}/{}", entry.file_name().to_str()?.parse::<u32>().ok()?))
        })
    };
    let consoles = numbered("/proc").filter_map(|process| {
        let input = fs::read_link(host.path(&process).join("fd/0")).ok()?.to_str()?.to_owned();
        let is_console = input.starts_with("/dev/tty") || input == "/dev/console";
        (is_console && host.read(&format!("{process}/cmdline")).starts_with('-')).then_some(input)
    });
    numbered("/dev/pts").chain(consoles).collect()
}
