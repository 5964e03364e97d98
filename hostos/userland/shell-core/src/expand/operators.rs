//! The operators of `${…}` that take a pattern: trimming, replacing and changing case.

use super::buffer::Purpose;
use super::parameter::Operand;
use super::parts::Tildes;
use crate::ast::{Occurrence, Operator, Word};
use crate::options::Flag;
use crate::pattern::{Pattern, Syntax};
use crate::{Bytes, Encoding, Host, Result};

/// Applies a pattern operator. Any other operator leaves the value unchanged.
pub(super) fn apply(host: &mut dyn Host, operand: Operand, operator: &Operator) -> Result<Operand> {
    let exact = |host: &dyn Host| Syntax { ignores_case: false, ..Syntax::of(host.state()) };
    Ok(match operator {
        _ if matches!(operand, Operand::Unset) => operand,
        Operator::Trim { is_suffix, is_longest, pattern } => {
            let syntax = exact(host);
            let pattern = super::pattern(host, pattern, syntax)?;
            operand.map(|text| match is_suffix {
                true => text[..pattern.suffix(text, *is_longest).unwrap_or(text.len())].to_vec(),
                false => text[pattern.prefix(text, *is_longest).unwrap_or(0)..].to_vec(),
            })
        }
        Operator::Replace { occurrence, pattern, replacement } => {
            let syntax = Syntax::of(host.state());
            let source = super::pattern_text(host, pattern)?;
            // The anchor may come from a variable.
            let (occurrence, source) = match (*occurrence, &source[..]) {
                (Occurrence::First, [b'#', rest @ ..]) => (Occurrence::Prefix, rest),
                (Occurrence::First, [b'%', rest @ ..]) => (Occurrence::Suffix, rest),
                written => written,
            };
            let pattern = Pattern::new(source, syntax);
            let pieces = replacement_pieces(host, replacement)?;
            operand.map(|text| replace(text, &pattern, occurrence, &pieces, syntax.encoding))
        }
        Operator::Case { sign, is_all, pattern } => {
            let syntax = exact(host);
            let pattern = super::pattern(host, pattern, syntax)?;
            let is_selected = |index, character: &[u8]| {
                (*is_all || index == 0) && (pattern.is_empty() || pattern.matches(character))
            };
            operand.map(|text| change_case(text, *sign, syntax.encoding, is_selected))
        }
        _ => operand,
    })
}

/// Returns the replacement, split at each unquoted `&`, which stands for the match.
fn replacement_pieces(host: &mut dyn Host, word: &Word) -> Result<Vec<Bytes>> {
    let buffer = super::fill(host, &word.parts, Purpose::Pattern, Tildes::Start)?;
    if !host.is_on(Flag::PatsubReplacement) {
        return Ok(vec![buffer.bytes]);
    }
    let mut pieces = Vec::new();
    let mut piece = Bytes::new();
    let mut bytes = buffer.whole().iter().peekable();
    while let Some(current) = bytes.next() {
        match current {
            (b'&', false) => pieces.push(std::mem::take(&mut piece)),
            (b'\\', false) => {
                piece.push(*bytes.next_if(|next| matches!(next, (b'&' | b'\\', false))).unwrap_or(current).0)
            }
            (byte, _) => piece.push(*byte),
        }
    }
    pieces.push(piece);
    Ok(pieces)
}

fn replace(
    mut text: &[u8],
    pattern: &Pattern,
    occurrence: Occurrence,
    pieces: &[Bytes],
    encoding: Encoding,
) -> Bytes {
    let find = |text: &[u8]| match occurrence {
        Occurrence::Prefix => pattern.prefix(text, true).map(|end| 0..end),
        Occurrence::Suffix => pattern.suffix(text, true).map(|start| start..text.len()),
        Occurrence::First | Occurrence::All if pattern.is_empty() => None,
        Occurrence::First | Occurrence::All => pattern.find(text),
    };
    let mut out = Bytes::new();
    while let Some(found) = find(text) {
        out.extend(&text[..found.start]);
        out.extend(pieces.join(&text[found.clone()]));
        text = &text[found.end..];
        if found.is_empty()
            && let Some(character) = encoding.chars(text).next()
        {
            out.extend(character);
            text = &text[character.len()..];
        }
        if occurrence != Occurrence::All || text.is_empty() {
            break;
        }
    }
    out.extend(text);
    out
}

pub(super) fn change_case(
    text: &[u8],
    sign: u8,
    encoding: Encoding,
    is_selected: impl Fn(usize, &[u8]) -> bool,
) -> Bytes {
    let change = |(index, character): (usize, &[u8])| match sign {
        _ if !is_selected(index, character) => character.to_vec(),
        b',' => encoding.to_lower(character),
        b'~' if encoding.to_upper(character) == character => encoding.to_lower(character),
        _ => encoding.to_upper(character),
    };
    encoding.chars(text).enumerate().flat_map(change).collect()
}
