//! The `alias` and `unalias` builtins.

use shell_core::options::Flag;
use shell_core::text::split_once;
use shell_core::{Bytes, Error, quote};

use super::{Flags, for_each, usage};
use crate::flow::Outcome;
use crate::shell::Shell;

pub(super) fn definition(name: &[u8], text: &[u8]) -> Bytes {
    [b"alias ", name, b"=", &quote::single(text)].concat()
}

pub(super) fn alias(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "p")?;
    let is_bare = shell.state.options.is_on(Flag::Posix) && !flags.has(b'p');
    let definition = |name: &[u8], text: &[u8]| match is_bare {
        true => [name, &quote::single(text)].join(&b'='),
        false => definition(name, text),
    };
    if operands.is_empty() || flags.has(b'p') {
        shell.print_lines(shell.state.aliases.iter().map(|(name, text)| definition(name, text)))?;
    }
    for_each(shell, "alias", operands, |shell, operand| {
        let Some((name, text)) = split_once(operand, b'=') else {
            let text = shell.state.aliases.get(operand).ok_or_else(|| Error::about(operand, "not found"))?;
            return shell.print_line(definition(operand, text));
        };
        if name.is_empty() || name.iter().any(|byte| b" \t\n;&|()<>'\"\\`$/".contains(byte)) {
            return Err(Error::about(name, "invalid alias name").into());
        }
        shell.state.aliases.insert(name.to_vec(), text.to_vec());
        Ok(0)
    })
}

pub(super) fn unalias(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = Flags::parse(words, "a")?;
    if flags.has(b'a') {
        shell.state.aliases.clear();
        return Ok(0);
    }
    if names.is_empty() {
        return usage("unalias");
    }
    for_each(shell, "unalias", names, |shell, name| {
        shell.state.aliases.remove(name).map(|_| 0).ok_or_else(|| Error::about(name, "not found").into())
    })
}
