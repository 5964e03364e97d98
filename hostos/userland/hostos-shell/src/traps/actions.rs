//! Sets the disposition of each signal. A single function derives it from the shell's state.

use libc::{
    SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGPIPE, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2,
};
use shell_core::Bytes;

use super::EXIT;
use crate::shell::Shell;
use crate::sys::signal::{self, Action};

/// The fatal signals for which the shell runs the `EXIT` trap before it dies.
const TERMINATING: [i32; 8] = [SIGHUP, SIGINT, SIGPIPE, SIGALRM, SIGTERM, SIGUSR1, SIGUSR2, libc::SIGABRT];

impl Shell {
    fn action(&self, number: i32) -> Action {
        match number {
            SIGCHLD => Action::Catch,
            _ if self.traps.has(number) => Action::Catch,
            _ if self.traps.commands.contains_key(&number) => Action::Ignore,
            SIGINT | SIGQUIT if self.traps.ignores_keys => Action::Ignore,
            SIGTERM | SIGTSTP | SIGTTIN | SIGTTOU if self.is_interactive() => Action::Ignore,
            // Nothing could continue a command substitution that Control-Z has stopped.
            SIGTSTP if self.jobs.is_in_shell_group => Action::Ignore,
            SIGHUP if self.is_interactive() => Action::Urgent,
            SIGINT if self.position.subshells == 0 => Action::Urgent,
            SIGQUIT if self.position.subshells == 0 => Action::Catch,
            _ if self.traps.has(EXIT) && TERMINATING.contains(&number) => Action::Urgent,
            _ => Action::Default,
        }
    }

    pub(crate) fn update_signals(&mut self) {
        let usual = TERMINATING.into_iter().chain([SIGCHLD, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU]);
        let others = self.traps.commands.keys().chain(self.traps.actions.keys()).copied();
        let numbers: Vec<i32> =
            usual.chain(others).filter(|number| (1..=signal::LAST).contains(number)).collect();
        for number in numbers {
            let action = self.action(number);
            let present = self.traps.actions.get(&number).copied();
            if action == present.unwrap_or(Action::Default) || self.traps.ignored_at_start.contains(&number) {
                continue;
            }
            let may_stay_ignored = present.is_none() && number != SIGCHLD && !self.is_interactive();
            if may_stay_ignored && signal::is_ignored(number) {
                self.traps.ignored_at_start.insert(number);
                self.traps.commands.insert(number, Bytes::new());
            } else {
                self.traps.actions.insert(number, action);
                signal::set_action(number, action);
            }
        }
    }

    pub(crate) fn set_trap(&mut self, event: i32, command: Option<&Bytes>) {
        self.traps.inherited = None;
        match command {
            _ if self.traps.ignored_at_start.contains(&event) => return,
            Some(command) => self.traps.commands.insert(event, command.clone()),
            None => self.traps.commands.remove(&event),
        };
        self.update_signals();
    }

    /// Resets the traps for a new subshell. Ignored signals stay ignored.
    pub(crate) fn reset_traps(&mut self) {
        let all = std::mem::take(&mut self.traps.commands);
        let kept = all.iter().filter(|(event, command)| command.is_empty() || self.passes_on(**event));
        self.traps.commands = kept.map(|(event, command)| (*event, command.clone())).collect();
        self.traps.inherited.get_or_insert(all);
        self.traps.running.retain(|running| running.event > signal::LAST);
        signal::pending().for_each(|number| _ = signal::take(number));
        self.update_signals();
    }
}
