//! Forks subshells. Every subshell starts and exits in this module.

use shell_core::options::Flag;
use shell_core::{Error, Host as _};

use super::terminal::set_group;
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys::process::{self, Pid};
use crate::sys::{self, signal};

/// The purpose of a child process. A `leader` is the first process of its pipeline.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    Foreground {
        leader: Option<Pid>,
    },
    Background {
        leader: Option<Pid>,
    },
    /// A substitution, which stays in the shell's process group.
    Substitution,
}

impl Shell {
    /// Runs `work` in a copy of this process.
    pub(crate) fn fork(&mut self, role: Role, work: impl FnOnce(&mut Self) -> Outcome) -> Result<Pid, Error> {
        // Otherwise `sleep 9 & kill $!` could reach the child while it still has the parent's handlers.
        let blocked = signal::Blocked::all();
        let pid = process::fork().map_err(|error| sys::error("fork", error))?;
        if self.is_on(Flag::Monitor)
            && let Role::Foreground { leader } | Role::Background { leader } = role
        {
            // Parent and child both do this, since either may run first.
            set_group(pid, leader.unwrap_or(pid));
        }
        if pid != 0 {
            self.jobs.add_child(pid);
            return Ok(pid);
        }
        self.enter_subshell(role);
        drop(blocked);
        let outcome = work(self).and_then(|status| self.handle_signals().map(|()| status));
        let status = self.final_status(outcome);
        process::exit(self.run_exit_trap(status))
    }

    fn enter_subshell(&mut self, role: Role) {
        let has_group = self.is_on(Flag::Monitor) && !matches!(role, Role::Substitution);
        if has_group && matches!(role, Role::Foreground { .. }) {
            self.reclaim_terminal();
        }
        self.jobs.is_in_shell_group &= !has_group;
        self.traps.ignores_keys |= !has_group && matches!(role, Role::Background { .. });
        self.state.options.set(Flag::Monitor, false);
        self.position.subshells += 1;
        self.position.is_in_redirected_call = false;
        self.position.is_in_text = matches!(role, Role::Substitution);
        self.jobs.is_inherited = true;
        self.counters.seed = None;
        // The parent may be in a trap during `read`, and restores the terminal itself.
        std::mem::forget(self.changed_terminal.take());
        self.descriptors.enter_subshell();
        self.reset_traps();
    }
}
