//! Formats variables and functions for the output of `declare`, `export` and `set`.

use shell_core::options::Flag;
use shell_core::text::show;
use shell_core::variables::{ATTRIBUTES, Variable};
use shell_core::{Bytes, Error, Host as _, print};

use super::{Flags, for_each};
use crate::execute::Function;
use crate::flow::Outcome;
use crate::shell::Shell;

/// Prints the listing of `set` without arguments.
pub(super) fn everything(shell: &Shell) -> Outcome {
    let set = shell.state.variables.visible().into_iter().filter(|(_, variable)| variable.is_set());
    shell.print_lines(
        set.map(|(name, variable)| [name.into(), variable.value.quoted(shell.state.encoding())].join(&b'=')),
    )?;
    if shell.is_on(Flag::Posix) {
        return Ok(0);
    }
    shell.print_lines(shell.functions.iter().map(|(name, function)| print::function(name, &function.body)))
}

/// Prints the variables that have one of the attributes in `flags`.
pub(super) fn variables(shell: &Shell, builtin: &str, flags: &Flags) -> Outcome {
    if builtin == "declare" && flags.on.is_empty() {
        return everything(shell);
    }
    let (kinds, others): (Vec<_>, Vec<_>) = ATTRIBUTES
        .into_iter()
        .filter(|(letter, _)| flags.has(*letter))
        .partition(|(letter, _)| b"aA".contains(letter));
    let mut listed = shell.state.variables.visible();
    for wanted in [kinds, others].iter().filter(|wanted| !wanted.is_empty()) {
        listed.retain(|_, variable| wanted.iter().any(|(_, attribute)| variable.has(*attribute)));
    }
    listed.retain(|name, _| builtin != "local" || shell.state.variables.is_local(name));
    let encoding = shell.state.encoding();
    let line = |(name, variable): (&str, &Variable)| match builtin {
        "export" | "readonly" if shell.is_on(Flag::Posix) => {
            [builtin.into(), variable.assignment(name, encoding)].join(&b' ')
        }
        _ => variable.declaration(name, encoding),
    };
    shell.print_lines(listed.into_iter().map(line))
}

pub(super) fn variable(shell: &mut Shell, name: &[u8]) -> Outcome {
    shell.refresh(&show(name));
    let variable = shell.state.variables.get(&show(name)).ok_or_else(|| Error::about(name, "not found"))?;
    shell.print_line(variable.declaration(&show(name), shell.state.encoding()))
}

pub(super) fn functions(shell: &mut Shell, flags: &Flags, names: &[Bytes]) -> Outcome {
    if !names.is_empty() {
        return for_each(shell, "declare", names, |shell, name| match shell.functions.get(name) {
            None if flags.has(b'p') => Err(Error::about(name, "not found").into()),
            None => Ok(1),
            Some(function) if flags.has(b'p') => shell.print_lines(declaration(name, function, flags)),
            Some(function) if !flags.has(b'F') => shell.print_line(print::function(name, &function.body)),
            Some(function) if shell.is_on(Flag::ExtDebug) => {
                shell.print_line(format!("{} {} {}", show(name), function.body.line, show(&function.source)))
            }
            Some(_) => shell.print_line(name),
        });
    }
    let wanted = flags.last_of(b"rtx");
    let mut lines = Vec::new();
    for (name, function) in &shell.functions {
        if wanted.is_some_and(|letter| !function.attributes.contains(&letter)) {
            continue;
        }
        lines.extend(declaration(name, function, flags));
    }
    shell.print_lines(lines)
}

/// Formats a function's definition and attributes. `-F` omits the definition.
fn declaration(name: &[u8], function: &Function, flags: &Flags) -> Vec<Bytes> {
    let mut lines = Vec::new();
    if !flags.has(b'F') {
        lines.push(print::function(name, &function.body));
    }
    if flags.has(b'F') || !function.attributes.is_empty() {
        lines.push([b"declare -f", &function.attributes[..], b" ", name].concat());
    }
    lines
}
