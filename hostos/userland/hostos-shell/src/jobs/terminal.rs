//! The part of job control that decides which process group owns the terminal.

use nix::unistd::{self, getpgrp, tcgetpgrp, tcsetpgrp};
use shell_core::options::Flag;

use crate::descriptors;
use crate::shell::Shell;
use crate::sys::process::Pid;
use crate::sys::{fd, signal};

/// The maximum number of times that the shell stops itself while it waits to be put in the foreground. If the shell's
/// process group is orphaned, the kernel ignores these stops. Without a limit, the shell would then loop forever.
const MAX_STOPS: usize = 16;

pub(super) fn set_group(pid: Pid, group: Pid) {
    // The call fails for a session leader, and for a child that has already set its own group and started its program.
    let _ = unistd::setpgid(unistd::Pid::from_raw(pid), unistd::Pid::from_raw(group));
}

impl Shell {
    /// Takes the controlling terminal for an interactive shell, and returns whether there is one.
    pub(crate) fn start_job_control(&mut self) -> bool {
        for _ in 0..MAX_STOPS {
            let Ok(foreground) = tcgetpgrp(std::io::stderr()) else { break };
            if self.find_terminal() {
                self.jobs.former_group = Some(foreground.as_raw());
                self.jobs.is_in_shell_group = true;
                self.state.options.set(Flag::Monitor, true);
                set_group(0, 0);
                self.reclaim_terminal();
                return true;
            }
            if signal::send(0, libc::SIGTTIN).is_err() {
                break;
            }
        }
        false
    }

    /// Stores a descriptor for the terminal if the shell is in the terminal's foreground process group. Returns whether
    /// the shell has such a descriptor.
    pub(crate) fn find_terminal(&mut self) -> bool {
        if self.descriptors.terminal.is_none() && tcgetpgrp(std::io::stderr()) == Ok(getpgrp()) {
            self.descriptors.terminal = descriptors::private_copy(2).ok();
        }
        self.descriptors.terminal.is_some()
    }

    pub(crate) fn end_job_control(&mut self) {
        if let Some(group) = self.jobs.former_group.take() {
            self.give_terminal(group);
            set_group(0, group);
        }
        self.jobs.is_in_shell_group = false;
    }

    pub(crate) fn give_terminal(&self, group: Pid) {
        if let Some(terminal) = self.descriptors.terminal {
            let _blocked = signal::Blocked::all();
            // The call fails if the group has ended or the terminal has hung up. In both cases the handover is not
            // needed.
            let _ = fd::lend(terminal, |terminal| tcsetpgrp(terminal, unistd::Pid::from_raw(group)));
        }
    }

    pub(super) fn reclaim_terminal(&self) {
        self.give_terminal(getpgrp().as_raw());
    }
}
