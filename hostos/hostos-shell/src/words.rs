//! Changes to single words, for [`tree`].

use brush_parser::word::{self, WordPiece};

use crate::errors::Shell;
use crate::{background, brackets, glob_words, tree};

/// More numbers than this are left to the crate.
const LONGEST_RANGE: u64 = 100_000;

/// A word as the crate must see it. `is_argument`: it is split into fields.
pub(crate) fn adapted(shell: &Shell, word: &str, separators: &str, is_argument: bool) -> String {
    let mut word = brackets::adapted(shell, word, is_argument).unwrap_or_else(|| word.to_owned());
    let parse = |word: &str| word::parse(word, &shell.parser_options()).unwrap_or_default();
    if word.contains("$(") || word.contains('`') {
        let edits =
            glob_words::in_substitutions(&parse(&word), &|inner| substitution(shell, inner, separators));
        word = glob_words::apply(&word, edits).unwrap_or(word);
    }
    if is_argument && (word.contains("{0") || word.contains(|c| separators.contains(c))) {
        let pieces = parse(&word);
        let literals = pieces.iter().filter_map(|piece| match &piece.piece {
            WordPiece::Text(text) => Some((piece.start_index..piece.end_index, text)),
            _ => None,
        });
        let is_pattern = literals.clone().any(|(_, text)| text.contains(['{', '[', '*', '?', '(']));
        let change =
            |text: &str| if is_pattern { with_padded_ranges(text) } else { escaped(text, separators) };
        let edits = literals.map(|(range, text)| (range, change(text))).collect();
        word = glob_words::apply(&word, edits).unwrap_or(word);
    }
    with_last_process(&word)
}

/// The crate parses a command substitution when it runs it, so one that needs changes goes through our commands.
fn substitution(shell: &Shell, inner: &str, separators: &str) -> Option<String> {
    if let Some(path) = inner.trim().strip_prefix('<').and_then(|path| descriptor_path(path.trim())) {
        return Some(format!("< {path}"));
    }
    let is_changed = inner.trim_start().starts_with(background::SUBSHELL);
    let command = match (is_changed, tree::changes_the_process(inner)) {
        (true, _) => return None,
        (false, true) => background::SUBSHELL,
        (false, false)
            if inner.contains(|c| separators.contains(c)) && !inner.trim_start().starts_with('<') =>
        {
            "eval"
        }
        (false, false) => tree::adapted(shell, inner).map(|_| "eval")?,
    };
    let call = format!("{command} {}", quoted(inner));
    let pieces = word::parse(&format!("$({call})"), &shell.parser_options()).ok()?;
    let is_whole =
        matches!(pieces.as_slice(), [only] if matches!(only.piece, WordPiece::CommandSubstitution(_)));
    is_whole.then_some(call)
}

/// The punctuation that `IFS` has, or that `text` may give it. The crate splits literal text there too.
pub(crate) fn separators(shell: &Shell, text: &str) -> String {
    let assigned = text.split("IFS=").skip(1).filter_map(|rest| rest.split([' ', ';', '\n']).next());
    let all = shell.env_str("IFS").unwrap_or_default().into_owned() + &assigned.collect::<String>();
    all.chars().filter(|c| ",:/.=-_@%+".contains(*c)).collect()
}

fn escaped(text: &str, separators: &str) -> String {
    text.chars().flat_map(|c| separators.contains(c).then_some('\\').into_iter().chain([c])).collect()
}

/// `{08..10}` as `{08,09,10}`: the crate drops the zeros.
fn with_padded_ranges(text: &str) -> String {
    let spelled_out = |part: &str| {
        let (range, rest) = part.split_once('}')?;
        let (first, last) =
            range.split_once("..").filter(|(first, _)| first.len() > 1 && first.starts_with('0'))?;
        let (from, to, width) =
            (first.parse::<u64>().ok()?, last.parse::<u64>().ok()?, first.len().max(last.len()));
        let numbers = (from < to && to - from < LONGEST_RANGE).then_some(from..=to)?;
        Some(format!("{}}}{rest}", numbers.map(|it| format!("{it:0width$}")).collect::<Vec<_>>().join(",")))
    };
    let parts = text.split('{').enumerate();
    let parts =
        parts.map(|(index, part)| spelled_out(part).filter(|_| index > 0).unwrap_or_else(|| part.to_owned()));
    parts.collect::<Vec<_>>().join("{")
}

/// The name under which the crate finds a standard descriptor of the command, and not that of the process.
pub(crate) fn descriptor_path(path: &str) -> Option<&'static str> {
    match path {
        "/dev/stdin" => Some("/dev/fd/0"),
        "/dev/stdout" => Some("/dev/fd/1"),
        "/dev/stderr" => Some("/dev/fd/2"),
        _ => None,
    }
}

pub(crate) fn is_quoted(piece: &WordPiece) -> bool {
    matches!(
        piece,
        WordPiece::SingleQuotedText(_)
            | WordPiece::AnsiCQuotedText(_)
            | WordPiece::DoubleQuotedSequence(_)
            | WordPiece::GettextDoubleQuotedSequence(_)
            | WordPiece::EscapeSequence(_)
    )
}

/// One word that stands for `text`.
pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// `$!` outside of single quotes becomes the variable that [`background::START`] sets.
pub(crate) fn with_last_process(word: &str) -> String {
    replaced(word, &["$!", "${!}"], &format!("${{{}-}}", background::PROCESS))
}

/// A word with `value` for each of `names` that the shell would expand.
pub(crate) fn replaced(word: &str, names: &[&str], value: &str) -> String {
    if !names.iter().any(|name| word.contains(name)) {
        return word.to_owned();
    }
    let mut out = String::with_capacity(word.len());
    let (mut single, mut double) = (false, false);
    let mut rest = word;
    while let Some(c) = rest.chars().next() {
        if let Some(name) = names.iter().find(|name| !single && rest.starts_with(**name)) {
            out.push_str(value);
            rest = &rest[name.len()..];
            continue;
        }
        let mut taken = c.len_utf8();
        match c {
            '\\' if !single => taken += rest[1..].chars().next().map_or(0, char::len_utf8),
            '\'' if !double => single = !single,
            '"' if !single => double = !double,
            _ => {}
        }
        out.push_str(&rest[..taken]);
        rest = &rest[taken..];
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parameter_itself_is_replaced() {
        let variable = format!("${{{}-}}", background::PROCESS);
        assert_eq!(with_last_process("$!"), variable);
        assert_eq!(with_last_process("\"pid $! it's\""), format!("\"pid {variable} it's\""));
        assert_eq!(with_last_process("${!}"), variable);
        for same in ["'$!'", "\\$!", "${!name}", "a!b", "$x!", "\"\\$!\""] {
            assert_eq!(with_last_process(same), same);
        }
    }
}
