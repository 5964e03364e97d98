//! Expands `${name:offset:length}` for a string, an array or the positional parameters.

use super::parameter::{Operand, is_variable, require};
use crate::ast::Word;
use crate::place::{Place, Selector};
use crate::value::Value;
use crate::{Bytes, Encoding, Error, Host, Result};

pub(super) fn apply(
    host: &mut dyn Host,
    place: &Place<'_>,
    offset: &Word,
    length: Option<&Word>,
) -> Result<Operand> {
    let is_list = matches!(place.selector, Selector::All { .. });
    let operand = if is_list { Operand::Many(Vec::new()) } else { require(host, place)? };
    if matches!(operand, Operand::Unset) {
        return Ok(operand);
    }
    let offset = super::number(host, offset)?;
    let length = length.map_or(Ok(i64::MAX), |word| super::number(host, word))?;
    let encoding = host.state().encoding();
    if let Operand::One(text) = operand {
        return substring(&text, offset, length, encoding).map(Operand::One);
    }
    let take = |items: &mut dyn Iterator<Item = &Bytes>| match usize::try_from(length) {
        Ok(length) => Ok(Operand::Many(items.take(length).cloned().collect())),
        Err(_) => Err(negative(length)),
    };
    if !is_variable(&place.name) {
        let state = host.state();
        let Some(start) = start(offset, state.arguments.len() as i64 + 1) else { return Ok(operand) };
        return take(&mut std::iter::once(&state.name).chain(&state.arguments).skip(start as usize));
    }
    let Some(variable) = place.variable(host) else { return Ok(operand) };
    match (&variable.value, start(offset, variable.value.end())) {
        (Value::Text(text), _) => substring(text, offset, length, encoding).map(Operand::One),
        (_, None) => Ok(operand),
        (Value::Indexed(items), Some(start)) => take(&mut items.range(start..).map(|(_, item)| item)),
        // Bash counts the elements of an associative array from 1.
        (table, Some(start)) => {
            take(&mut table.entries().skip((start - i64::from(offset > 0)) as usize).map(|(_, item)| item))
        }
    }
}

fn start(offset: i64, end: i64) -> Option<i64> {
    Some(if offset < 0 { offset + end } else { offset }).filter(|start| (0..=end).contains(start))
}

fn substring(text: &[u8], offset: i64, length: i64, encoding: Encoding) -> Result<Bytes> {
    let count = encoding.count(text) as i64;
    let Some(start) = start(offset, count) else { return Ok(Bytes::new()) };
    let end = if length < 0 { count + length } else { start.saturating_add(length).min(count) };
    if end < start {
        return Err(negative(length));
    }
    if count as usize == text.len() {
        return Ok(text[start as usize..end as usize].to_vec());
    }
    Ok(encoding.chars(text).take(end as usize).skip(start as usize).flatten().copied().collect())
}

fn negative(length: i64) -> Error {
    Error::new(format!("{length}: substring expression < 0")).arithmetic()
}
