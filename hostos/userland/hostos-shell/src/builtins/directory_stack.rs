//! The `pushd`, `popd` and `dirs` builtins.

use shell_core::options::Flag;
use shell_core::text::{is_digits, number};
use shell_core::{Bytes, Error, Host as _};

use super::{Flags, usage};
use crate::flow::Outcome;
use crate::shell::Shell;

impl Shell {
    /// Returns the stack, with the working directory first.
    pub(crate) fn directories(&self) -> Vec<Bytes> {
        std::iter::once(&self.directory).chain(&self.directory_stack).cloned().collect()
    }

    /// Parses a position in the directory stack. `+N` counts from the first entry, and `-N` from the last.
    pub(crate) fn stack_index(&self, word: &[u8]) -> Result<usize, Error> {
        let last = self.directory_stack.len();
        let index = match word {
            [b'-', digits @ ..] => number(digits).and_then(|back| last.checked_sub(back)),
            _ => number(word).filter(|&index| index <= last),
        };
        index.ok_or_else(|| Error::about(word, "directory stack index out of range"))
    }
}

/// Splits the arguments into options, a stack position and the remaining operands.
fn parse(shell: &Shell, words: &[Bytes], letters: &str) -> Result<(Flags, Option<usize>, Vec<Bytes>), Error> {
    let is_position = |word: &Bytes| matches!(&word[..], [b'+' | b'-', digits @ ..] if is_digits(digits));
    let (positions, others): (Vec<_>, Vec<_>) = words.iter().cloned().partition(is_position);
    let (flags, operands) = Flags::parse(&others, letters)?;
    Ok((flags, positions.last().map(|word| shell.stack_index(word)).transpose()?, operands.to_vec()))
}

pub(super) fn pushd(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, index, operands) = parse(shell, words, "n")?;
    let mut stack = shell.directories();
    match (index, &operands[..]) {
        (None, []) if flags.has(b'n') => return Ok(0),
        (Some(index), []) if flags.has(b'n') => {
            stack.rotate_left(index);
            shell.directory_stack = stack.split_off(1);
            return Ok(0);
        }
        (Some(index), []) => stack.rotate_left(index),
        (None, []) if stack.len() < 2 => return Err(Error::new("no other directory").into()),
        (None, []) => stack.swap(0, 1),
        (None, [dash]) if dash == b"-" => {
            stack.insert(0, shell.tilde(dash).ok_or_else(|| Error::new("OLDPWD not set"))?)
        }
        (None, [path]) => stack.insert(flags.has(b'n').into(), path.clone()),
        _ => return Err(Error::new("too many arguments").into()),
    }
    replace(shell, stack, !flags.has(b'n'))
}

pub(super) fn popd(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, index, operands) = parse(shell, words, "n")?;
    if !operands.is_empty() {
        return usage("popd");
    }
    if shell.directory_stack.is_empty() {
        return Err(Error::new("directory stack empty").into());
    }
    let index = index.unwrap_or(0).max(flags.has(b'n').into());
    let mut stack = shell.directories();
    stack.remove(index);
    replace(shell, stack, index == 0)
}

fn replace(shell: &mut Shell, mut stack: Vec<Bytes>, enters_first: bool) -> Outcome {
    let first = stack.remove(0);
    if enters_first {
        shell.change_directory(&first, shell.is_on(Flag::Physical))?;
    }
    shell.directory_stack = stack;
    dirs(shell, &[])
}

pub(super) fn dirs(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, index, operands) = parse(shell, words, "clpv")?;
    if !operands.is_empty() {
        return usage("dirs");
    }
    if flags.has(b'c') {
        shell.directory_stack.clear();
        return Ok(0);
    }
    let line = |(at, path): (usize, Bytes)| {
        let label = if flags.has(b'v') { format!("{at:2}  ") } else { String::new() };
        [label.into(), if flags.has(b'l') { path } else { shell.abbreviated(&path) }].concat()
    };
    let listed =
        shell.directories().into_iter().enumerate().filter(|(at, _)| index.is_none_or(|index| index == *at));
    let separator = if flags.last_of(b"pv").is_some() { b'\n' } else { b' ' };
    shell.print_line(listed.map(line).collect::<Vec<_>>().join(&separator))
}
