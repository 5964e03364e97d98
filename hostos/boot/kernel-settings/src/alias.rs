//! Aliases of kernel modules: patterns of the devices and features that a module serves.

/// Whether a name matches a pattern with `*`, `?` and `[a-f]`. Outside brackets, `-` and `_` are the same.
#[must_use]
pub fn alias_matches(pattern: &str, name: &str) -> bool {
    fits(pattern.as_bytes(), name.as_bytes())
}

fn fits(pattern: &[u8], word: &[u8]) -> bool {
    match (pattern, word) {
        ([], []) => true,
        ([b'*', rest @ ..], _) => (0..=word.len()).any(|skipped| fits(rest, &word[skipped..])),
        ([b'?', rest @ ..], [_, left @ ..]) => fits(rest, left),
        ([b'[', rest @ ..], [one, left @ ..]) => {
            let Some(end) = rest.iter().position(|byte| *byte == b']') else { return false };
            is_in(&rest[..end], *one) && fits(&rest[end + 1..], left)
        }
        ([b'-' | b'_', rest @ ..], [b'-' | b'_', left @ ..]) => fits(rest, left),
        ([expected, rest @ ..], [one, left @ ..]) => expected == one && fits(rest, left),
        _ => false,
    }
}

/// Whether a set such as `0-9a` has this byte.
fn is_in(set: &[u8], one: u8) -> bool {
    match set {
        [from, b'-', to, rest @ ..] => (from..=to).contains(&&one) || is_in(rest, one),
        [single, rest @ ..] => *single == one || is_in(rest, one),
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        assert!(alias_matches("pci:v*d0000[0-3]?s*", "pci:v12d00002Fsv"));
        assert!(!alias_matches("pci:v*d0000[0-3]*", "pci:v12d00004"));
        assert!(alias_matches("fs-x_y", "fs_x-y") && !alias_matches("fs-nfs", "fs-nfs4"));
    }
}
