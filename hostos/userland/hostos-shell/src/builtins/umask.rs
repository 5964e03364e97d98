//! The `umask` builtin.

use nix::sys::stat::{self, Mode};
use shell_core::text::show;
use shell_core::{Bytes, Error};

use super::Flags;
use crate::flow::Outcome;
use crate::shell::Shell;

const CLASSES: [(char, u32); 4] = [('u', 0o700), ('g', 0o070), ('o', 0o007), ('a', 0o777)];
const RIGHTS: [(char, u32); 3] = [('r', 0o444), ('w', 0o222), ('x', 0o111)];

pub(super) fn umask(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "pS")?;
    let present = stat::umask(Mode::empty());
    stat::umask(present);
    let mut mask = present.bits();
    if let Some(mode) = operands.first() {
        mask = parse(&show(mode), mask)
            .ok_or_else(|| Error::about(mode, "invalid mode; write 027 or u=rwx,g=rx,o="))?;
        stat::umask(Mode::from_bits_truncate(mask));
    }
    match (flags.has(b'S'), flags.has(b'p')) {
        (true, true) => shell.print_line(format!("umask -S {}", symbolic(mask))),
        (true, false) => shell.print_line(symbolic(mask)),
        (false, _) if !operands.is_empty() => Ok(0),
        (false, true) => shell.print_line(format!("umask {mask:04o}")),
        (false, false) => shell.print_line(format!("{mask:04o}")),
    }
}

fn parse(mode: &str, mut mask: u32) -> Option<u32> {
    if mode.starts_with(|first: char| first.is_ascii_digit()) {
        return u32::from_str_radix(mode, 8).ok().filter(|&mask| mask <= 0o7777);
    }
    for clause in mode.split(',') {
        let (classes, rights) = clause.split_once(['=', '+', '-'])?;
        let affected = if classes.is_empty() { 0o777 } else { bits(classes, &CLASSES)? };
        let named = bits(rights, &RIGHTS)? & affected;
        mask = match clause.as_bytes()[classes.len()] {
            b'+' => mask & !named,
            b'-' => mask | named,
            _ => (mask | affected) & !named,
        };
    }
    Some(mask)
}

fn bits(letters: &str, table: &[(char, u32)]) -> Option<u32> {
    letters
        .chars()
        .try_fold(0, |bits, letter| Some(bits | table.iter().find(|(known, _)| *known == letter)?.1))
}

fn symbolic(mask: u32) -> String {
    let clause = |&(class, affected): &(char, u32)| {
        let allowed = RIGHTS.iter().filter(|(_, bits)| bits & affected & mask == 0).map(|(letter, _)| letter);
        format!("{class}={}", allowed.collect::<String>())
    };
    CLASSES[..3].iter().map(clause).collect::<Vec<_>>().join(",")
}
