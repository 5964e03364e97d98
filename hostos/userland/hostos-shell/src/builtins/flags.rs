//! The options of a builtin, read as getopt(3) reads them.

use std::str::FromStr;

use shell_core::text::number;
use shell_core::{Bytes, Error, Result};

/// The option letters of a builtin with their values, in the order given.
#[derive(Clone, Default)]
pub(crate) struct Flags {
    pub(super) on: Vec<(u8, Option<Bytes>)>,
    /// The options that were given with `+`.
    pub(super) off: Vec<(u8, Option<Bytes>)>,
}

impl Flags {
    /// Splits `words` into options and operands. In `letters`, a colon marks an option that takes a value, and a
    /// leading `+` allows options to start with `+`.
    pub(super) fn parse<'a>(mut words: &'a [Bytes], letters: &str) -> Result<(Self, &'a [Bytes])> {
        let mut flags = Self::default();
        let is_option = |word: &[u8]| {
            word.len() > 1 && (word[0] == b'-' || (word[0] == b'+' && letters.starts_with('+')))
        };
        while let [word, rest @ ..] = words
            && is_option(word)
        {
            words = rest;
            if word == b"--" {
                break;
            }
            let mut group = &word[1..];
            while let Some(&letter) = group.split_off_first() {
                let error = |problem| Error::about([word[0], letter], problem).usage();
                let known =
                    if letter.is_ascii_alphabetic() { letters.split_once(char::from(letter)) } else { None };
                let value = match known.ok_or_else(|| error("invalid option"))?.1.starts_with(':') {
                    false => None,
                    true if group.is_empty() => Some(
                        words.split_off_first().ok_or_else(|| error("option requires an argument"))?.clone(),
                    ),
                    true => Some(std::mem::take(&mut group).to_vec()),
                };
                let list = if word[0] == b'-' { &mut flags.on } else { &mut flags.off };
                list.push((letter, value));
            }
        }
        Ok((flags, words))
    }

    pub(crate) fn has(&self, letter: u8) -> bool {
        self.on.iter().any(|(given, _)| *given == letter)
    }

    pub(super) fn clears(&self, letter: u8) -> bool {
        self.off.iter().any(|(given, _)| *given == letter)
    }

    /// Returns whichever of `letters` was given last, for options that override each other.
    pub(super) fn last_of(&self, letters: &[u8]) -> Option<u8> {
        self.on.iter().map(|(letter, _)| *letter).rfind(|letter| letters.contains(letter))
    }

    pub(crate) fn values(&self, letter: u8) -> impl Iterator<Item = &[u8]> {
        self.on.iter().filter(move |(given, _)| *given == letter).filter_map(|(_, value)| value.as_deref())
    }

    pub(crate) fn value(&self, letter: u8) -> Option<&[u8]> {
        self.values(letter).last()
    }

    pub(super) fn number<T: FromStr>(&self, letter: u8) -> Result<Option<T>> {
        self.value(letter)
            .map(|value| number(value).ok_or_else(|| Error::about(value, "invalid number")))
            .transpose()
    }
}

/// Returns a builtin's operands, skipping a leading `--`. This is for builtins without options, where an operand may
/// start with a dash.
pub(super) fn operands(words: &[Bytes]) -> &[Bytes] {
    if words.first().is_some_and(|word| word == b"--") { &words[1..] } else { words }
}

/// Parses the optional numeric operand of a builtin such as `shift`.
pub(super) fn optional_number(words: &[Bytes]) -> Result<Option<i64>> {
    match operands(words) {
        [] => Ok(None),
        [word, ..] if number::<i64>(word).is_none() => {
            Err(Error::about(word, "numeric argument required").usage())
        }
        [word] => Ok(number(word)),
        _ => Err(Error::new("too many arguments")),
    }
}
