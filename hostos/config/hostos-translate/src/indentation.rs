//! Repairs the indentation of YAML. Butane and cloud-init accept the lines of a `[…]`, `{…}` or quoted string at any
//! indentation, and configs rely on that. Our parser follows the YAML specification and rejects such lines. This module
//! indents them, which changes neither their meaning nor the line numbers.

use yaml_tree::{Error, Problem};

/// Indents the lines that `error` refers to. Returns `None` if the error is not about indentation.
pub(crate) fn repair(text: &str, error: &Error) -> Option<String> {
    let line = error.at.line.checked_sub(1)?;
    let column = error.at.column;
    let start: usize = text.split_inclusive('\n').take(line).map(str::len).sum();
    let (before, rest) = text.split_at(start);
    // The YAML parser's errors have no kind, so only their text identifies them.
    let Problem::Syntax(parser_text) = &error.problem else { return None };
    match parser_text.strip_prefix("invalid indentation")? {
        "" | " in flow construct" => Some(format!("{before}        {rest}")),
        " in quoted scalar" => {
            let (quote, _) = rest.char_indices().nth(column.checked_sub(1)?)?;
            let (string, after) = rest.split_at(quote + quoted_length(&rest[quote..])?);
            Some(format!(
                "{before}{}{after}",
                string.replace('\n', &format!("\n{}", " ".repeat(column.min(128))))
            ))
        }
        _ => None,
    }
}

/// The length of the quoted string that `text` begins with.
fn quoted_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let quote = *bytes.first()?;
    let mut at = 1;
    loop {
        match (quote, *bytes.get(at)?, bytes.get(at + 1)) {
            (b'"', b'\\', _) | (b'\'', b'\'', Some(b'\'')) => at += 2,
            (_, byte, _) if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}
