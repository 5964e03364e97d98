//! Matches the patterns of Go's `path.Match`, which Docker and fleet use: `*`, `?`, `[a-z]`, `[^a-z]` and `\x`.
//!
//! Wildcards never match a slash. systemd's patterns differ in this respect and also support `[!a]`. They are
//! implemented in `unit-file`.

/// Whether the whole of `name` matches. `None` if the comparison reaches a malformed part of the pattern.
#[must_use]
pub fn matches(pattern: &str, name: &str) -> Option<bool> {
    compare(pattern, name, "-]")
}

/// Matches like [`matches()`], but treats a `-` or `]` at the start of a bracket expression as a literal, as a shell
/// does.
#[must_use]
pub fn matches_leniently(pattern: &str, name: &str) -> Option<bool> {
    compare(pattern, name, "")
}

/// Matches `name` against `pattern`. Within brackets, the `reserved` characters need a backslash.
fn compare(pattern: &str, name: &str, reserved: &str) -> Option<bool> {
    let pattern: Vec<char> = pattern.chars().collect();
    let name: Vec<char> = name.chars().collect();
    let mut at = 0;
    let mut taken = 0;
    // The backtracking point: the position in the pattern after the last `*`, and the position in the name where that
    // `*` stopped matching. After a mismatch, only the last `*` needs to consume more characters.
    let mut star: Option<(usize, usize)> = None;
    loop {
        let c = name.get(taken).copied();
        let (length, fits) = match pattern.get(at) {
            None if c.is_none() => return Some(true),
            None => (0, false),
            Some('*') => {
                at += 1;
                star = Some((at, taken));
                continue;
            }
            Some('?') => (1, c.is_some_and(|c| c != '/')),
            Some('[') => class(&pattern[at..], c, reserved)?,
            Some('\\') => (2, c == Some(*pattern.get(at + 1)?)),
            Some(plain) => (1, c == Some(*plain)),
        };
        (at, taken) = match &mut star {
            _ if fits => (at + length, taken + 1),
            Some((behind, from)) if name.get(*from).is_some_and(|c| *c != '/') => {
                *from += 1;
                (*behind, *from)
            }
            _ => return Some(false),
        };
    }
}

/// Returns the length of the bracket expression in `pattern`, and whether it matches the character `c`.
fn class(pattern: &[char], c: Option<char>, reserved: &str) -> Option<(usize, bool)> {
    let negated = pattern.get(1) == Some(&'^');
    let mut at = if negated { 2 } else { 1 };
    let mut found = false;
    let start = at;
    while at == start || *pattern.get(at)? != ']' {
        let low = class_char(pattern, &mut at, reserved)?;
        let high = if pattern.get(at) == Some(&'-') {
            at += 1;
            class_char(pattern, &mut at, reserved)?
        } else {
            low
        };
        found |= c.is_some_and(|c| (low..=high).contains(&c));
    }
    let fits = c.is_some_and(|c| c != '/') && found != negated;
    Some((at + 1, fits))
}

fn class_char(pattern: &[char], at: &mut usize, reserved: &str) -> Option<char> {
    let mut c = *pattern.get(*at)?;
    if reserved.contains(c) {
        return None;
    }
    if c == '\\' {
        *at += 1;
        c = *pattern.get(*at)?;
    }
    *at += 1;
    Some(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn globs() {
        let cases = [
            ("*.txt", "a.txt", true),
            ("*.txt", "d/a.txt", false),
            ("d/*", "d/a", true),
            ("a?c", "abc", true),
            ("[a-c]x", "bx", true),
            ("[^a]x", "ax", false),
            ("\\*", "*", true),
            ("*", "", true),
            ("a[[]0]", "a[0]", true),
            (r"[+-\-]", "-", true),
            ("a*b*c", "aXXbYYc", true),
        ];
        for (pattern, name, expected) in cases {
            assert_eq!(matches(pattern, name), Some(expected), "{pattern} {name}");
        }
        for malformed in ["[a", "[]a]", "[-a]", "[a-]", "a\\"] {
            assert_eq!(matches(malformed, "a"), None, "{malformed}");
        }
        assert_eq!(
            (matches_leniently("[-a]", "-"), matches_leniently("[]a]", "]")),
            (Some(true), Some(true))
        );
        assert_eq!(matches(&format!("{}b", "*a".repeat(40)), &"a".repeat(200)), Some(false));
    }
}
