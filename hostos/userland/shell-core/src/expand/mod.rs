//! Expands words to arguments: first braces, then tildes and substitutions, then field splitting, then file names.
//!
//! Substitutions fill a `Buffer`, which records for each byte whether it was quoted. The later steps read those
//! marks, so a value is never scanned for quotes or for `$`.

mod braces;
mod buffer;
mod files;
mod operators;
mod parameter;
mod parts;
mod slice;
mod split;
mod transform;

use std::borrow::Cow;

use buffer::{Buffer, Mark, Purpose};
pub use files::matching_paths;
use parts::{Expander, Tildes};
pub use split::split_line;

use crate::ast::{Document, Part, Word};
use crate::options::Flag;
use crate::pattern::{Pattern, Syntax};
use crate::{Bytes, Host, Result, assign, parse, quote};

/// The expanded words of a simple command.
#[derive(Default)]
#[non_exhaustive]
pub struct Arguments {
    /// The expanded fields, starting with the command's name.
    pub fields: Vec<Bytes>,
    /// The fields that were written as `NAME=(…)`, as opposed to strings that merely contain parentheses.
    pub arrays: Vec<Bytes>,
}

/// Expands the words of a simple command. Assignments after `declare` and its relatives are not split.
pub fn arguments(host: &mut dyn Host, words: &[Word]) -> Result<Arguments> {
    let is_declaration = words.first().is_some_and(Word::is_declaration);
    let mut arguments = Arguments { fields: Vec::with_capacity(words.len()), arrays: Vec::new() };
    for word in words {
        if !is_declaration || !word.is_assignment {
            push_fields(host, word, &mut arguments.fields)?;
        } else if let [target @ .., Part::Array(elements)] = &word.parts[..] {
            let mut field = fill(host, target, Purpose::Text, Tildes::None)?.bytes;
            let is_associative = arguments.fields.iter().any(|it| it.starts_with(b"-") && it.contains(&b'A'));
            field.extend(assign::quoted_array(host, elements, is_associative)?);
            arguments.arrays.push(field.clone());
            arguments.fields.push(field);
        } else if braces::expand(word)?.is_some() {
            push_fields(host, word, &mut arguments.fields)?;
        } else {
            arguments.fields.push(fill(host, &word.parts, Purpose::Text, Tildes::Assignment)?.bytes);
        }
    }
    Ok(arguments)
}

/// Applies all expansion steps to the words, and returns the resulting fields.
pub fn fields(host: &mut dyn Host, words: &[Word]) -> Result<Vec<Bytes>> {
    let mut fields = Vec::new();
    words.iter().try_for_each(|word| push_fields(host, word, &mut fields))?;
    Ok(fields)
}

fn push_fields(host: &mut dyn Host, word: &Word, fields: &mut Vec<Bytes>) -> Result<()> {
    if host.is_on(Flag::BraceExpand)
        && let Some(texts) = braces::expand(word)?
    {
        for text in texts {
            match crate::text::is_digits(&text) {
                true => fields.push(text),
                false => push_unbraced(host, &parse::word(&text)?, fields)?,
            }
        }
        return Ok(());
    }
    push_unbraced(host, word, fields)
}

fn push_unbraced(host: &mut dyn Host, word: &Word, fields: &mut Vec<Bytes>) -> Result<()> {
    if let Some(text) = word.literal()
        && !text.contains(&b'~')
        && !files::may_be_pattern(text.iter())
    {
        fields.push(text.to_vec());
        return Ok(());
    }
    let tildes =
        if word.is_assignment && !host.is_on(Flag::Posix) { Tildes::Assignment } else { Tildes::Start };
    let buffer = fill(host, &word.parts, Purpose::Fields, tildes)?;
    split::fields(host.state(), &buffer)
        .into_iter()
        .try_for_each(|range| files::push(host, buffer.field(range), fields))
}

fn fill(host: &mut dyn Host, parts: &[Part], purpose: Purpose, tildes: Tildes) -> Result<Buffer> {
    let mut expander = Expander::new(host, purpose, tildes);
    expander.parts(parts, Mark::Literal)?;
    Ok(expander.out)
}

