//! Traps: commands that run on a signal, or on an event of the shell.

mod actions;

use std::collections::{BTreeMap, BTreeSet};

use shell_core::options::Flag;
use shell_core::{Bytes, Error, Host as _, text};

use crate::flow::{Outcome, Unwind};
use crate::shell::Shell;
use crate::sys::signal::{self, Action};

pub(crate) const EXIT: i32 = 0;
pub(crate) const DEBUG: i32 = signal::LAST + 1;
pub(crate) const ERR: i32 = signal::LAST + 2;
pub(crate) const RETURN: i32 = signal::LAST + 3;

#[derive(Default)]
pub(crate) struct Traps {
    /// The command of each trap. An empty command ignores the signal.
    pub(crate) commands: BTreeMap<i32, Bytes>,
    /// The parent shell's traps. In a subshell, `trap` lists these traps until the subshell sets a trap of its own.
    /// This makes `saved=$(trap)` work.
    pub(crate) inherited: Option<BTreeMap<i32, Bytes>>,
    /// The running traps, innermost last.
    pub(crate) running: Vec<Running>,
    /// The current disposition of each signal that the shell has changed.
    actions: BTreeMap<i32, Action>,
    /// The signals that were ignored at startup, as under `nohup`. They stay ignored.
    ignored_at_start: BTreeSet<i32>,
    /// Whether this is a background command without job control, which must ignore keyboard signals.
    pub(crate) ignores_keys: bool,
}

/// A trap whose commands are running.
pub(crate) struct Running {
    pub(crate) event: i32,
    /// The value of `$?` before the trap started.
    pub(crate) status: i32,
    /// The number of call frames when the trap started.
    pub(crate) frames: usize,
}

impl Traps {
    pub(crate) fn has(&self, event: i32) -> bool {
        self.commands.get(&event).is_some_and(|command| !command.is_empty())
    }

    /// Returns whether no trap has a command to run. Only then can a program replace this process without a trap being
    /// lost.
    pub(crate) fn is_empty(&self) -> bool {
        self.commands.values().all(Vec::is_empty)
    }
}

/// Returns the name of a signal or event, without the `SIG` prefix.
pub(crate) fn name(event: i32) -> Option<String> {
    let events = [(EXIT, "EXIT"), (DEBUG, "DEBUG"), (ERR, "ERR"), (RETURN, "RETURN")];
    signal::name(event)
        .or_else(|| events.iter().find(|(known, _)| *known == event).map(|(_, name)| (*name).to_owned()))
}

/// Parses the name or number of a signal or event, such as `15`, `TERM`, `sigterm` or `EXIT`.
pub(crate) fn parse(word: &[u8]) -> Result<i32, Error> {
    let upper = word.to_ascii_uppercase();
    let bare = upper.strip_prefix(b"SIG").unwrap_or(&upper);
    text::number(word)
        .filter(|number| (0..=signal::LAST).contains(number))
        .or_else(|| (0..=RETURN).find(|&event| name(event).is_some_and(|name| name.as_bytes() == bare)))
        .ok_or_else(|| Error::about(word, "invalid signal specification"))
}

impl Shell {
    /// Acts on the signals that have arrived.
    pub(crate) fn handle_signals(&mut self) -> Outcome<()> {
        for number in signal::pending() {
            let is_deferred = self.is_in_trap(number) && self.traps.has(number);
            if is_deferred || !signal::take(number) {
                continue;
            }
            if number == libc::SIGCHLD {
                self.collect_children();
            }
            if !signal::is_urgent(number) {
                self.run_trap(number)?;
            } else if number == libc::SIGINT && self.is_interactive() {
                return Err(Unwind::Interrupt);
            } else {
                self.die(number);
            }
            if number == libc::SIGCHLD && self.traps.has(number) {
                // Child processes of the trap must not trigger the trap again.
                signal::take(number);
            }
        }
        Ok(())
    }

    pub(crate) fn is_in_trap(&self, event: i32) -> bool {
        self.traps.running.iter().any(|running| running.event == event)
    }

    /// Runs a trap if it is set, and returns its status. `$?` and `PIPESTATUS` keep their values.
    pub(crate) fn run_trap(&mut self, event: i32) -> Outcome {
        if self.is_in_trap(event) {
            return Ok(0);
        }
        let Some(command) = self.traps.commands.get(&event).cloned() else { return Ok(0) };
        self.traps.running.push(Running { event, status: self.state.status, frames: self.frames().count() });
        let line = if event > signal::LAST { self.position.line } else { 1 };
        let outcome = self.unnoticed(|shell| shell.evaluate(&command, line));
        self.traps.running.pop();
        outcome
    }

    /// Runs commands that the script did not call itself, such as a trap. Afterwards restores the state that the
    /// script's last command left, such as `$?`, `$_` and `PIPESTATUS`.
    pub(crate) fn unnoticed<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        let saved = (self.state.status, self.substitution_status, self.stage_statuses.clone());
        let last_argument = self.variable("_").unwrap_or_default().to_vec();
        let conditions = std::mem::take(&mut self.position.conditions);
        let result = run(self);
        self.position.conditions = conditions;
        self.state.variables.store("_", last_argument);
        (self.state.status, self.substitution_status, self.stage_statuses) = saved;
        result
    }

    /// Returns whether functions and subshells inherit the trap for `event`.
    pub(crate) fn passes_on(&self, event: i32) -> bool {
        match event {
            ERR => self.is_on(Flag::ErrTrace),
            DEBUG | RETURN => self.is_on(Flag::FuncTrace),
            _ => false,
        }
    }

    /// Runs the trap on `EXIT`, once, and returns the status to exit with.
    pub(crate) fn run_exit_trap(&mut self, status: i32) -> i32 {
        self.state.status = status;
        let outcome = self.run_trap(EXIT);
        self.traps.commands.remove(&EXIT);
        if let Err(Unwind::Exit(status)) = outcome { status } else { status }
    }

    /// Cleans up, and terminates the shell with an untrapped signal.
    pub(crate) fn die(&mut self, number: i32) -> ! {
        signal::take(number);
        self.changed_terminal = None;
        self.run_exit_trap(self.state.status);
        self.end_session(number == libc::SIGHUP);
        signal::die(number)
    }
}
