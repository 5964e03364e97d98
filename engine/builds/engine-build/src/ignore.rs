//! `.dockerignore`: the paths to exclude from a context. Later lines win, `!` includes a path again, and `**` crosses
//! directories.

use std::path::Path;

use regex::Regex;

/// The patterns of a `.dockerignore`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ignore {
    patterns: Vec<Pattern>,
}

#[derive(Debug, Clone)]
struct Pattern {
    /// The normalised pattern, without a leading `!`.
    text: String,
    path: Regex,
    taken_back: bool,
}

/// Compares patterns without their regular expressions, which are derived from the text.
impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text && self.taken_back == other.taken_back
    }
}

impl Eq for Pattern {}

impl Ignore {
    /// Decodes and parses the bytes of an ignore file, which need not be in UTF-8.
    pub fn read(bytes: &[u8]) -> Result<Self, String> {
        Self::parse(
            &crate::text::decode(bytes)
                .map_err(|reason| format!("could not read .dockerignore: {reason}"))?,
        )
    }

    /// Parses the text of an ignore file. The error names the malformed pattern.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut patterns = Vec::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let line = line.trim();
            let (taken_back, line) = match line.strip_prefix('!') {
                Some(rest) => (true, rest.trim()),
                None => (false, line),
            };
            if line.is_empty() {
                if taken_back {
                    return Err("illegal exclusion pattern: \"!\"".into());
                }
                continue;
            }
            let text = engine_image::dirfd::clean(Path::new(line)).to_string_lossy().into_owned();
            let path = expression(&text).and_then(|expression| Regex::new(&expression).ok());
            let path = path.ok_or("syntax error in pattern")?;
            patterns.push(Pattern { text, path, taken_back });
        }
        Ok(Self { patterns })
    }

    /// Returns the patterns in the form that BuildKit's clients expect.
    pub(crate) fn lines(&self) -> Vec<String> {
        let patterns = self.patterns.iter().filter(|pattern| !pattern.text.is_empty());
        patterns
            .map(|pattern| format!("{}{}", if pattern.taken_back { "!" } else { "" }, pattern.text))
            .collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Whether something below an excluded directory may be included again.
    pub(crate) fn has_exceptions(&self) -> bool {
        self.patterns.iter().any(|pattern| pattern.taken_back)
    }

    /// Whether a relative, slash-separated path or one of its parent directories is excluded.
    pub fn excludes(&self, path: &str) -> bool {
        let path = path.trim_matches('/');
        let directories = || path.match_indices('/').map(|(at, _)| &path[..at]).chain([path]);
        let mut excluded = false;
        for pattern in &self.patterns {
            if pattern.taken_back == excluded
                && directories().any(|directory| pattern.path.is_match(directory))
            {
                excluded = !pattern.taken_back;
            }
        }
        excluded
    }
}

/// Translates a pattern into a regular expression. Returns `None` if the pattern is malformed.
fn expression(pattern: &str) -> Option<String> {
    let mut expression = String::from("(?s)^");
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '*' if chars.next_if_eq(&'*').is_some() => {
                chars.next_if_eq(&'/');
                // A trailing `**` matches any non-empty path. Elsewhere, `**` matches any number of directories.
                expression.push_str(if chars.peek().is_none() { ".+" } else { "(.*/)?" });
            }
            '*' => expression.push_str("[^/]*"),
            '?' => expression.push_str("[^/]"),
            '\\' => expression.push_str(&regex::escape(&chars.next()?.to_string())),
            '[' => expression.push_str(&class(&mut chars)?),
            c => expression.push_str(&regex::escape(&c.to_string())),
        }
    }
    expression.push('$');
    Some(expression)
}

/// Translates a character class such as `[a-z]` or `[^a-z]`. `chars` starts after the opening bracket.
fn class(chars: &mut impl Iterator<Item = char>) -> Option<String> {
    let mut class = String::from("[");
    let mut first = true;
    loop {
        match chars.next()? {
            ']' if class.trim_start_matches(['[', '^']).is_empty() => return None,
            ']' => return Some(class + "]"),
            '^' if first => class.push('^'),
            '-' => class.push('-'),
            '\\' => class.push_str(&regex::escape(&chars.next()?.to_string())),
            c => class.push_str(&regex::escape(&c.to_string())),
        }
        first = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_with_the_same_patterns_are_equal() {
        let parse = |text: &str| Ignore::parse(text).expect("the patterns are valid");
        assert_eq!(parse("# A comment.\n*.log\n!a\n"), parse("*.log\n! a"));
        assert_ne!(parse("a"), parse("!a"));
        assert_ne!(parse("a"), parse("b"));
    }

    #[test]
    fn patterns() {
        let ignore =
            Ignore::parse("# c\n*.log\n/tmp\n**/node\n!keep.log\ndocs/**\n!docs/a/b\n").expect("fine");
        let cases = [
            ("x.log", true),
            ("d/x.log", false),
            ("keep.log", false),
            ("tmp/a/b", true),
            ("a/tmp", false),
            ("a/b/node", true),
            ("node/x", true),
            ("docs/x", true),
            ("docs", false),
            ("docs/a/b", false),
            ("docs/a/b/c", false),
        ];
        for (path, expected) in cases {
            assert_eq!(ignore.excludes(path), expected, "{path}");
        }
        for malformed in ["[a", "[]", "a\\", "!"] {
            assert!(Ignore::parse(malformed).is_err(), "{malformed}");
        }
    }

    #[test]
    fn unusual_patterns() {
        for (pattern, path, expected) in [
            ("a/../b", "b", true),
            ("./b/", "b/c", true),
            ("a**z", "az", true),
            ("a**/z", "ab/c/z", true),
            ("[a-c]x", "bx", true),
            ("[^a-c]x", "bx", false),
            ("a+(b)", "a+(b)", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("**", "a/b", true),
        ] {
            assert_eq!(Ignore::parse(pattern).expect("fine").excludes(path), expected, "{pattern} {path}");
        }
        let utf16: Vec<u8> = "\u{feff}*.log\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(Ignore::read(&utf16).expect("fine").excludes("x.log"));
    }
}
