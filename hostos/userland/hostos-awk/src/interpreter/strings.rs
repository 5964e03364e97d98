//! The built-in functions that search, cut and replace text. Positions count characters from 1.

use std::ops::Range;

use posix_regex::{Captures, Regex};

use super::variables::Place;
use super::{Interpreter, Result};
use crate::ast::{Expression, Special};
use crate::split::Splitter;
use crate::value::Value;

impl<'a> Interpreter<'a> {
    pub(super) fn index(&mut self, text: &'a Expression, part: &'a Expression) -> Result<Value> {
        let text = self.text(text)?;
        let part = self.text(part)?;
        let text = self.folded(text);
        let part = self.folded(part);
        let found = (0..=text.len()).find(|at| text[*at..].starts_with(&part));
        Ok(Value::count(found.map_or(0, |at| self.encoding.count(&text[..at]) + 1)))
    }

    /// Implements `substr`. As in gawk, a start below 1 counts as 1 and does not shorten the result.
    pub(super) fn substr(&mut self, arguments: &'a [Expression]) -> Result<Value> {
        let text = self.text(&arguments[0])?;
        let start = self.number(&arguments[1])?;
        let count = arguments.get(2).map_or(Ok(f64::INFINITY), |count| self.number(count))?;
        let length = |text: &[u8], count: usize| match &text[..count.min(text.len())] {
            ascii if ascii.is_ascii() => ascii.len(),
            _ => self.encoding.chars(text).take(count).map(<[u8]>::len).sum(),
        };
        let rest = &text[length(&text, (start as usize).saturating_sub(1))..];
        Ok(Value::text(&rest[..length(rest, count as usize)]))
    }

    /// Implements `match`.
    pub(super) fn find(&mut self, arguments: &'a [Expression]) -> Result<Value> {
        let text = self.text(&arguments[0])?;
        let regex = self.regex(&arguments[1])?;
        let encoding = self.encoding;
        let found = regex.captures_at(&text, 0)?;
        let position = |range: Range<usize>| {
            (
                Value::count(encoding.count(&text[..range.start]) + 1),
                Value::count(encoding.count(&text[range])),
            )
        };
        if let Some(array) = arguments.get(2) {
            let array = self.array_argument(array)?;
            let separator = self.special_text(Special::Subsep);
            array.fill(0, []);
            for (number, range) in (0..=regex.groups()).filter_map(|it| Some((it, found.as_ref()?.get(it)?)))
            {
                let key = number.to_string().into_bytes();
                let (start, length) = position(range.clone());
                array.set(&key[..], Value::input(&text[range]));
                array.set([&key, &separator[..], b"start"].concat(), start);
                array.set([&key, &separator[..], b"length"].concat(), length);
            }
        }
        let (start, length) = found.map_or((Value::count(0), Value::Number(-1.0)), |it| position(it.whole()));
        self.set_special(Special::Rstart, start.clone());
        self.set_special(Special::Rlength, length);
        Ok(start)
    }

    /// Implements `split` and `patsplit`.
    pub(super) fn split(&mut self, by_matches: bool, arguments: &'a [Expression]) -> Result<Value> {
        let text = self.text(&arguments[0])?;
        let splitter = match arguments.get(2) {
            Some(pattern) if by_matches => Splitter::Matches(self.regex(pattern)?),
            None if by_matches => Splitter::Matches(self.compile(&self.special_text(Special::Fpat))?),
            Some(Expression::Regex(_, source)) if source.is_empty() => Splitter::Characters,
            Some(regex @ Expression::Regex(..)) => Splitter::Separator(self.regex(regex)?),
            Some(separator) => self.text(separator).and_then(|separator| self.splitter_for(&separator))?,
            None => self.splitter_for(&self.special_text(Special::Fs))?,
        };
        let mut fields = Vec::new();
        splitter.split(&text, self.encoding, |range| fields.push(range))?;
        self.array_argument(&arguments[1])?
            .fill(1, fields.iter().map(|range| Value::input(&text[range.clone()])));
        if let Some(separators) = arguments.get(3) {
            let separators = self.array_argument(separators)?;
            separators.fill(0, []);
            for number in 0..=fields.len() {
                let start = number.checked_sub(1).map_or(0, |before| fields[before].end);
                let gap = &text[start..fields.get(number).map_or(text.len(), |after| after.start)];
                if !gap.is_empty() || by_matches && !text.is_empty() || (1..fields.len()).contains(&number) {
                    separators.set(number.to_string(), Value::input(gap));
                }
            }
        }
        Ok(Value::count(fields.len()))
    }

