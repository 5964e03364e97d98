//! Reports two idioms that hide plain statements: a `filter` that ignores its argument, and several `let`s written as one.
//!
//! xtask is built without optimisation, so only files with a suspicious substring are scanned, and nothing is parsed.

use super::Files;

const BLIND_FILTER: &str = ".filter(|_|";
const TUPLE_LET: &str = "let (";

pub(super) fn check(files: &Files) -> Vec<String> {
    let mut findings = Vec::new();
    for (path, text) in files {
        if !path.ends_with(".rs") || !(text.contains(TUPLE_LET) || text.contains(BLIND_FILTER)) {
            continue;
        }
        let code = code_only(text);
        let mut report = |at: usize, advice: &str| {
            let line = text[..at].matches('\n').count() + 1;
            findings.push(format!("{path}:{line}: {advice}"));
        };
        for (at, _) in code.match_indices(BLIND_FILTER) {
            report(at, "write an `if` instead of `.filter(|_| condition)`");
        }
        for (at, _) in code.match_indices(TUPLE_LET) {
            if binds_tuple_literal(&code[at..]) {
                report(at, "write one `let` for each binding instead of `let (a, b) = (x, y)`");
            }
        }
    }
    findings
}

/// Returns whether `code`, which starts with `let (`, has the form `let (a, b) = (x, y);`, with or without a type.
/// The final semicolon rules out `let … else` and every `let` in a condition.
fn binds_tuple_literal(code: &str) -> bool {
    let Some(mut rest) = skip_tuple(&code["let".len()..]) else { return false };
    if let Some(annotation) = rest.strip_prefix(':') {
        // A type that is not written as a tuple is an alias or `_`.
        rest =
            skip_tuple(annotation).unwrap_or_else(|| annotation.trim_start_matches(|c| c != '=' && c != ';'));
    }
    rest.strip_prefix('=').and_then(skip_tuple).is_some_and(|after| after.starts_with(';'))
}

/// Returns the code that follows a leading tuple, or `None` if `code` does not start with a tuple.
fn skip_tuple(code: &str) -> Option<&str> {
    let inner = code.trim_start().strip_prefix('(')?;
    let mut depth = 0;
    let mut has_comma = false;
    for (at, byte) in inner.bytes().enumerate() {
        match byte {
            b')' if depth == 0 => return has_comma.then(|| inner[at + 1..].trim_start()),
            b',' if depth == 0 => has_comma = true,
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Replaces comments, strings and character literals with spaces. All byte offsets stay the same.
fn code_only(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut code = String::with_capacity(text.len());
    let mut at = 0;
    while at < bytes.len() {
        let length = match bytes[at] {
            b'/' => comment_length(&text[at..]),
            b'"' => string_length(&text[..at], &text[at..]),
            b'\'' => character_length(&text[at..]),
            _ => None,
        };
        if let Some(length) = length {
            code.push_str(&text[code.len()..at]);
            code.push_str(&" ".repeat(length));
            at += length;
        } else {
            at += 1;
        }
    }
    code.push_str(&text[code.len()..]);
    code
}

/// Returns the length of the comment at the start of `text`, or `None` if the leading `/` is a division operator. Block
/// comments may be nested.
fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    let mut rest = text.strip_prefix("/*")?.as_bytes();
    let mut depth = 1;
    while depth > 0 {
        let (change, length) = match rest {
            [] => return None,
            [b'/', b'*', ..] => (1, 2),
            [b'*', b'/', ..] => (-1, 2),
            _ => (0, 1),
        };
        depth += change;
        rest = &rest[length..];
    }
    Some(text.len() - rest.len())
}

/// Returns the length of the string literal at the start of `text`. `before` is the code before the opening quote, and
/// shows whether the string is raw.
fn string_length(before: &str, text: &str) -> Option<usize> {
    let prefix = before.trim_end_matches('#');
    if prefix.ends_with('r') {
        let closing = format!("\"{}", &before[prefix.len()..]);
        return Some(1 + text[1..].find(&closing)? + closing.len());
    }
    let bytes = text.as_bytes();
    let mut at = 1;
    while at < bytes.len() {
        match bytes[at] {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    None
}

/// Returns the length of the character literal that starts `text`, or `None` for a lifetime or a label.
fn character_length(text: &str) -> Option<usize> {
    let mut characters = text[1..].chars();
    let first = characters.next()?;
    let second = characters.next()?;
    let rest = match (first, second) {
        ('\\', _) => characters.as_str().split_once('\'')?.1,
        (_, '\'') => characters.as_str(),
        _ => return None,
    };
    Some(text.len() - rest.len())
}

#[cfg(test)]
mod tests {
    fn findings(code: &str) -> Vec<String> {
        super::check(&[("a.rs".to_owned(), code.to_owned())].into())
    }

    #[test]
    fn both_idioms_are_reported_with_their_line() {
        for code in [
            "url.filter(|_| is_swarm)",
            "let (a, b) = (x, y);",
            "let (mut a, (b, c)) =\n    (\n f(x, \")\"), // )\n g(')'),\n);",
            "let (a, b): ([u8; 2], Box<dyn Iterator<Item = u8>>) = (x, y);",
            "let (a, b): Pair = (x, y);",
            r#"f::<'a>('"', '\'', '\\', 'é', r"\", "\\", 1 / 2); let (a, b) = ("x", 'y');"#,
        ] {
            let found = findings(&format!("/* é\n*/ {code}"));
            assert!(matches!(&found[..], [only] if only.starts_with("a.rs:2: ")), "{code}: {found:?}");
        }
    }

    #[test]
    fn other_filters_and_patterns_are_accepted() {
        for code in [
            "urls.filter(|url| url.is_empty())",
            "let (a, b) = pair(x, y);",
            "let (a, b) = (self.split)(x, y);",
            "let (a, b) = (x, y).into();",
            "let (a, b): (u8, u8); c = (x, y);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "if let (Some(a), 1) = (x, y) { f(); }",
            "while let (Some(a), 1) = (x, y) { f(); }",
            "if ready && let (Some(a), 1) = (x, y) && a { f(); }",
            "let (a, b) = (x,",
        ] {
            assert!(findings(code).is_empty(), "{code}");
        }
    }

    #[test]
    fn strings_and_comments_are_ignored() {
        for template in ["// CODE", "/* /* */\nCODE */", r#""\" CODE""#, r##"br#"" CODE"#"##] {
            let code = template.replace("CODE", "let (a, b) = (x, y); a.filter(|_| b);");
            assert!(findings(&code).is_empty(), "{code}");
        }
    }
}
