//! Finds the process of a machine's QEMU, and kills it when it no longer responds.
//!
//! A pid is trusted only if the command line of that process contains the machine's UUID, so that no other process is
//! ever signalled.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use uuid::Uuid;
use workstation_os::{command_line, deleted_open_files, start_time};

use crate::files;

/// The arguments that identify our QEMU processes, as they appear in a process's command line.
const PID_OPTION: &[u8] = b"\0-pidfile\0qemu.pid\0";

/// A QEMU process that rmachine started. Its start time distinguishes it from a later process with the same pid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pid: i32,
    start: u64,
}

impl Process {
    /// The process that the pid file in `dir` names, if it really is the QEMU of machine `id`.
    pub(crate) fn find(dir: &Path, id: Uuid) -> Option<Self> {
        let pid: i32 = fs::read_to_string(dir.join(files::PID)).ok()?.trim().parse().ok()?;
        let start = start_time(pid)?;
        let command_line = command_line(pid)?;
        let id = id.to_string();
        let ours = command_line.split(|byte| *byte == 0).any(|word| word == id.as_bytes());
        // Check the start time again, in case the pid was reused while the command line was being read.
        (ours && start_time(pid) == Some(start)).then_some(Self { pid, start })
    }

    /// Finds every QEMU that is still running although its machine directory `dir` was removed. Such a process is
    /// recognised by the deleted disk that it still holds open.
    pub(crate) fn orphans(dir: &Path) -> Vec<Self> {
        let disk = dir.join(files::DISK);
        let holders = deleted_open_files(PID_OPTION)
            .into_iter()
            .filter(|(_, file)| file.as_os_str() == disk.as_os_str());
        let mut orphans: Vec<_> =
            holders.filter_map(|(pid, _)| Some(Self { pid, start: start_time(pid)? })).collect();
        orphans.dedup();
        orphans
    }

    /// Whether the process is still running.
    pub(crate) fn is_alive(self) -> bool {
        start_time(self.pid) == Some(self.start)
    }

    /// Waits for the process to exit, and returns whether it did.
    pub(crate) fn wait(self, limit: Duration, give_up: &dyn Fn() -> bool) -> bool {
        let deadline = Instant::now() + limit;
        let mut pause = Duration::from_millis(1);
        while self.is_alive() {
            if Instant::now() >= deadline || give_up() {
                return false;
            }
            thread::sleep(pause);
            pause = (pause * 2).min(Duration::from_millis(20));
        }
        true
    }

    /// Kills the process without waiting for it to exit.
    pub(crate) fn kill(self) {
        if self.is_alive() {
            // The error is ignored, because the process may have just exited by itself.
            let _ = kill(Pid::from_raw(self.pid), Signal::SIGKILL);
        }
    }

    pub(crate) fn pid(self) -> i32 {
        self.pid
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_pid_without_our_uuid_is_nobody() {
        let dir = tempfile::tempdir().expect("a directory");
        let id = Uuid::from_u128(7);
        assert_eq!(Process::find(dir.path(), id), None);
        let mut other = Command::new("sleep").arg("60").spawn().expect("sleep runs");
        fs::write(dir.path().join(files::PID), format!("{}\n", other.id())).expect("written");
        assert_eq!(Process::find(dir.path(), id), None);
        other.kill().expect("killed");
        other.wait().expect("waited");
    }

    #[test]
    fn our_process_is_found_ended_and_seen_to_be_gone() {
        let dir = tempfile::tempdir().expect("a directory");
        let id = Uuid::from_u128(8);
        let mut child = Command::new("sh")
            .args(["-c", "read line", &id.to_string()])
            .stdin(Stdio::piped())
            .spawn()
            .expect("sh runs");
        fs::write(dir.path().join(files::PID), child.id().to_string()).expect("written");
        let find = || Process::find(dir.path(), id);
        let deadline = Instant::now() + Duration::from_secs(5);
        while find().is_none() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        let process = find().expect("found");
        assert!(!process.wait(Duration::from_millis(20), &|| false));
        process.kill();
        assert!(process.wait(Duration::from_secs(5), &|| false));
        child.wait().expect("waited");
        assert_eq!(find(), None);
    }
}
