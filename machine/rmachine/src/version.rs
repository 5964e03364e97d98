//! The version and the commit that this program reports.

use std::io::IsTerminal as _;
use std::sync::OnceLock;

static COMMIT: OnceLock<Option<&str>> = OnceLock::new();

/// Sets the commit that the program was built from. `main` passes it in, so that a new commit does not rebuild this
/// library.
pub fn built_from(commit: Option<&'static str>) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the commit, if the build knew it.
pub(crate) fn commit() -> Option<&'static str> {
    COMMIT.get().copied().flatten()
}

/// Returns what `--version` and `version` print.
pub(crate) fn line() -> String {
    describe(env!("CARGO_PKG_VERSION"), commit(), std::io::stdout().is_terminal())
}

/// Formats the version line. Scripts read the last word as the version, so the commit is included only on a terminal.
fn describe(version: &str, commit: Option<&str>, is_terminal: bool) -> String {
    match commit {
        Some(commit) if is_terminal => format!("rmachine version {version} (commit {commit})"),
        _ => format!("rmachine version {version}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_terminal_shows_the_commit() {
        assert_eq!(describe("1.2.3", Some("abc"), true), "rmachine version 1.2.3 (commit abc)");
        assert_eq!(describe("1.2.3", Some("abc"), false), "rmachine version 1.2.3");
        assert_eq!(describe("1.2.3", None, true), "rmachine version 1.2.3");
    }
}
