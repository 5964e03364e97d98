//! A process that is killed on drop. A failing test prints the end of its log.

use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::{NamedTempFile, TempPath};

use crate::Wait;

const LINES_SHOWN: usize = 200;

/// A child whose standard error goes to a log. Dropping it sends SIGKILL.
pub struct Daemon {
    child: Child,
    log: PathBuf,
    _temporary: Option<TempPath>,
}

impl Daemon {
    /// Starts the command with a temporary log.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let log = NamedTempFile::new()?.into_temp_path();
        Self::start(command, log.to_path_buf(), Some(log))
    }

    /// Starts the command, and appends its standard error to `log`.
    pub fn spawn_with_log(command: &mut Command, log: PathBuf) -> io::Result<Self> {
        Self::start(command, log, None)
    }

    fn start(command: &mut Command, log: PathBuf, temporary: Option<TempPath>) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(&log)?;
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file).spawn()?;
        Ok(Self { child, log, _temporary: temporary })
    }

    /// Returns the daemon's log so far.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Sends SIGTERM, then SIGKILL after the grace period, and waits for the daemon to exit.
    pub fn stop(&mut self, grace: Duration) {
        if !self.has_ended() && self.signal(Signal::SIGTERM) {
            let _ = Wait::up_to(grace).every_ms(20).try_until("it ends", || self.has_ended());
        }
        self.kill_and_wait();
    }

    /// Sends SIGKILL and waits for the daemon to exit.
    pub fn kill_and_wait(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Whether the daemon has exited or was killed.
    pub fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    pub(crate) fn signal(&self, signal: Signal) -> bool {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).is_ok()
    }
}

impl Deref for Daemon {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Daemon {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill_and_wait();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
            eprintln!("--- {}\n{end}", self.log.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{contains, eventually};

    const LIMIT: Duration = Duration::from_secs(60);

    fn script(text: &str) -> Daemon {
        let daemon = Daemon::spawn(Command::new("sh").args(["-c", text])).unwrap();
        eventually("it is ready", LIMIT, || contains(&daemon.log(), "ready"));
        daemon
    }

    #[test]
    fn it_ends_with_its_value_and_leaves_no_log() {
        let daemon = script("echo ready >&2; exec sleep 600");
        let traces = [format!("/proc/{}", daemon.id()).into(), daemon.log.clone()];
        drop(daemon);
        assert!(!traces.iter().any(|path| path.exists()));
    }

    #[test]
    fn stopping_lets_it_finish() {
        let mut daemon =
            script("trap 'exit 3' TERM; echo ready >&2; for i in $(seq 6000); do sleep 0.1; done");
        daemon.stop(LIMIT);
        assert_eq!(daemon.wait().unwrap().code(), Some(3));
    }
}
