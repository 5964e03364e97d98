//! The commands that the shell runs itself. To add a builtin, write a function in its group's file and add a row to
//! [`BUILTINS`].

mod aliases;
mod commands;
mod completion;
mod control;
mod declare;
mod directories;
mod directory_stack;
mod expressions;
mod flags;
mod getopts;
mod history;
mod jobs;
mod limits;
mod listing;
mod mapfile;
mod options;
mod output;
mod read;
mod signals;
mod stream;
mod umask;
mod unset;
mod wait;

pub(crate) use flags::Flags;
pub(crate) use read::{ChangedTerminal, read};
use shell_core::{Bytes, Error};

use crate::flow::Outcome;
use crate::shell::Shell;

/// The implementation of a builtin, which receives the arguments after the name. Errors are reported under the
/// builtin's name.
type Run = fn(&mut Shell, &[Bytes]) -> Outcome;

pub(crate) struct Builtin {
    pub(crate) name: &'static str,
    pub(crate) run: Run,
    usage: &'static str,
    /// Whether POSIX defines this as a special builtin.
    pub(crate) is_special: bool,
}

const fn plain(name: &'static str, run: Run, usage: &'static str) -> Builtin {
    Builtin { name, run, usage, is_special: false }
}

const fn special(name: &'static str, run: Run, usage: &'static str) -> Builtin {
    Builtin { name, run, usage, is_special: true }
}

const fn missing(name: &'static str) -> Builtin {
    plain(name, |_, _| Err(Error::new("not supported by this shell").usage().into()), "(not supported)")
}

/// All builtins, sorted by name.
pub(crate) const BUILTINS: &[Builtin] = &[
    special(".", control::source, "FILE [ARG...]"),
    special(":", |_, _| Ok(0), "[ARG...]"),
    plain("[", expressions::bracket, "EXPRESSION ]"),
    plain("alias", aliases::alias, "[-p] [NAME[=TEXT]...]"),
    plain("bg", jobs::bg, "[JOB...]"),
    missing("bind"),
    special("break", control::break_loops, "[COUNT]"),
    plain("builtin", commands::builtin, "NAME [ARG...]"),
    plain("caller", control::caller, "[DEPTH]"),
    plain("cd", directories::cd, "[-L|-P] [DIRECTORY]"),
    plain("command", commands::command, "[-pvV] NAME [ARG...]"),
    plain("compgen", completion::compgen, "[-abcdefjkuv] [-ACFGPSWXo VALUE]... [WORD]"),
    plain("complete", completion::complete, "[-abcdefjkpruv] [-ACFGPSWXo VALUE]... [NAME...]"),
    plain("compopt", completion::compopt, "[-o|+o OPTION]... [NAME...]"),
    special("continue", control::continue_loops, "[COUNT]"),
    plain("declare", declare::declare, "[-aAfFgiIlnprtux] [NAME[=VALUE]...]"),
    plain("dirs", directory_stack::dirs, "[-clpv] [+N|-N]"),
    plain("disown", jobs::disown, "[-ahr] [JOB...]"),
    plain("echo", output::echo, "[-neE] [ARG...]"),
    plain("enable", commands::enable, "[-anps] [NAME...]"),
    special("eval", control::eval, "[ARG...]"),
    special("exec", control::exec, "[-cl] [-a NAME] [PROGRAM [ARG...]]"),
    special("exit", control::exit, "[STATUS]"),
    special("export", declare::export, "[-fnp] [NAME[=VALUE]...]"),
    plain("false", |_, _| Ok(1), ""),
    missing("fc"),
    plain("fg", jobs::fg, "[JOB]"),
    plain("getopts", getopts::getopts, "LETTERS NAME [ARG...]"),
    plain("hash", commands::hash, "[-dlrt] [-p PATH] [NAME...]"),
    plain("help", commands::help, "[NAME...]"),
    plain("history", history::history, "[COUNT] | -c | -d NUMBER | -s TEXT | -anrw [FILE]"),
    plain("jobs", jobs::jobs, "[-lprs] [JOB...]"),
    plain("kill", signals::kill, "[-s SIGNAL|-SIGNAL] PID|JOB... | -l [SIGNAL...]"),
    plain("let", expressions::calculate, "EXPRESSION..."),
    plain("local", declare::local, "[-aAiIlnprtux] [NAME[=VALUE]...]"),
    plain("logout", control::logout, "[STATUS]"),
    plain("mapfile", mapfile::mapfile, "[-t] [-dnOsuCc VALUE]... [ARRAY]"),
    plain("popd", directory_stack::popd, "[-n] [+N|-N]"),
    plain("printf", output::printf, "[-v NAME] FORMAT [ARG...]"),
    plain("pushd", directory_stack::pushd, "[-n] [DIRECTORY|+N|-N]"),
    plain("pwd", directories::pwd, "[-L|-P]"),
    plain("read", read, "[-ers] [-adinNptu VALUE]... [NAME...]"),
    plain("readarray", mapfile::mapfile, "[-t] [-dnOsuCc VALUE]... [ARRAY]"),
    special("readonly", declare::readonly, "[-aAfp] [NAME[=VALUE]...]"),
    special("return", control::return_status, "[STATUS]"),
    special("set", options::set, "[-aefhmnptuvxBCEPT] [-o NAME] [--] [ARG...]"),
    special("shift", options::shift, "[COUNT]"),
    plain("shopt", options::shopt, "[-opqsu] [NAME...]"),
    special("source", control::source, "FILE [ARG...]"),
    missing("suspend"),
    plain("test", expressions::test, "EXPRESSION"),
    special("times", limits::times, ""),
    special("trap", signals::trap, "[-lp] [[COMMAND] SIGNAL...]"),
    plain("true", |_, _| Ok(0), ""),
    plain("type", commands::type_of, "[-afptP] NAME..."),
    plain("typeset", declare::declare, "[-aAfFgiIlnprtux] [NAME[=VALUE]...]"),
    plain("ulimit", limits::ulimit, "[-SHa] [-cdefilmnqrstuvxR [LIMIT]]..."),
    plain("umask", umask::umask, "[-pS] [MODE]"),
    plain("unalias", aliases::unalias, "-a | NAME..."),
    special("unset", unset::unset, "[-fnv] [NAME...]"),
    plain("wait", wait::wait, "[-fn] [-p NAME] [PID|JOB...]"),
];

pub(crate) fn find(name: &[u8]) -> Option<&'static Builtin> {
    BUILTINS
        .binary_search_by(|builtin| builtin.name.as_bytes().iter().cmp(name))
        .ok()
        .map(|index| &BUILTINS[index])
}

/// Calls `step` for each operand of the builtin `name`. Continues after an error, and returns the highest status.
fn for_each(
    shell: &mut Shell,
    name: &str,
    operands: &[Bytes],
    mut step: impl FnMut(&mut Shell, &[u8]) -> Outcome,
) -> Outcome {
    operands.iter().try_fold(0, |worst, operand| {
        let outcome = step(shell, operand);
        Ok(shell.contained(name, outcome)?.max(worst))
    })
}

/// Returns the usage error of a builtin.
fn usage(name: &str) -> Outcome {
    let usage = find(name.as_bytes()).map_or("", |builtin| builtin.usage);
    Err(Error::new(format!("usage: {name} {usage}")).usage().into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_table_is_sorted() {
        assert!(super::BUILTINS.is_sorted_by_key(|builtin| builtin.name));
    }
}
