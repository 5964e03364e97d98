//! Parses the arguments of instructions: flags, JSON lists, words and name-value pairs.

/// Splits an instruction's arguments into the leading flags and the remaining text.
pub(super) fn flags(text: &str) -> (Vec<String>, &str) {
    let mut flags = Vec::new();
    let mut rest = text.trim_start();
    while rest.starts_with("--") {
        let end = flag_end(rest);
        let flag = &rest[..end];
        rest = rest[end..].trim_start();
        if flag == "--" {
            break;
        }
        flags.push(flag.to_owned());
    }
    (flags, rest)
}

/// Finds the first white space outside quotes. An unclosed quote is ignored.
fn flag_end(text: &str) -> usize {
    let mut quote = None;
    for (at, c) in text.char_indices() {
        match quote {
            None if c.is_whitespace() => return at,
            None if c == '"' || c == '\'' => quote = Some(c),
            Some(open) if c == open => quote = None,
            _ => {}
        }
    }
    quote.and_then(|_| text.find(char::is_whitespace)).unwrap_or(text.len())
}

/// The text without its quotes and escapes; variables stay as they are.
pub(super) fn unquoted(text: &str) -> String {
    let mut plain = String::new();
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match quote {
            None if c == '"' || c == '\'' => quote = Some(c),
            Some(open) if c == open => quote = None,
            _ if c == '\\' => plain.extend(chars.next()),
            _ => plain.push(c),
        }
    }
    plain
}

/// Parses a JSON list of strings. Returns `None` if the text is not a JSON list, and an error if an element is not a
/// string.
pub(super) fn json(text: &str) -> Result<Option<Vec<String>>, String> {
    if !text.starts_with('[') {
        return Ok(None);
    }
    let Ok(values) = serde_json::from_str::<Vec<serde_json::Value>>(text) else { return Ok(None) };
    let strings = values.into_iter().map(|value| match value {
        serde_json::Value::String(text) => Ok(text),
        _ => Err("when using JSON array syntax, arrays must be comprised of strings only".to_owned()),
    });
    strings.collect::<Result<_, _>>().map(Some)
}

/// Parses a JSON list, or else splits the text at white space.
pub(super) fn list(text: &str) -> Result<Vec<String>, String> {
    Ok(json(text)?.unwrap_or_else(|| text.split_whitespace().map(str::to_owned).collect()))
}

/// Splits text into words, preserving their quotes and escapes.
pub(super) fn quoted_words(text: &str, escape: char) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote: Option<char> = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match quote {
            None if c.is_whitespace() => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                continue;
            }
            None if c == '"' || c == '\'' => quote = Some(c),
            Some(open) if c == open => quote = None,
            _ if c == escape && quote != Some('\'') => {
                word.push(c);
                word.extend(chars.next());
                continue;
            }
            _ => {}
        }
        word.push(c);
    }
    if !word.is_empty() {
        words.push(word);
    }
    words
}

/// Parses `a=b c="d e"`, or the legacy form `name rest of the line`.
pub(super) fn pairs(text: &str, escape: char, instruction: &str) -> Result<Vec<(String, String)>, String> {
    let words = quoted_words(text, escape);
    let Some(first) = words.first() else { return Ok(Vec::new()) };
    if !first.contains('=') {
        let Some((name, value)) = text.trim().split_once(char::is_whitespace) else {
            return Err(format!("{instruction} must have two arguments"));
        };
        return Ok(vec![(name.to_owned(), value.trim_start().to_owned())]);
    }
    let pair = |word: &String| match word.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err(format!("Syntax error - can't find = in {word:?}. Must be of the form: name=value")),
    };
    words.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms() {
        assert_eq!(flags("--from=x --chown=a:b c d"), (vec!["--from=x".into(), "--chown=a:b".into()], "c d"));
        assert_eq!(json(r#"["a","b"]"#), Ok(Some(vec!["a".into(), "b".into()])));
        assert_eq!(json(r#"["a" "b"]"#), Ok(None));
        assert!(json("[1]").is_err());
        let env = pairs(r#"A=1 B="two words" C=a\ b"#, '\\', "ENV").expect("fine");
        assert_eq!(env[1], ("B".into(), "\"two words\"".into()));
        assert_eq!(env[2], ("C".into(), "a\\ b".into()));
        assert_eq!(pairs("a b c", '\\', "ENV"), Ok(vec![("a".into(), "b c".into())]));
        assert_eq!(pairs("a", '\\', "ENV"), Err("ENV must have two arguments".into()));
    }
}
