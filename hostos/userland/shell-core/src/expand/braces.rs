//! Brace expansion: `{a,b}` and `{1..9}`. It works on a word's source text, so `$a{1,2}` reads the variables `a1` and
//! `a2`.

use std::ops::Range;

use crate::ast::Word;
use crate::{Bytes, Error, Result};

/// The maximum number of words that one word may expand to.
const MAX_WORDS: usize = 20_000_000;
const MAX_DEPTH: usize = 200;

/// Expands the braces in a word. Returns `None` if there is nothing to expand.
pub(super) fn expand(word: &Word) -> Result<Option<Vec<Bytes>>> {
    if word.braces.len() < 2 {
        return Ok(None);
    }
    let texts = expand_range(word, 0..word.text.len(), 0)?;
    Ok(Some(texts).filter(|texts| texts[0] != word.text))
}

fn expand_range(word: &Word, mut range: Range<usize>, depth: usize) -> Result<Vec<Bytes>> {
    if depth > MAX_DEPTH {
        return Err(Error::new(format!("braces are nested more than {MAX_DEPTH} levels deep")));
    }
    let mut texts = vec![Bytes::new()];
    for (index, &open) in word.braces.iter().enumerate() {
        if !range.contains(&open) || word.text[open] != b'{' {
            continue;
        }
        let Some(items) = items(word, index) else { continue };
        let mut middles = Vec::new();
        for item in items.iter().cloned() {
            middles.extend(if items.len() == 1 {
                sequence(&word.text[item])?
            } else {
                expand_range(word, item, depth + 1)?
            });
            check_count(texts.len() * middles.len())?;
        }
        if !middles.is_empty() {
            let before = &word.text[range.start..open];
            texts = texts
                .iter()
                .flat_map(|text| middles.iter().map(move |middle| [text, before, middle].concat()))
                .collect();
            range.start = items[items.len() - 1].end + 1;
        }
    }
    texts.iter_mut().for_each(|text| text.extend(&word.text[range.clone()]));
    Ok(texts)
}

/// Splits the text between a pair of braces at its commas, and returns each item's range. The opening brace is at
/// `word.braces[index]`. Returns `None` if there is no closing brace.
fn items(word: &Word, index: usize) -> Option<Vec<Range<usize>>> {
    let mut items = Vec::new();
    let mut start = word.braces[index] + 1;
    let mut depth = 0;
    for &at in &word.braces[index + 1..] {
        match (word.text[at], depth) {
            (b'{', _) => depth += 1,
            (b'}', 1..) => depth -= 1,
            (sign, 0) => {
                items.push(start..at);
                start = at + 1;
                if sign == b'}' {
                    return Some(items);
                }
            }
            _ => {}
        }
    }
    None
}

/// Expands `FIRST..LAST..STEP`. Returns an empty list for any other text.
fn sequence(text: &[u8]) -> Result<Vec<Bytes>> {
    let (first, last, step) = match str::from_utf8(text).unwrap_or_default().split("..").collect::<Vec<_>>()[..]
    {
        [first, last] => (first, last, 1),
        [first, last, step] if let Ok(step) = step.parse::<i64>() => {
            (first, last, step.unsigned_abs().max(1))
        }
        _ => return Ok(Vec::new()),
    };
    if let (Ok(from), Ok(to)) = (first.parse(), last.parse()) {
        let is_padded = |end: &str| matches!(end.trim_start_matches('-').as_bytes(), [b'0', _, ..]);
        let width = if is_padded(first) || is_padded(last) {
            first.len().max(last.len()).min(u16::MAX.into())
        } else {
            0
        };
        return Ok(steps(from, to, step)?.map(|number| format!("{number:0width$}").into()).collect());
    }
    match (first.as_bytes(), last.as_bytes()) {
        (&[from], &[to]) if from.is_ascii_alphabetic() && to.is_ascii_alphabetic() => {
            Ok(steps(from.into(), to.into(), step)?
                .map(|code| crate::quote::escape(&[code as u8], b"\\`"))
                .collect())
        }
        _ => Ok(Vec::new()),
    }
}

fn steps(from: i64, to: i64, step: u64) -> Result<impl Iterator<Item = i64>> {
    let count = from.abs_diff(to) / step;
    check_count(count as usize)?;
    let advance = if from <= to { i64::wrapping_add_unsigned } else { i64::wrapping_sub_unsigned };
    Ok((0..=count).map(move |index| advance(from, index * step)))
}

fn check_count(count: usize) -> Result<()> {
    if count > MAX_WORDS {
        return Err(Error::new(format!("braces expand to more than {MAX_WORDS} words; use `for ((…))`")));
    }
    Ok(())
}
