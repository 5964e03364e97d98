//! The files in which the shim records a container's start and exit for a restarted engine. Each file is replaced
//! atomically.

use std::io;

use crate::init::exit_code;
use crate::spec::Cgroup;
use crate::sys;
use crate::wire::{Exit, STARTED_FILE, STATUS_FILE, Started};

pub fn exit_of(wait_status: i32) -> Exit {
    let signal = libc::WIFSIGNALED(wait_status).then(|| libc::WTERMSIG(wait_status));
    Exit { code: exit_code(wait_status), signal, finished_at: sys::now(), ..Exit::default() }
}

/// Writes the exit status to the state directory, which is the working directory.
pub(crate) fn store_exit(exit: &Exit) -> io::Result<()> {
    replace(STATUS_FILE, &serde_json::to_vec(exit)?)
}

#[doc(hidden)]
#[deprecated(note = "it ignores a failed write; the shim stores exits itself")]
pub fn write_exit(exit: &Exit) {
    let _ = store_exit(exit);
}

pub fn write_started(pid: i32) {
    let started = Started {
        pid,
        pid_start: start_of(pid).unwrap_or(0),
        shim_pid: std::process::id() as i32,
        started_at: sys::now(),
    };
    // The engine records the start too. It reads this file only if it was killed before it could do so.
    let _ = replace(STARTED_FILE, &serde_json::to_vec(&started).unwrap_or_default());
}

fn replace(name: &str, bytes: &[u8]) -> io::Result<()> {
    replace_file::replace(name.as_ref(), bytes, 0o666, replace_file::Durability::Unsynced)
}

/// Returns a process's start time in ticks since boot. Together with the PID, it identifies the process.
pub fn start_of(pid: i32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The command name, in parentheses, may contain any character, so fields are counted from the last `)`.
    let rest = &stat[stat.rfind(')')? + 2..];
    rest.split(' ').nth(19)?.parse().ok()
}

/// Returns whether the kernel killed a process of this cgroup for lack of memory.
#[doc(hidden)]
#[deprecated(note = "use `memory_shortages`")]
pub fn was_out_of_memory(cgroup: &Cgroup) -> bool {
    let v1 = cgroup.v1.iter().map(|dir| dir.join("memory.oom_control"));
    v1.chain(cgroup.v2.iter().map(|dir| dir.join("memory.events")))
        .any(|path| counter(&path, &["oom_kill"]) > 0)
}

/// Returns the number of OOM kills in the cgroup. If the OOM killer is disabled and processes are currently waiting for
/// memory, that counts as one more.
pub fn memory_shortages(cgroup: &Cgroup) -> u64 {
    let count = |path: std::path::PathBuf| counter(&path, &["oom_kill", "under_oom"]);
    let v1 = cgroup
        .v1
        .iter()
        .filter(|dir| dir.to_string_lossy().contains("memory"))
        .map(|dir| count(dir.join("memory.oom_control")));
    v1.chain(cgroup.v2.iter().map(|dir| count(dir.join("memory.events")))).sum()
}

/// Returns the sum of these keys in a cgroup file of `KEY NUMBER` lines.
fn counter(path: &std::path::Path, keys: &[&str]) -> u64 {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    pairs.filter(|(key, _)| keys.contains(key)).filter_map(|(_, number)| number.parse::<u64>().ok()).sum()
}

/// Moves the shim out of the engine's own cgroups. The shim does this late, because the move can take ten milliseconds.
pub fn leave_service(cgroup: &Cgroup) {
    for file in &cgroup.shim_files {
        let _ = std::fs::write(file, "0");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_distinguished_from_its_successor() {
        let me = std::process::id() as i32;
        assert!(start_of(me).is_some_and(|start| start > 0));
        assert_eq!(start_of(0), None);
    }

    #[test]
    #[expect(deprecated, reason = "it must keep working")]
    fn a_group_that_waits_for_memory_is_short_of_it_but_has_lost_no_process() {
        let dir = tempfile::Builder::new().prefix("memory").tempdir().unwrap();
        let cgroup = Cgroup { v1: vec![dir.path().into()], ..Cgroup::default() };
        for (text, wanted) in
            [("oom_kill_disable 1\nunder_oom 1\noom_kill 0", (false, 1)), ("oom_kill 2", (true, 2))]
        {
            std::fs::write(dir.path().join("memory.oom_control"), text).unwrap();
            assert_eq!((was_out_of_memory(&cgroup), memory_shortages(&cgroup)), wanted);
        }
    }

    #[test]
    fn wait_statuses_become_exit_codes() {
        assert_eq!(exit_of(3 << 8).code, 3);
        let killed = exit_of(9);
        assert_eq!((killed.code, killed.signal), (137, Some(9)));
    }
}
