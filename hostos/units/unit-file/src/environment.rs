//! `Environment=` values and the files of `EnvironmentFile=`.

use crate::command::expand_braced;
use crate::words::split_words;

/// Returns whether `name` is a valid variable name.
#[must_use]
pub fn valid_variable_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Parses one `Environment=` value, skipping words that are not assignments.
#[must_use]
pub fn parse_environment(value: &str) -> Vec<(String, String)> {
    split_words(value).unwrap_or_default().iter().filter_map(|word| assignment(word)).collect()
}

fn assignment(word: &str) -> Option<(String, String)> {
    let (name, value) = word.split_once('=')?;
    valid_variable_name(name).then(|| (name.to_owned(), value.to_owned()))
}

/// Expands `${NAME}` and `$$` in `text`, without splitting the result into words.
#[must_use]
pub fn expand_value(text: &str, lookup: &dyn Fn(&str) -> Option<String>) -> String {
    expand_braced(text, lookup)
}

/// Returns the assignments of an environment file in order, skipping all other lines. If a name occurs twice, the
/// caller should use the later value.
///
/// A quote is special only at the start of a value or directly after a closing quote. Elsewhere it is an ordinary
/// character, so JSON and `it's` need no quoting.
#[must_use]
pub fn parse_environment_file(text: &str) -> Vec<(String, String)> {
    let mut reader = Reader::default();
    for c in text.chars() {
        reader.take(c);
    }
    reader.finish()
}

/// The parser's state before the next character.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    LineStart,
    Comment,
    CommentEscape,
    Key,
    /// After `=` or a closing quote, where a quote starts a quoted section.
    ValueStart,
    Value,
    ValueEscape,
    SingleQuoted,
    DoubleQuoted,
    DoubleQuotedEscape,
}

#[derive(Debug, Default)]
struct Reader {
    state: State,
    key: String,
    value: String,
    /// The length of the value without trailing whitespace.
    trimmed: usize,
    found: Vec<(String, String)>,
}

impl Reader {
    fn take(&mut self, c: char) {
        let is_newline = matches!(c, '\n' | '\r');
        self.state = match self.state {
            State::LineStart if matches!(c, '#' | ';') => State::Comment,
            State::LineStart if c.is_ascii_whitespace() => State::LineStart,
            State::Key if c == '=' => State::ValueStart,
            State::Key if is_newline => {
                self.key.clear();
                State::LineStart
            }
            State::LineStart | State::Key => {
                self.key.push(c);
                State::Key
            }
            State::Comment if c == '\\' => State::CommentEscape,
            State::Comment if is_newline => State::LineStart,
            // A backslash at the end of a line continues a comment too.
            State::Comment | State::CommentEscape => State::Comment,
            State::ValueStart | State::Value if is_newline => {
                self.end_assignment();
                State::LineStart
            }
            State::ValueStart if c == '\'' => State::SingleQuoted,
            State::ValueStart if c == '"' => State::DoubleQuoted,
            State::ValueStart if c.is_ascii_whitespace() => State::ValueStart,
            State::ValueStart | State::Value if c == '\\' => State::ValueEscape,
            State::ValueStart | State::Value => {
                self.value.push(c);
                if !c.is_ascii_whitespace() {
                    self.trimmed = self.value.len();
                }
                State::Value
            }
            State::ValueEscape => {
                if !is_newline {
                    self.push(c);
                }
                State::Value
            }
            State::SingleQuoted if c == '\'' => State::ValueStart,
            State::DoubleQuoted if c == '"' => State::ValueStart,
            State::DoubleQuoted if c == '\\' => State::DoubleQuotedEscape,
            State::SingleQuoted | State::DoubleQuoted => {
                self.push(c);
                self.state
            }
            State::DoubleQuotedEscape => {
                match c {
                    '"' | '\\' | '`' | '$' => self.push(c),
                    '\n' => {}
                    _ => {
                        self.push('\\');
                        self.push(c);
                    }
                }
                State::DoubleQuoted
            }
        };
    }

    /// Appends a character that is never trimmed, even if it is trailing whitespace.
    fn push(&mut self, c: char) {
        self.value.push(c);
        self.trimmed = self.value.len();
    }

    fn end_assignment(&mut self) {
        self.value.truncate(self.trimmed);
        self.trimmed = 0;
        let key = std::mem::take(&mut self.key);
        let value = std::mem::take(&mut self.value);
        if valid_variable_name(key.trim()) {
            self.found.push((key.trim().to_owned(), value));
        }
    }

    /// Returns the assignments. The end of the file closes any open quote.
    fn finish(mut self) -> Vec<(String, String)> {
        if !matches!(self.state, State::LineStart | State::Comment | State::CommentEscape | State::Key) {
            self.end_assignment();
        }
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> String {
        let pairs = parse_environment_file(text);
        pairs.iter().map(|(k, v)| format!("{k}=<{v}>")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn assignments_may_be_quoted() {
        let parsed = parse_environment(r#"A=1 "B=two words" 'C=x y' D="a b" 1X=no nothing"#);
        let expected = [("A", "1"), ("B", "two words"), ("C", "x y"), ("D", "a b")];
        assert_eq!(parsed, expected.map(|(k, v)| (k.to_owned(), v.to_owned())));
    }

    #[test]
    fn files() {
        assert_eq!(file("A=1\n# c\n;d\n B = two words  \nC=\nno\nD=x"), "A=<1> B=<two words> C=<> D=<x>");
        assert_eq!(file("A=\"x y\"\nB='x \"y'\nC=\"a\nb\"\n"), "A=<x y> B=<x \"y> C=<a\nb>");
        assert_eq!(file("A=a\\\nb\nB=\"q\\\"q \\$x \\n\"\nC=a#b"), "A=<ab> B=<q\"q $x \\n> C=<a#b>");
        assert_eq!(file("# c\\\nA=1\nB=2"), "B=<2>", "a comment goes on behind a backslash");
        let joined = file("a=a\nb=b\\\nc\nd=d\\\ne\\\nf\ng=g\\ \nh=h\ni=i\\");
        assert_eq!(joined, "a=<a> b=<bc> d=<def> g=<g > h=<h> i=<i>");
        assert_eq!(file("#A=\"-d \\\n#--b \\\nB=1"), "", "nor does a comment end in its middle");
        assert_eq!(file("export A=1\nB=3"), "B=<3>");
    }

    /// Checks that quotes within a value are ordinary characters. The differential case `environment-files` of
    /// hostos-units records what systemd does with such lines.
    #[test]
    fn quotes_inside_a_value_are_characters() {
        for (text, expected) in [
            (r#"A={"a":"b"}"#, r#"A=<{"a":"b"}>"#),
            (r#"OPTS=--label="x y" --z"#, r#"OPTS=<--label="x y" --z>"#),
            ("PASS=it's\nB=1\nC=2", "PASS=<it's> B=<1> C=<2>"),
            ("PASS=it's \nB='x'", "PASS=<it's> B=<x>"),
            (r#"A="x"'y'"z""#, "A=<xyz>"),
            (r#"A="x" y "z""#, r#"A=<xy "z">"#),
            (r#"A="x "  "#, "A=<x >"),
            (r#"A=x "y""#, r#"A=<x "y">"#),
            ("A=\"open\nB=1", "A=<open\nB=1>"),
            ("=1\nB=2", "B=<2>"),
            ("A=[\"x\", \"y\"]\nB={'k': 'v'}", "A=<[\"x\", \"y\"]> B=<{'k': 'v'}>"),
        ] {
            assert_eq!(file(text), expected, "{text}");
        }
    }
}
