//! Ids and names of containers and volumes.

/// Returns the short form of an ID that is shown in lists: its first twelve digits.
pub fn short(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

/// Whether a name matches Docker's pattern `[a-zA-Z0-9][a-zA-Z0-9_.-]+`.
pub fn is_valid(name: &str) -> bool {
    let mut bytes = name.bytes();
    bytes.next().is_some_and(|b| b.is_ascii_alphanumeric())
        && name.len() > 1
        && bytes.all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_as_docker_allows() {
        assert!(is_valid("a1") && is_valid("web_1.x-y"));
        assert!(!is_valid("a") && !is_valid("-a") && !is_valid("a b") && !is_valid(""));
    }
}
