//! The `getopts` builtin.

use shell_core::place::Place;
use shell_core::text::{decimal, number, show, split_once};
use shell_core::{Bytes, assign};

use super::{flags, usage};
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys::fd;

enum Found {
    Option(u8, Option<Bytes>),
    Unknown(u8),
    MissingValue(u8),
    End,
}

/// The index of the current argument, and the number of its letters that have been processed.
struct Cursor {
    word: usize,
    letters: usize,
}

pub(super) fn getopts(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let [letters, name, given @ ..] = flags::operands(words) else { return usage("getopts") };
    let arguments = if given.is_empty() { &shell.state.arguments } else { given };
    let word = shell
        .variable("OPTIND")
        .and_then(number::<usize>)
        .unwrap_or(1)
        .saturating_sub(1)
        .min(arguments.len());
    let mut cursor = Cursor { word, letters: shell.getopts_offset };
    let found = cursor.next(letters, arguments);
    assign::text(shell, b"OPTIND", decimal(cursor.word + 1))?;
    shell.getopts_offset = cursor.letters;

    let status = matches!(found, Found::End).into();
    let is_silent = letters.starts_with(b":");
    let complain = |problem: &str, letter: u8| {
        if shell.variable("OPTERR") != Some(b"0") {
            fd::report(format!("{}: {problem} -- {}\n", show(&shell.state.name), show(&[letter])));
        }
        (b'?', None)
    };
    let (result, value) = match found {
        Found::Option(letter, value) => (letter, value),
        Found::Unknown(letter) if is_silent => (b'?', Some(vec![letter])),
        Found::MissingValue(letter) if is_silent => (b':', Some(vec![letter])),
        Found::Unknown(letter) => complain("illegal option", letter),
        Found::MissingValue(letter) => complain("option requires an argument", letter),
        Found::End => (b'?', None),
    };
    let place = Place::named(shell, "OPTARG")?;
    match value {
        Some(value) => place.set(shell, value, false)?,
        None => place.unset(shell)?,
    }
    assign::text(shell, name, vec![result])?;
    Ok(status)
}

impl Cursor {
    fn next(&mut self, letters: &[u8], arguments: &[Bytes]) -> Found {
        let done = std::mem::take(&mut self.letters);
        let Some([b'-', group @ ..]) = arguments.get(self.word).map(Vec::as_slice) else { return Found::End };
        let done = if done < group.len() { done } else { 0 };
        let [letter, ref rest @ ..] = group[done..] else { return Found::End };
        let declared = if letter == b':' { None } else { split_once(letters, letter) };
        let takes_value = declared.map(|(_, after)| after.starts_with(b":"));
        match rest.is_empty() || takes_value == Some(true) {
            true => self.word += 1,
            false => self.letters = done + 1,
        }
        match (takes_value, arguments.get(self.word)) {
            _ if group == b"-" => Found::End,
            (None, _) => Found::Unknown(letter),
            (Some(false), _) => Found::Option(letter, None),
            (Some(true), _) if !rest.is_empty() => Found::Option(letter, Some(rest.to_vec())),
            (Some(true), None) => Found::MissingValue(letter),
            (Some(true), Some(value)) => {
                self.word += 1;
                Found::Option(letter, Some(value.clone()))
            }
        }
    }
}