/// Expands a word to one string, without splitting it or matching file names.
pub fn text(host: &mut dyn Host, word: &Word) -> Result<Bytes> {
    Ok(fill(host, &word.parts, Purpose::Text, Tildes::Start)?.bytes)
}

/// Expands the value of an assignment to one string, without field splitting or pathname expansion.
pub(crate) fn assigned(host: &mut dyn Host, word: &Word) -> Result<Bytes> {
    Ok(fill(host, &word.parts, Purpose::Text, Tildes::Value)?.bytes)
}

/// Expands a value in an associative array literal to one string. A tilde is an ordinary character there.
pub(crate) fn associated(host: &mut dyn Host, word: &Word) -> Result<Bytes> {
    Ok(fill(host, &word.parts, Purpose::Text, Tildes::None)?.bytes)
}

/// Expands and splits a text, as `compgen -W` does.
pub fn word_list(host: &mut dyn Host, text: &[u8]) -> Result<Vec<Bytes>> {
    let mut expander = Expander::new(host, Purpose::Fields, Tildes::Start);
    expander.parts(&parse::word(text)?.parts, Mark::Expanded)?;
    let buffer = expander.out;
    Ok(split::fields(host.state(), &buffer).into_iter().map(|range| buffer.field(range).text()).collect())
}

/// Expands a word to a pattern, in which quoted text is literal.
pub fn pattern(host: &mut dyn Host, word: &Word, syntax: Syntax) -> Result<Pattern> {
    Ok(Pattern::new(&pattern_text(host, word)?, syntax))
}

pub(crate) fn pattern_text(host: &mut dyn Host, word: &Word) -> Result<Bytes> {
    Ok(fill(host, &word.parts, Purpose::Pattern, Tildes::Start)?.whole().pattern())
}

pub(crate) fn regex_text(host: &mut dyn Host, word: &Word) -> Result<Bytes> {
    Ok(fill(host, &word.parts, Purpose::Pattern, Tildes::Start)?.whole().regex())
}

/// Expands the substitutions in a text whose quotes are ordinary characters.
pub fn template(host: &mut dyn Host, text: &[u8]) -> Result<Bytes> {
    let parts = parse::template(text, host.state())?;
    Ok(fill(host, &[Part::DoubleQuoted(parts)], Purpose::Text, Tildes::None)?.bytes)
}

/// Expands the text of a here-document.
pub fn document(host: &mut dyn Host, document: &Document) -> Result<Bytes> {
    let body = document.body.get().map_or(&[][..], Vec::as_slice);
    if document.is_quoted { Ok(body.to_vec()) } else { template(host, body) }
}

/// Expands an arithmetic expression. Values inside subscripts are quoted, because evaluation expands subscripts a
/// second time. As a result, any key works in `count[$key]++`, and a key is never run as a command.
pub fn expression<'a>(host: &mut dyn Host, word: &'a Word) -> Result<Cow<'a, [u8]>> {
    if let Some(text) = word.literal() {
        return Ok(text.into());
    }
    let mut text = Bytes::new();
    push_expression(host, &word.parts, &mut 0, &mut text)?;
    Ok(text.into())
}

fn push_expression(
    host: &mut dyn Host,
    parts: &[Part],
    open_brackets: &mut isize,
    out: &mut Bytes,
) -> Result<()> {
    for part in parts {
        match part {
            Part::Literal(text) => {
                *open_brackets += text
                    .iter()
                    .map(|&byte| isize::from(byte == b'[') - isize::from(byte == b']'))
                    .sum::<isize>();
                out.extend(text);
            }
            Part::Quoted(text) => out.extend(text),
            Part::DoubleQuoted(parts) if *open_brackets == 0 => {
                push_expression(host, parts, open_brackets, out)?
            }
            _ => {
                let text = fill(host, std::slice::from_ref(part), Purpose::Text, Tildes::None)?.bytes;
                out.extend(if *open_brackets > 0 { quote::escape(&text, b"[]$`\\'\"~@*<>") } else { text });
            }
        }
    }
    Ok(())
}

pub(crate) fn number(host: &mut dyn Host, word: &Word) -> Result<i64> {
    let text = expression(host, word)?;
    crate::arithmetic::evaluate(host, &text)
}
