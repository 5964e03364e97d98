//! The shell's children, and the jobs that they form.

mod fork;
mod terminal;
mod wait;

use std::collections::{BTreeMap, VecDeque};

pub(crate) use fork::Role;
use shell_core::text::{number, show};
use shell_core::{Bytes, Error};

use crate::sys::process::{Pid, Progress};
use crate::sys::signal;

/// The number of background processes whose status is kept for `wait`.
const REMEMBERED: usize = 32_768;

#[derive(Default)]
pub(crate) struct Jobs {
    pub(crate) children: BTreeMap<Pid, Progress>,
    /// The jobs, with the current job last.
    pub(crate) list: Vec<Job>,
    /// Whether the job list is a copy of the parent shell's list. A subshell keeps that copy so that `$(jobs -p)`
    /// works, but cannot wait for the jobs in it.
    pub(crate) is_inherited: bool,
    /// The PID of the last process substitution. `wait` without operands also waits for this process, as long as `$!`
    /// refers to it.
    pub(crate) last_substitution: Option<Pid>,
    background: VecDeque<Pid>,
    /// Whether this is a shell with a terminal, or a subshell in that shell's process group.
    pub(crate) is_in_shell_group: bool,
    /// The process group that had the terminal before the shell took it.
    former_group: Option<Pid>,
}

/// A pipeline that runs in the background or is stopped.
#[derive(Clone)]
pub(crate) struct Job {
    pub(crate) id: usize,
    pub(crate) pids: Vec<Pid>,
    /// Whether the job's first process leads a process group.
    pub(crate) has_group: bool,
    /// Whether `disown -h` has exempted the job from SIGHUP.
    pub(crate) survives_hangup: bool,
    pub(crate) text: Bytes,
}

impl Job {
    pub(crate) fn signal(&self, number: i32) -> std::io::Result<()> {
        if self.has_group {
            return signal::send(-self.pids[0], number);
        }
        self.pids.iter().map(|&pid| signal::send(pid, number)).reduce(Result::or).unwrap_or(Ok(()))
    }
}

impl Jobs {
    /// Forgets the jobs of the parent shell.
    pub(crate) fn drop_inherited(&mut self) {
        if std::mem::take(&mut self.is_inherited) {
            self.list.clear();
            self.background.drain(..).for_each(|pid| _ = self.children.remove(&pid));
        }
    }

    pub(crate) fn add_child(&mut self, pid: Pid) {
        let is_reused = self.children.insert(pid, Progress::Running).is_some();
        if is_reused {
            self.list.retain(|job| job.pids.last() != Some(&pid));
            self.background.retain(|&other| other != pid);
        }
    }

    /// Registers a background child, so that its status is kept for a later `wait`.
    pub(crate) fn remember(&mut self, pid: Pid) {
        self.drop_inherited();
        self.background.push_back(pid);
        if self.background.len() > REMEMBERED
            && let Some(oldest) = self.background.iter().position(|&pid| self.progress(&[pid]).has_ended())
            && let Some(pid) = self.background.remove(oldest)
        {
            self.children.remove(&pid);
            self.list.retain(|job| job.pids.last() != Some(&pid));
        }
    }

    pub(crate) fn add(&mut self, pids: Vec<Pid>, has_group: bool, text: Bytes) -> Job {
        pids.iter().for_each(|&pid| self.remember(pid));
        let id = self.list.iter().map(|job| job.id).max().unwrap_or(0) + 1;
        let job = Job { id, pids, has_group, survives_hangup: false, text };
        self.list.push(job.clone());
        job
    }

    pub(crate) fn remove(&mut self, id: usize) {
        self.list.retain(|job| job.id != id);
    }

    /// Returns the combined state of the processes. If any process is running, the result is "running". Otherwise, if
    /// any process is stopped, the result is "stopped". If all have ended, the result is the state of the last process.
    pub(crate) fn progress(&self, pids: &[Pid]) -> Progress {
        let known = pids.iter().filter_map(|pid| self.children.get(pid).copied());
        known
            .max_by_key(|progress| (*progress == Progress::Running, !progress.has_ended()))
            .unwrap_or(Progress::Exited(127))
    }

    /// Returns the job for `%1`, `%+`, `%-`, `%prefix` or `%?text`.
    pub(crate) fn find(&self, word: &[u8]) -> Result<Job, Error> {
        let mut newest_first = self.list.iter().rev();
        let found = match word.strip_prefix(b"%").unwrap_or(word) {
            b"" | b"%" | b"+" => newest_first.next(),
            b"-" => newest_first.take(2).next_back(),
            [b'?', text @ ..] => newest_first.find(|job| show(&job.text).contains(&*show(text))),
            text => newest_first
                .find(|job| number(text).map_or(job.text.starts_with(text), |id: usize| job.id == id)),
        };
        found.cloned().ok_or_else(|| Error::about(word, "no such job"))
    }

    /// Formats a job as a line of `jobs` output.
    pub(crate) fn describe(&self, job: &Job, with_pid: bool) -> String {
        let mark = self
            .list
            .iter()
            .rev()
            .zip(['+', '-'])
            .find(|(other, _)| other.id == job.id)
            .map_or(' ', |(_, mark)| mark);
        let (state, suffix) = match self.progress(&job.pids) {
            Progress::Running => ("Running".to_owned(), " &"),
            Progress::Exited(0) => ("Done".to_owned(), ""),
            Progress::Exited(status) => (format!("Exit {status}"), ""),
            Progress::Stopped(_) => ("Stopped".to_owned(), ""),
            Progress::Killed(number) => (signal::description(number), ""),
        };
        let pid = if with_pid { format!("{:5}", job.pids[0]) } else { String::new() };
        format!("[{}]{mark} {pid} {state:24}{}{suffix}", job.id, show(&job.text))
    }
}
