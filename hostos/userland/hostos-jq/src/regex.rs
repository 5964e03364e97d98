//! `_match`, on which the prelude builds `test`, `match`, `capture`, `scan`, `split` and `sub`.

use onig::{MatchParam, Regex, RegexOptions, Region, SearchOptions, Syntax};

use crate::value::{Error, Outcome, Value};

/// Returns an array of the matches, with offsets counted in characters.
pub(crate) fn matches(input: &Value, pattern: &Value, flags: &Value) -> Outcome {
    let text = input.text().map_err(|_| input.error("cannot be matched, as it is not a string"))?;
    let flags = if flags.is_true() { flags.text()? } else { "" };
    let regex = Regex::with_options(pattern.text()?, options(flags)?, Syntax::perl_ng())
        .map_err(|error| pattern.error(&format!("is not a valid regex: {error}")))?;
    let mut names = vec![Value::Null; regex.captures_len() + 1];
    regex.foreach_name(|name, groups| {
        groups.iter().for_each(|group| names[*group as usize] = name.into());
        true
    });
    let starts: Vec<_> = text.char_indices().map(|(at, _)| at).collect();
    let span = |bytes: Option<(usize, usize)>| {
        let offset = bytes.map_or(-1.0, |(start, _)| starts.partition_point(|at| *at < start) as f64);
        let string = bytes.and_then(|(start, end)| text.get(start..end));
        let length = string.map_or(0, |string| string.chars().count());
        [
            ("offset", offset.into()),
            ("length", length.into()),
            ("string", string.map_or(Value::Null, Value::from)),
        ]
    };
    let mut found = Vec::new();
    let mut from = 0;
    while from <= text.len() && (found.is_empty() || flags.contains('g')) {
        let mut region = Region::new();
        let none = SearchOptions::SEARCH_OPTION_NONE;
        let searched =
            regex.search_with_param(text, from, text.len(), none, Some(&mut region), MatchParam::default());
        let Some((start, end)) = searched.map_err(Error::str)?.and_then(|_| region.pos(0)) else { break };
        let captures = names.iter().enumerate().skip(1).map(|(group, name)| {
            Value::object(span(region.pos(group)).into_iter().chain([("name", name.clone())]))
        });
        found.push(Value::object(
            span(Some((start, end))).into_iter().chain([("captures", captures.collect())]),
        ));
        from = if end > start { end } else { end + text[end..].chars().next().map_or(1, char::len_utf8) };
    }
    Ok(found.into())
}

fn options(flags: &str) -> Outcome<RegexOptions> {
    flags.chars().try_fold(RegexOptions::REGEX_OPTION_CAPTURE_GROUP, |options, flag| {
        Ok(options
            | match flag {
                'g' => RegexOptions::REGEX_OPTION_NONE,
                'i' => RegexOptions::REGEX_OPTION_IGNORECASE,
                'x' => RegexOptions::REGEX_OPTION_EXTEND,
                'n' => RegexOptions::REGEX_OPTION_FIND_NOT_EMPTY,
                'l' => RegexOptions::REGEX_OPTION_FIND_LONGEST,
                'm' => RegexOptions::REGEX_OPTION_MULTILINE,
                's' => RegexOptions::REGEX_OPTION_SINGLELINE,
                'p' => RegexOptions::REGEX_OPTION_MULTILINE | RegexOptions::REGEX_OPTION_SINGLELINE,
                _ => return Err(Error::str(format!("{flags} is not a valid modifier string"))),
            })
    })
}