    /// Implements `sub` and `gsub`.
    pub(super) fn sub(&mut self, is_global: bool, arguments: &'a [Expression]) -> Result<Value> {
        let regex = self.regex(&arguments[0])?;
        let replacement = self.text(&arguments[1])?;
        let place = match arguments.get(2) {
            None => Some(Place::Field(0)),
            Some(Expression::Target(target)) => Some(self.place(target)?),
            Some(_) => None,
        };
        let text = match &place {
            Some(place) => self.load(place).map(|value| self.to_text(&value))?,
            None => self.text(&arguments[2])?,
        };
        let (new, count) = replace(&regex, &text, (!is_global).then_some(0), |found, out| {
            expand_sub(&replacement, &text[found.whole()], out);
        })?;
        if count > 0
            && let Some(place) = place
        {
            self.store(&place, Value::text(new))?;
        }
        Ok(Value::count(count))
    }

    pub(super) fn gensub(&mut self, arguments: &'a [Expression]) -> Result<Value> {
        let regex = self.regex(&arguments[0])?;
        let replacement = self.text(&arguments[1])?;
        let how = self.evaluate(&arguments[2])?;
        let text = self.text_or_record(arguments.get(3))?;
        let is_global = matches!(self.to_text(&how).first(), Some(b'g' | b'G'));
        let only = (!is_global).then(|| (how.to_number() as usize).saturating_sub(1));
        let (new, _) =
            replace(&regex, &text, only, |found, out| expand_gensub(&replacement, found, &text, out))?;
        Ok(Value::text(new))
    }
}

/// Replaces all matches, or a single match if `only` gives its index. Returns the new text and the number of
/// replacements.
fn replace(
    regex: &Regex,
    text: &[u8],
    only: Option<usize>,
    expand: impl Fn(&Captures, &mut Vec<u8>),
) -> Result<(Vec<u8>, usize)> {
    let mut out = Vec::with_capacity(text.len());
    let mut copied = 0;
    let mut count = 0;
    for (index, found) in
        regex.captures_iter(text).take(only.map_or(usize::MAX, |it| it.saturating_add(1))).enumerate()
    {
        let found = found?;
        if only.is_none_or(|only| only == index) {
            out.extend_from_slice(&text[copied..found.whole().start]);
            expand(&found, &mut out);
            copied = found.whole().end;
            count += 1;
        }
    }
    out.extend_from_slice(&text[copied..]);
    Ok((out, count))
}

/// Expands a replacement by gawk's rules: a backslash is special only before `&`, and four backslashes become two.
fn expand_sub(mut replacement: &[u8], matched: &[u8], out: &mut Vec<u8>) {
    loop {
        let (part, length): (&[u8], _) = match replacement {
            [] => return,
            [b'\\', b'\\', b'\\', b'&' | b'\\', ..] => (&replacement[2..4], 4),
            [b'\\', b'\\', b'&', ..] => (b"\\", 2),
            [b'\\', b'&', ..] => (b"&", 2),
            [b'&', ..] => (matched, 1),
            _ => (&replacement[..1], 1),
        };
        out.extend_from_slice(part);
        replacement = &replacement[length..];
    }
}

fn expand_gensub(mut replacement: &[u8], found: &Captures, text: &[u8], out: &mut Vec<u8>) {
    loop {
        let (part, length) = match replacement {
            [] => return,
            [b'\\', digit @ b'0'..=b'9', ..] => {
                (&text[found.get(usize::from(digit - b'0')).unwrap_or(0..0)], 2)
            }
            [b'\\', _, ..] => (&replacement[1..2], 2),
            [b'&', ..] => (&text[found.whole()], 1),
            _ => (&replacement[..1], 1),
        };
        out.extend_from_slice(part);
        replacement = &replacement[length..];
    }
}
