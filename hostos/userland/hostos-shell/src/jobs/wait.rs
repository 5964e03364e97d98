//! Waits for children. Every child that exits is reaped, so that `kill -0` never finds a zombie.

use std::io;

use shell_core::options::Flag;
use shell_core::text::show;
use shell_core::{Bytes, Host as _};

use super::Jobs;
use crate::shell::Shell;
use crate::sys::process::{self, Pid, Progress};
use crate::sys::{fd, signal};

impl Shell {
    /// Records one state change of a child, and returns whether there was any.
    fn collect_child(&mut self, flags: i32) -> io::Result<bool> {
        let stops = if self.is_on(Flag::Monitor) { libc::WUNTRACED | libc::WCONTINUED } else { 0 };
        let Some((pid, progress)) = process::wait(flags | stops)? else { return Ok(false) };
        self.jobs.children.entry(pid).and_modify(|known| *known = progress);
        Ok(true)
    }

    /// Records all pending state changes of children, and returns whether any children are left.
    pub(crate) fn collect_children(&mut self) -> bool {
        loop {
            match self.collect_child(libc::WNOHANG) {
                Ok(true) => {}
                last => return last.is_ok(),
            }
        }
    }

    /// Waits until none of `pids` is running. Traps are deferred, but a fatal signal takes effect immediately.
    pub(crate) fn wait_for(&mut self, pids: &[Pid]) -> Progress {
        while self.jobs.progress(pids) == Progress::Running {
            if let Some(number) = signal::pending().find(|&it| it != libc::SIGINT && signal::is_urgent(it)) {
                self.die(number);
            }
            if self.collect_child(0).is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
                break;
            }
        }
        self.jobs.progress(pids)
    }

    /// Waits for a pipeline in the foreground, and returns the status of each process. A pipeline that is stopped
    /// becomes a job.
    pub(crate) fn wait_foreground(&mut self, pids: &[Pid], text: impl FnOnce() -> Bytes) -> Vec<i32> {
        let progress = self.wait_for(pids);
        let statuses = self.statuses(pids);
        let was_interrupted =
            pids.iter().any(|&pid| self.jobs.progress(&[pid]) == Progress::Killed(libc::SIGINT));
        if self.is_on(Flag::Monitor) {
            self.reclaim_terminal();
            self.settle_terminal(matches!(progress, Progress::Exited(_)));
            if was_interrupted {
                signal::note(libc::SIGINT);
            }
        } else if !was_interrupted && signal::is_urgent(libc::SIGINT) {
            // The program has used Control-C for its own purposes, as an editor does.
            signal::take(libc::SIGINT);
        }
        match progress {
            Progress::Stopped(_) => {
                let job = self.jobs.add(pids.to_vec(), true, text());
                fd::report(format!("\n{}\n", self.jobs.describe(&job, false)));
                return statuses;
            }
            Progress::Killed(libc::SIGINT | libc::SIGPIPE) | Progress::Exited(_) | Progress::Running => {}
            Progress::Killed(number) if number == libc::SIGTERM || self.is_interactive() => {
                fd::report(signal::description(number) + "\n")
            }
            Progress::Killed(number) => {
                self.warn(&format!("{} {:24}{}", pids[0], signal::description(number), show(&text())))
            }
        }
        pids.iter().for_each(|pid| _ = self.jobs.children.remove(pid));
        statuses
    }

    pub(crate) fn statuses(&self, pids: &[Pid]) -> Vec<i32> {
        pids.iter().map(|&pid| self.jobs.progress(&[pid]).status()).collect()
    }

    /// Waits for background processes until `is_done` returns true. If a signal ends the wait early, returns its number
    /// as the error.
    pub(crate) fn wait_until(&mut self, is_done: impl Fn(&Jobs) -> bool) -> Result<(), i32> {
        let blocked = signal::Blocked::all();
        loop {
            let has_trap =
                |number| number != libc::SIGCHLD && self.traps.has(number) && !self.is_in_trap(number);
            if let Some(number) =
                signal::pending().find(|&number| signal::is_urgent(number) || has_trap(number))
            {
                return Err(number);
            }
            let has_children = self.collect_children();
            if !has_children || is_done(&self.jobs) {
                return Ok(());
            }
            blocked.suspend();
        }
    }
}
