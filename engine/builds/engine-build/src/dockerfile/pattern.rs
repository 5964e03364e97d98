//! Patterns in `${name#pattern}` and similar forms. `*` and `?` are wildcards unless they are escaped.

use regex::{NoExpand, Regex};

/// A compiled pattern.
pub(super) struct Pattern {
    /// The expression that matches a whole text.
    whole: Regex,
    /// The expression that matches greedily anywhere in a text.
    part: Regex,
}

impl Pattern {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let mut expression = String::new();
        let mut chars = pattern.chars().peekable();
        while let Some(c) = chars.next() {
            match c {
                '*' => expression.push_str(".*"),
                '?' => expression.push('.'),
                // `}` and `/` delimit the parts of a substitution, so a pattern must escape them. Drop the backslash.
                '\\' if matches!(chars.peek(), Some('}' | '/')) => {}
                '\\' => match chars.next() {
                    Some(c @ ('*' | '?' | '\\')) => expression.push_str(&regex::escape(&c.to_string())),
                    other => {
                        let other = other.map(String::from).unwrap_or_default();
                        return Err(format!("invalid escape '\\{other}'"));
                    }
                },
                c => expression.push_str(&regex::escape(&c.to_string())),
            }
        }
        let compile = |expression: String| Regex::new(&expression).map_err(|error| error.to_string());
        let whole = compile(format!("(?s)^(?:{expression})$"))?;
        Ok(Self { whole, part: compile(format!("(?s){expression}"))? })
    }

    pub(super) fn without_prefix<'a>(&self, value: &'a str, longest: bool) -> &'a str {
        let mut ends = ends(value).filter(|end| self.whole.is_match(&value[..*end]));
        let end = if longest { ends.next_back() } else { ends.next() };
        &value[end.unwrap_or(0)..]
    }

    pub(super) fn without_suffix<'a>(&self, value: &'a str, longest: bool) -> &'a str {
        let mut starts = ends(value).filter(|start| self.whole.is_match(&value[*start..]));
        let start = if longest { starts.next() } else { starts.next_back() };
        &value[..start.unwrap_or(value.len())]
    }

    pub(super) fn count(&self, value: &str) -> usize {
        self.part.find_iter(value).count()
    }

    pub(super) fn replace(&self, value: &str, replacement: &str, all: bool) -> String {
        self.part.replacen(value, usize::from(!all), NoExpand(replacement)).into_owned()
    }
}

/// Returns the byte offsets at which `value` can be split.
fn ends(value: &str) -> impl DoubleEndedIterator<Item = usize> {
    value.char_indices().map(|(at, _)| at).chain([value.len()])
}
