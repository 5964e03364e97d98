//! Brackets in the patterns of `case`, `[[ == ]]`, `${name#…}` and file names.
//!
//! The crate ends them at a `]` in first place, which is a member. It gets a backslash, which changes nothing for bash.

use std::ops::Range;

use brush_parser::word::{self, ParameterExpr, WordPiece, WordPieceWithSource};

use crate::errors::Shell;
use crate::glob_words;

type Edit = (Range<usize>, String);

/// Stands for each byte of a quoted part or an expansion.
const OTHER: u8 = b'_';

/// Spares most texts the parse.
pub(crate) fn may_need_changes(text: &str) -> bool {
    ["[]", "[!]", "[^]"].iter().any(|start| text.contains(start))
}

/// A word with these changes. `is_pattern`: the word itself is one, and not only what is in its `${…}`.
pub(crate) fn adapted(shell: &Shell, word: &str, is_pattern: bool) -> Option<String> {
    let pieces = may_need_changes(word).then(|| word::parse(word, &shell.parser_options()).ok())??;
    let mut edits = in_expansions(shell, word, &pieces);
    if is_pattern {
        edits.extend(in_pattern(word, &pieces));
    }
    glob_words::apply(word, edits)
}

/// The same for the text of a here-document.
pub(crate) fn adapted_document(shell: &Shell, text: &str) -> Option<String> {
    let pieces =
        may_need_changes(text).then(|| word::parse_heredoc(text, &shell.parser_options()).ok())??;
    glob_words::apply(text, in_expansions(shell, text, &pieces))
}

fn in_expansions(shell: &Shell, word: &str, pieces: &[WordPieceWithSource]) -> Vec<Edit> {
    let mut edits = Vec::new();
    for piece in pieces {
        match &piece.piece {
            WordPiece::DoubleQuotedSequence(inner) => edits.extend(in_expansions(shell, word, inner)),
            WordPiece::ParameterExpansion(expansion) => {
                let source = word.get(piece.start_index..piece.end_index).unwrap_or_default();
                let (pattern, other) = operands(expansion);
                edits.extend([(pattern, true), (other, false)].into_iter().filter_map(
                    |(part, is_pattern)| {
                        let part = part?;
                        let start = piece.start_index + source.find(part)?;
                        Some((start..start + part.len(), adapted(shell, part, is_pattern)?))
                    },
                ));
            }
            _ => {}
        }
    }
    edits
}

/// The pattern in a `${…}`, and the word in it that is not a pattern.
fn operands(expansion: &ParameterExpr) -> (Option<&str>, Option<&str>) {
    match expansion {
        ParameterExpr::UseDefaultValues { default_value: word, .. }
        | ParameterExpr::AssignDefaultValues { default_value: word, .. }
        | ParameterExpr::IndicateErrorIfNullOrUnset { error_message: word, .. }
        | ParameterExpr::UseAlternativeValue { alternative_value: word, .. } => (None, word.as_deref()),
        ParameterExpr::RemoveSmallestSuffixPattern { pattern, .. }
        | ParameterExpr::RemoveLargestSuffixPattern { pattern, .. }
        | ParameterExpr::RemoveSmallestPrefixPattern { pattern, .. }
        | ParameterExpr::RemoveLargestPrefixPattern { pattern, .. }
        | ParameterExpr::UppercaseFirstChar { pattern, .. }
        | ParameterExpr::UppercasePattern { pattern, .. }
        | ParameterExpr::LowercaseFirstChar { pattern, .. }
        | ParameterExpr::LowercasePattern { pattern, .. } => (pattern.as_deref(), None),
        ParameterExpr::ReplaceSubstring { pattern, replacement, .. } => {
            (Some(pattern.as_str()), replacement.as_deref())
        }
        ParameterExpr::Parameter { .. }
        | ParameterExpr::ParameterLength { .. }
        | ParameterExpr::Substring { .. }
        | ParameterExpr::Transform { .. }
        | ParameterExpr::VariableNames { .. }
        | ParameterExpr::MemberKeys { .. } => (None, None),
    }
}

fn in_pattern(word: &str, pieces: &[WordPieceWithSource]) -> Vec<Edit> {
    let mut shape = vec![OTHER; word.len()];
    for piece in pieces {
        let range = piece.start_index..piece.end_index;
        if let (WordPiece::Text(_), Some(text)) = (&piece.piece, word.as_bytes().get(range.clone())) {
            shape[range].copy_from_slice(text);
        }
    }
    shape.iter_mut().filter(|byte| **byte == b'!').for_each(|byte| *byte = b'^');
    let (mut edits, mut at) = (Vec::new(), 0);
    while let Some(offset) = shape[at..].iter().position(|byte| *byte == b'[') {
        at += offset + 1;
        let Some(length) = posix_regex::brackets_length(&shape[at..]) else { continue };
        let first = at + usize::from(shape[at] == b'^');
        if shape[first] == b']' {
            edits.push((first..first, "\\".to_owned()));
        }
        at += length;
    }
    edits
}
