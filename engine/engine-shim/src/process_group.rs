//! Kills a command and the processes that it started, without leaving zombies.
//!
//! A process that is killed together with its parent is reparented to the container's PID 1. Many programs that run as
//! PID 1 never reap children, so a probe that keeps timing out would use up the pod's PIDs. Children are therefore
//! killed first. Their parent must then reap them, but must not go on to run the rest of its script. To achieve that,
//! the parent is traced and run one system call at a time until the children are gone.

use std::io;
use std::time::{Duration, Instant};

use crate::sys;

/// The total time that parents get to reap their children. The shim does nothing else meanwhile.
const TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_micros(200);
/// The depth beyond which descendants are killed together with their parents.
const MAX_DEPTH: u32 = 16;

/// Kills the group of `leader`, a child of ours that has not been reaped.
pub(crate) fn kill(leader: i32) -> io::Result<()> {
    sys::kill(-leader, libc::SIGSTOP)?;
    let group = Group { id: leader, deadline: Instant::now() + TIMEOUT };
    // Where tracing is forbidden, or a parent does not wait, PID 1 gets the zombies after all.
    let _ = group.remove_children(leader, 0);
    sys::kill(-leader, libc::SIGKILL)
}

struct Group {
    id: i32,
    deadline: Instant,
}

impl Group {
    fn remove_children(&self, parent: i32, depth: u32) -> io::Result<()> {
        if depth == MAX_DEPTH || self.children(parent).is_empty() {
            return Ok(());
        }
        sys::trace(parent)?;
        self.next_stop(parent, &[])?;
        // A stopped parent reaps nothing, so these pids cannot be reused.
        let children = self.children(parent);
        for &child in &children {
            self.remove_children(child, depth + 1)?;
            sys::kill(child, libc::SIGKILL)?;
        }
        let mut signal = 0;
        while self.children(parent).iter().any(|child| children.contains(child)) {
            sys::run_to_system_call(parent, signal)?;
            // Deliver SIGCHLD, because some shells reap only after their handler for it has run.
            signal = if self.next_stop(parent, &children)? == libc::SIGCHLD { libc::SIGCHLD } else { 0 };
        }
        Ok(())
    }

    /// Waits until a traced process stops, and returns the signal that stopped it.
    fn next_stop(&self, pid: i32, killed_children: &[i32]) -> io::Result<i32> {
        while Instant::now() < self.deadline {
            killed_children.iter().copied().for_each(sys::release_to_parent);
            if let Some(signal) = sys::stop_signal(pid)? {
                return Ok(signal);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Returns the process group's members that the main thread of `parent` has started, including zombies.
    fn children(&self, parent: i32) -> Vec<i32> {
        let list =
            std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
        let pids = list.split_whitespace().filter_map(|pid| pid.parse().ok());
        pids.filter(|pid| sys::process_group(*pid) == Some(self.id)).collect()
    }
}
