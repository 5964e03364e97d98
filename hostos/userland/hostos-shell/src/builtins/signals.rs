//! The `trap` and `kill` builtins.

use shell_core::options::Flag;
use shell_core::text::{is_digits, number};
use shell_core::{Bytes, Error, Host as _, quote};

use super::{Flags, flags, for_each, usage};
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys::process::Progress;
use crate::sys::{self, signal};
use crate::traps;

pub(super) fn trap(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "lp")?;
    let (command, events) = match operands {
        _ if flags.has(b'l') => return list(shell, &[]),
        [] => return shell.print_lines((0..=traps::RETURN).filter_map(|event| definition(shell, event))),
        _ if flags.has(b'p') => {
            return for_each(shell, "trap", operands, |shell, word| {
                shell.print_lines(definition(shell, traps::parse(word)?))
            });
        }
        [first, rest @ ..] if (rest.is_empty() || is_digits(first)) && traps::parse(first).is_ok() => {
            (None, operands)
        }
        [_] => return usage("trap"),
        [command, events @ ..] => (Some(command).filter(|command| *command != b"-"), events),
    };
    for_each(shell, "trap", events, |shell, word| {
        shell.set_trap(traps::parse(word)?, command);
        Ok(0)
    })
}

fn definition(shell: &Shell, event: i32) -> Option<Bytes> {
    let command = shell.traps.inherited.as_ref().unwrap_or(&shell.traps.commands).get(&event)?;
    let prefix = if signal::name(event).is_some() && !shell.is_on(Flag::Posix) { "SIG" } else { "" };
    Some(
        ["trap --".into(), quote::single(command), format!("{prefix}{}", traps::name(event)?).into()]
            .join(&b' '),
    )
}

pub(super) fn kill(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let Some((first, rest)) = words.split_first() else { return usage("kill") };
    let (sent, targets) = match (&first[..], rest) {
        (b"-l" | b"-L", []) if shell.is_on(Flag::Posix) => {
            return shell
                .print_line((1..=signal::LAST).filter_map(signal::name).collect::<Vec<_>>().join(" "));
        }
        (b"-l" | b"-L", _) => return list(shell, flags::operands(rest)),
        (b"-s" | b"-n", [name, targets @ ..]) => (traps::parse(name)?, targets),
        ([b'-', b's' | b'n', name @ ..], _) if let Ok(sent) = traps::parse(name) => (sent, rest),
        ([b'-', name @ ..], _) if name != b"-" => (traps::parse(name)?, rest),
        _ => (libc::SIGTERM, words),
    };
    let targets @ [_, ..] = flags::operands(targets) else { return usage("kill") };
    // One success is enough.
    let mut status = 1;
    for_each(shell, "kill", targets, |shell, target| {
        send(shell, target, sent)?;
        status = 0;
        Ok(0)
    })?;
    Ok(status)
}

fn send(shell: &Shell, target: &[u8], sent: i32) -> Result<(), Error> {
    if let Some(pid) = number(target) {
        return signal::send(pid, sent).map_err(|error| sys::error(format!("({pid})"), error));
    }
    if !target.starts_with(b"%") {
        return Err(Error::about(target, "arguments must be process or job IDs"));
    }
    let job = shell.jobs.find(target)?;
    let done = match shell.jobs.progress(&job.pids) {
        Progress::Exited(_) | Progress::Killed(_) => Err(std::io::Error::from_raw_os_error(libc::ESRCH)),
        Progress::Stopped(_) if matches!(sent, libc::SIGTERM | libc::SIGHUP) => {
            job.signal(sent).and_then(|()| job.signal(libc::SIGCONT))
        }
        Progress::Stopped(_) | Progress::Running => job.signal(sent),
    };
    done.map_err(|error| sys::error(target, error))
}

/// Prints all signals, or translates between names and numbers.
fn list(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    if words.is_empty() {
        let cells =
            (1..=signal::LAST).filter_map(|number| Some(format!("{number:2}) SIG{}", signal::name(number)?)));
        let separators = ["\t", "\t", "\t", "\t", "\n"].into_iter().cycle();
        return shell
            .print_line(cells.zip(separators).map(|(cell, separator)| cell + separator).collect::<String>());
    }
    for_each(shell, "kill", words, |shell, word| {
        let signal = number::<i32>(word).map(|status| if status > 128 { status - 128 } else { status });
        match signal.filter(|&signal| signal <= signal::LAST).and_then(traps::name) {
            Some(name) => shell.print_line(name),
            None => shell.print_line(traps::parse(word)?.to_string()),
        }
    })
}
