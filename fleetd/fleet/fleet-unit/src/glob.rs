//! Shell-style patterns over unit names: `*`, `?`, `[a-z]`, `[^a-z]`, `\x`.

/// Whether the whole of `name` matches `pattern`. A pattern that is not well formed matches nothing,
/// as in fleet.
#[must_use]
pub fn glob_matches(pattern: &str, name: &str) -> bool {
    go_glob::matches(pattern, name) == Some(true)
}

#[cfg(test)]
mod tests {
    use super::glob_matches;

    #[test]
    fn patterns_match_as_in_a_shell() {
        for (pattern, name, expected) in [
            ("web@*.service", "web@1.service", true),
            ("web@*.service", "web.service", false),
            ("*", "", true),
            ("*", "anything", true),
            ("", "", true),
            ("", "a", false),
            ("a", "", false),
            ("?", "", false),
            ("db@?.service", "db@1.service", true),
            ("db@?.service", "db@12.service", false),
            ("db@[0-4].service", "db@3.service", true),
            ("db@[0-4].service", "db@7.service", false),
            ("db@[^0-4].service", "db@7.service", true),
            ("a*b*c", "aXXbYYbZc", true),
            ("a*b*c", "aXXbYYbZ", false),
            (r"a\*", "a*", true),
            (r"a\*", "ab", false),
            ("[", "[", false),
            ("[]", "]", false),
            ("a[b", "ab", false),
        ] {
            assert_eq!(glob_matches(pattern, name), expected, "{pattern} against {name}");
        }
    }

    #[test]
    fn a_pattern_full_of_stars_ends_soon() {
        assert!(!glob_matches(&"*a".repeat(60), &"a".repeat(59)));
    }
}
