//! Implements the special variables that are computed on each read, or that have a side effect when assigned.

use std::hash::{BuildHasher as _, RandomState};

use shell_core::options::{Family, Flag, SET, SHOPT};
use shell_core::text::{decimal, number};
use shell_core::value::{Table, Value};
use shell_core::variables::Attribute;
use shell_core::{Bytes, print};

use crate::shell::Shell;
use crate::sys::{self, process, time};

/// The variables that are computed on each read. `unset` turns a computed variable into an ordinary variable.
const COMPUTED: &[(&str, fn(&mut Shell) -> Value)] = &[
    ("BASHOPTS", |shell| options(shell, SHOPT)),
    ("BASHPID", |_| text(process::own_id())),
    ("BASH_ALIASES", |shell| table(shell.state.aliases.iter())),
    ("BASH_ARGC", |shell| {
        Value::list(shell.frames().flat_map(|it| &it.arguments).map(|it| decimal(it.len())))
    }),
    ("BASH_ARGV", |shell| {
        Value::list(shell.frames().flat_map(|it| it.arguments.iter().flatten().rev().cloned()))
    }),
    ("BASH_ARGV0", |shell| Value::Text(shell.state.name.clone())),
    ("BASH_CMDS", |shell| table(shell.known_programs().iter().map(|(name, known)| (name, &known.path)))),
    ("BASH_COMMAND", |shell| {
        Value::Text(shell.position.command.as_deref().map(print::head).unwrap_or_default())
    }),
    ("BASH_LINENO", |shell| Value::list(shell.frames().map(|frame| decimal(frame.line)))),
    ("BASH_SOURCE", |shell| Value::list(shell.frames().map(|frame| frame.source.to_vec()))),
    ("BASH_SUBSHELL", |shell| text(shell.position.subshells)),
    ("DIRSTACK", |shell| Value::list(shell.directories())),
    ("EPOCHREALTIME", |_| text(format!("{:.6}", time::now().as_secs_f64()))),
    ("EPOCHSECONDS", |_| text(time::now().as_secs())),
    ("FUNCNAME", function_names),
    ("GROUPS", |_| groups()),
    ("LINENO", |shell| text(shell.position.line)),
    ("PIPESTATUS", |shell| Value::list(shell.stage_statuses.iter().map(decimal))),
    ("RANDOM", |shell| text(shell.counters.random())),
    ("SECONDS", |shell| text((time::now().as_secs() as i64).wrapping_sub(shell.counters.second_zero))),
    ("SHELLOPTS", |shell| options(shell, SET)),
    ("SRANDOM", |_| text(unpredictable())),
];

/// The state behind `SECONDS` and `RANDOM`.
pub(crate) struct Counters {
    pub(crate) started: i64,
    second_zero: i64,
    /// The random seed. `None` until it is assigned or needed, and reset in each subshell.
    pub(crate) seed: Option<u32>,
}

impl Default for Counters {
    fn default() -> Self {
        let started = time::now().as_secs() as i64;
        Self { started, second_zero: started, seed: None }
    }
}

impl Counters {
    /// Returns the next random number. Uses the Park-Miller generator, so that a seed gives the same numbers as in
    /// bash.
    fn random(&mut self) -> u32 {
        let seed = match self.seed.unwrap_or_else(unpredictable) {
            0 => 123_459_876,
            seed => u64::from(seed),
        };
        let next = *self.seed.insert((seed * 16807 % 0x7fff_ffff) as u32);
        ((next >> 16) ^ next) & 0x7fff
    }
}

impl Shell {
    pub(crate) fn declare_computed(&mut self) {
        for (name, _) in COMPUTED {
            let variable = self.state.variables.entry(name);
            variable.set(Attribute::Computed, true);
            variable.set(Attribute::Associative, matches!(*name, "BASH_ALIASES" | "BASH_CMDS"));
            variable.set(
                Attribute::ReadOnly,
                matches!(*name, "BASHOPTS" | "SHELLOPTS" | "BASH_ALIASES" | "BASH_CMDS" | "DIRSTACK"),
            );
        }
    }

    pub(crate) fn compute(&mut self, name: &str) -> Value {
        COMPUTED
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, compute)| compute(self))
            .unwrap_or_default()
    }

    /// Recomputes the stored value of the computed variable `name`, for code that reads the stored value directly.
    pub(crate) fn refresh(&mut self, name: &str) {
        if self.state.variables.has(name, Attribute::Computed) {
            self.state.variables.entry(name).value = self.compute(name);
        }
    }

    pub(crate) fn after_assignment(&mut self, name: &str) {
        let value = || self.state.variables.text(name);
        let integer = || value().and_then(number::<i64>).unwrap_or(0);
        match name {
            "BASH_ARGV0" => self.state.name = value().unwrap_or(&self.state.name).to_vec(),
            "GLOBIGNORE" => self.state.options.set(Flag::DotGlob, value().is_some_and(|it| !it.is_empty())),
            "OPTIND" => self.getopts_offset = 0,
            "PATH" => self.known_programs().clear(),
            "POSIXLY_CORRECT" => self.state.options.set(Flag::Posix, value().is_some()),
            "RANDOM" => self.counters.seed = Some(integer() as u32),
            "SECONDS" => {
                self.counters.second_zero = (sys::time::now().as_secs() as i64).wrapping_sub(integer())
            }
            _ => {}
        }
    }
}

fn text(value: impl ToString) -> Value {
    Value::Text(decimal(value))
}

fn table<'a>(entries: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Value {
    let mut table = Table::default();
    entries.for_each(|(key, value)| table.entry(key).clone_from(value));
    Value::Associative(table)
}

fn options(shell: &Shell, family: &Family) -> Value {
    let on = shell.state.options.list(family).into_iter().filter_map(|(name, on)| on.then_some(name));
    text(on.collect::<Vec<_>>().join(":"))
}

fn function_names(shell: &mut Shell) -> Value {
    if !shell.state.variables.is_in_function() {
        return Value::Unset;
    }
    Value::list(shell.frames().map(|frame| frame.name.clone()))
}

fn groups() -> Value {
    let primary = nix::unistd::getgid();
    let others = nix::unistd::getgroups().unwrap_or_default().into_iter().filter(|group| *group != primary);
    Value::list([primary].into_iter().chain(others).map(decimal))
}

/// Returns an unpredictable number. The PID and the time are hashed, because subshells inherit the hasher's random key
/// and would otherwise return the same numbers.
fn unpredictable() -> u32 {
    RandomState::new().hash_one((process::own_id(), time::now())) as u32
}
