//! The builtins for control flow.

use shell_core::options::Flag;
use shell_core::text::show;
use shell_core::{Bytes, Error, Host as _};

use super::flags::optional_number;
use super::{Flags, usage};
use crate::flow::{Outcome, Unwind};
use crate::shell::Shell;
use crate::sys::{self, fd};
use crate::{lookup, traps};

pub(super) fn break_loops(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    leave_loops(shell, "break", words, Unwind::Break)
}

pub(super) fn continue_loops(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    leave_loops(shell, "continue", words, Unwind::Continue)
}

fn leave_loops(shell: &mut Shell, name: &str, words: &[Bytes], unwind: fn(usize) -> Unwind) -> Outcome {
    let loops = shell.position.loops;
    if loops == 0 {
        shell.warn(&format!("{name}: only meaningful in a `for', `while', or `until' loop"));
        return Ok(0);
    }
    shell.handle_signals()?;
    let invalid =
        if shell.is_interactive() { Unwind::Abandon(128) } else { Unwind::Exit(128 | shell.state.status) };
    let count = operand(shell, name, words, invalid)?.unwrap_or(1);
    shell.state.status = (count < 1).into();
    if count < 1 {
        shell.warn(&format!("{name}: {count}: loop count out of range"));
        return Err(Unwind::Break(loops));
    }
    Err(unwind(loops.min(count as usize)))
}

/// Parses the optional number after a control-flow builtin such as `return`. If the operand is not a number, reports
/// the error and unwinds with `if_invalid`. Merely failing the builtin would run the following commands, which the
/// script meant to skip.
fn operand(shell: &Shell, name: &str, words: &[Bytes], if_invalid: Unwind) -> Outcome<Option<i64>> {
    optional_number(words).map_err(|error| {
        shell.warn(&format!("{name}: {error}"));
        if error.status == 2 { if_invalid } else { Unwind::Abandon(1) }
    })
}

pub(super) fn return_status(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    if !shell.frames().any(|frame| frame.may_return) {
        return Err(Error::new("can only `return' from a function or sourced script").usage().into());
    }
    let status = operand(shell, "return", words, Unwind::Return(2))?;
    // A `return` that ends a trap passes on the status from before the trap.
    let last = match shell.traps.running.last() {
        Some(trap) if trap.event != traps::DEBUG && trap.frames == shell.frames().count() => trap.status,
        _ => shell.state.status,
    };
    Err(Unwind::Return(status.map_or(last, |status| (status as u8).into())))
}

pub(super) fn exit(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let before_trap = shell.traps.running.iter().find(|trap| trap.event == traps::EXIT);
    let last = before_trap.map_or(shell.state.status, |trap| trap.status);
    let status = operand(shell, "exit", words, Unwind::Exit(2))?;
    let status = status.map_or(last, |status| (status as u8).into());
    // The trap still sees the local variables and redirections of the running functions.
    Err(Unwind::Exit(shell.run_exit_trap(status)))
}

pub(super) fn logout(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    if shell.is_on(Flag::Login) {
        exit(shell, words)
    } else {
        Err(Error::new("not login shell: use `exit'").into())
    }
}

pub(super) fn eval(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (_, words) = Flags::parse(words, "")?;
    shell.evaluate(&words.join(&b' '), shell.position.line)
}

pub(super) fn source(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let [name, arguments @ ..] = Flags::parse(words, "")?.1 else { return usage("source") };
    let searches = shell.is_on(Flag::SourcePath) && !name.contains(&b'/');
    let found = if searches { lookup::files_in(shell.search_path(), name).next() } else { None };
    let path = found.as_ref().unwrap_or(name);
    let text = fd::read_file(path).map_err(|error| sys::error(path, error))?;
    if text.starts_with(b"\x7fELF") {
        return Err(Error::about(path, "cannot execute binary file").into());
    }
    if arguments.is_empty() {
        return shell.run_file(path, &text);
    }
    let saved = std::mem::replace(&mut shell.state.arguments, arguments.to_vec());
    shell.has_set_arguments = false;
    let outcome = shell.run_file(path, &text);
    let keeps_arguments = std::mem::take(&mut shell.has_set_arguments);
    if !keeps_arguments {
        shell.state.arguments = saved;
    }
    outcome
}

pub(super) fn exec(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "a:cl")?;
    let Some(name) = operands.first() else {
        shell.descriptors.keeps_redirects = true;
        return Ok(0);
    };
    let mut fields = operands.to_vec();
    fields[0] = flags.value(b'a').unwrap_or(name).to_vec();
    if flags.has(b'l') {
        fields[0].insert(0, b'-');
    }
    let status = match shell.find_program(name) {
        Some(path) => replace_shell(shell, &absolute(&shell.directory, path), &fields, flags.has(b'c')),
        None => shell.contained("exec", Err(Error::about(name, "not found").into())).map(|_| 127)?,
    };
    if shell.is_interactive() || shell.is_on(Flag::ExecFail) { Ok(status) } else { Err(Unwind::Exit(status)) }
}

/// Makes a program's path absolute by prefixing `directory`, as for `$0` after `exec`. Returns `path` unchanged if the
/// absolute path would not lead to the same file.
pub(super) fn absolute(directory: &[u8], path: Bytes) -> Bytes {
    if path.starts_with(b"/") {
        return path;
    }
    let directory = directory.strip_suffix(b"/").unwrap_or(directory);
    let full = [directory, path.strip_prefix(b"./").unwrap_or(&path)].join(&b'/');
    let [before, after] = [&path, &full].map(|it| sys::path(it).canonicalize().ok());
    if after.is_some() && after == before { full } else { path }
}

/// Replaces the shell with a program. Returns only if the program cannot start, leaving the shell unchanged.
fn replace_shell(shell: &mut Shell, path: &[u8], fields: &[Bytes], clears_environment: bool) -> i32 {
    let options = shell.state.options;
    shell.change_level(-1);
    let environment = if clears_environment { Vec::new() } else { shell.environment(path) };
    shell.change_level(1);
    shell.end_session(false);
    shell.state.options.set(Flag::Interactive, false);
    shell.update_signals();
    let status = shell.exec(path, fields, &environment);
    shell.state.options = options;
    if shell.is_interactive() {
        shell.start_job_control();
    }
    shell.update_signals();
    status
}

pub(super) fn caller(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let depth = optional_number(words)?;
    let mut frames = shell.frames().skip(depth.unwrap_or(0) as usize);
    match (frames.next(), frames.next(), depth) {
        (Some(called), Some(caller), Some(_)) => {
            shell.print_line(format!("{} {} {}", called.line, show(&caller.name), show(&caller.source)))
        }
        (Some(called), caller, None) => shell.print_line(format!(
            "{} {}",
            called.line,
            caller.map_or("NULL".into(), |it| show(&it.source))
        )),
        _ => Ok(1),
    }
}
