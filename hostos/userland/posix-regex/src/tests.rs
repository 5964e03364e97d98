//! Tests of the matching rules and the limits. The tests of `hostos-sed` and `hostos-awk` compare many more patterns
//! with GNU's programs.

use super::*;

fn regex(pattern: &str, syntax: Syntax) -> Result<Regex, PatternError> {
    Regex::new(pattern.as_bytes(), Options::new(syntax, Encoding::Utf8))
}

/// Returns the match and its groups, joined by commas.
fn groups(pattern: &str, syntax: Syntax, text: &str) -> Option<String> {
    let regex = regex(pattern, syntax).unwrap();
    let found = regex.captures_at(text.as_bytes(), 0).unwrap()?;
    let texts = (0..=regex.groups()).map(|number| found.get(number).map_or("-", |range| &text[range]));
    Some(texts.collect::<Vec<_>>().join(","))
}

#[test]
fn a_match_is_the_leftmost_and_longest() {
    for (pattern, text, wanted) in [
        ("a|ab|abc", "xabcd", "abc"),
        ("(a|ab)(c|bcd)?", "abcd", "abcd,a,bcd"),
        ("(a*)(ab)?(b*)", "aab", "aab,aa,-,b"),
        ("b+|a", "abbb", "a"),
        ("(a*)*b", "aab", "aab,aa"),
        ("(a*)+b", "aab", "aab,aa"),
        ("(ab){2,}", "ab ababab", "ababab,ab"),
        ("(.)(.)\\2\\1", "xéüüéy", "éüüé,é,ü"),
        ("(a*)*\\1b", "b", "b,"),
    ] {
        assert_eq!(groups(pattern, Syntax::Extended, text).as_deref(), Some(wanted), "{pattern}");
    }
}

#[test]
fn brackets_follow_posix_and_awk_adds_the_backslash() {
    for (pattern, syntax, wanted) in [
        ("[][]*", Syntax::Basic, "[]"),
        ("[^][]", Syntax::Basic, "\\"),
        ("[\\]", Syntax::Extended, "\\"),
        ("[\\]]", Syntax::Awk, "]"),
        ("[a&&~-]+", Syntax::Extended, "a-&~"),
        ("[[:alpha:][.-.]]+", Syntax::Extended, "a-"),
    ] {
        assert_eq!(groups(pattern, syntax, "[]\\a-&~").as_deref(), Some(wanted), "{pattern}");
    }
}

#[test]
fn invalid_patterns_are_errors() {
    for (pattern, wanted) in [
        ("[a", PatternError::Unmatched('[')),
        ("(a", PatternError::Unmatched('(')),
        ("a)", PatternError::Unmatched(')')),
        ("a\\", PatternError::TrailingBackslash),
        ("(?i)a", PatternError::NothingToRepeat),
        ("a{2,1}", PatternError::Count),
        ("a{99999999999999999999}", PatternError::Count),
        ("[z-a]", PatternError::Range),
        ("[[:word:]]", PatternError::Class("word".into())),
        ("[:space:]", PatternError::BareClass),
        ("(a\\1)", PatternError::BackReference(1)),
        (&"(".repeat(100_000), PatternError::TooDeep),
        ("((){9999}){9999}", PatternError::TooLarge),
    ] {
        assert_eq!(regex(pattern, Syntax::Extended).err(), Some(wanted));
    }
}

#[test]
fn nested_repetitions_and_long_texts_take_linear_time() {
    let text = "a".repeat(50_000);
    for pattern in ["(a*)*b", "(a|aa)+b", ".*.*.*b"] {
        assert_eq!(groups(pattern, Syntax::Extended, &text), None);
    }
}

#[test]
fn an_invalid_byte_is_a_character_only_in_the_c_locale() {
    let find =
        |encoding| Regex::new(b".*", Options::new(Syntax::Basic, encoding)).unwrap().find_at(b"a\xffb", 0);
    assert_eq!(find(Encoding::Utf8), Ok(Some(0..1)));
    assert_eq!(find(Encoding::Bytes), Ok(Some(0..3)));
}
