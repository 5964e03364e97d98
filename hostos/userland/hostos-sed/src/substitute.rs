//! Parses the replacement text of the `s` command, and applies it.

use posix_regex::{Captures, Encoding, Regex, SearchError};

use crate::escapes;
use crate::script::Pattern;

#[derive(Default)]
pub(crate) struct Substitution {
    pub(crate) pattern: Pattern,
    pub(crate) replacement: Vec<Piece>,
    /// The number of matches to skip before the first replacement.
    pub(crate) skipped: usize,
    pub(crate) is_global: bool,
    pub(crate) executes: bool,
    pub(crate) prints_before_executing: bool,
    pub(crate) prints: bool,
    pub(crate) file: Option<usize>,
}

type Case = fn(Encoding, &[u8]) -> Vec<u8>;

pub(crate) enum Piece {
    Text(Vec<u8>),
    Group(usize),
    /// `\U` and `\L` start a case conversion, and `\E` ends it.
    Case(Option<Case>),
    /// `\u` and `\l` convert the case of the next character.
    NextCase(Case),
}

pub(crate) fn parse_replacement(mut rest: &[u8]) -> Vec<Piece> {
    let mut pieces = Vec::new();
    while let Some(&byte) = rest.split_off_first() {
        let piece = match byte {
            b'&' => Piece::Group(0),
            b'\\' => match escapes::take(&mut rest) {
                Some(byte) => Piece::Text(vec![byte]),
                None => match rest.split_off_first().copied().unwrap_or(b'\\') {
                    digit @ b'0'..=b'9' => Piece::Group(usize::from(digit - b'0')),
                    b'U' => Piece::Case(Some(Encoding::to_upper)),
                    b'L' => Piece::Case(Some(Encoding::to_lower)),
                    b'E' => Piece::Case(None),
                    b'u' => Piece::NextCase(Encoding::to_upper),
                    b'l' => Piece::NextCase(Encoding::to_lower),
                    other => Piece::Text(vec![other]),
                },
            },
            _ => Piece::Text(vec![byte]),
        };
        match (pieces.last_mut(), piece) {
            (Some(Piece::Text(text)), Piece::Text(more)) => text.extend(more),
            (_, piece) => pieces.push(piece),
        }
    }
    pieces
}

impl Substitution {
    /// Fails if the replacement refers to a group that `regex` does not have.
    pub(crate) fn check_groups(&self, regex: &Regex) -> Result<(), String> {
        self.replacement.iter().try_for_each(|piece| match piece {
            Piece::Group(number) if *number > regex.groups() => {
                Err(format!("invalid reference \\{number} on `s' command's RHS"))
            }
            _ => Ok(()),
        })
    }

    /// Applies the substitution. Returns the new text, or `None` if nothing was replaced.
    pub(crate) fn apply(
        &self,
        regex: &Regex,
        text: &[u8],
        encoding: Encoding,
    ) -> Result<Option<Vec<u8>>, SearchError> {
        let mut out = Vec::new();
        let mut copied = None;
        for (index, captures) in regex.captures_iter(text).enumerate() {
            let captures = captures?;
            if index < self.skipped {
                continue;
            }
            out.reserve(if copied.is_none() { text.len() } else { 0 });
            out.extend_from_slice(&text[copied.unwrap_or(0)..captures.whole().start]);
            self.expand(&captures, text, encoding, &mut out);
            copied = Some(captures.whole().end);
            if !self.is_global {
                break;
            }
        }
        Ok(copied.map(|end| {
            out.extend_from_slice(&text[end..]);
            out
        }))
    }

    fn expand(&self, captures: &Captures, text: &[u8], encoding: Encoding, out: &mut Vec<u8>) {
        let mut case = None;
        let mut next_case = None::<Case>;
        for piece in &self.replacement {
            let mut part = match piece {
                Piece::Text(text) => &text[..],
                Piece::Group(number) => &text[captures.get(*number).unwrap_or(0..0)],
                Piece::Case(new) => {
                    case = *new;
                    next_case = None;
                    continue;
                }
                Piece::NextCase(new) => {
                    next_case = Some(*new);
                    continue;
                }
            };
            if let Some((_, length)) = encoding.first(part)
                && let Some(convert) = next_case.take()
            {
                out.extend(convert(encoding, &part[..length]));
                part = &part[length..];
            }
            match case {
                Some(convert) => out.extend(convert(encoding, part)),
                None => out.extend_from_slice(part),
            }
        }
    }
}
