//! Decides whether lints and formatting are enforced. Each Rust release changes both, so findings fail a run only on
//! the release that the project names as its `rust-version`. Any other toolchain builds and tests the project, and
//! shows its findings as warnings.

use std::process::Command;
use std::sync::LazyLock;

use crate::cargo;

pub(crate) const REFERENCE: &str = env!("CARGO_PKG_RUST_VERSION");

/// Returns whether the compiler is the project's Rust release. A compiler that cannot run counts as that release, and
/// the build then fails later.
pub(crate) fn is_reference() -> bool {
    static IS_REFERENCE: LazyLock<bool> =
        LazyLock::new(|| match cargo::output(Command::new("rustc").arg("--version")) {
            Ok(version) => is_release(&version, REFERENCE),
            Err(_) => true,
        });
    *IS_REFERENCE
}

/// Returns the compiler flag that sets the lint level of our crates.
pub(crate) fn lint_flag() -> &'static str {
    if is_reference() { "--deny=warnings" } else { "--cap-lints=warn" }
}

fn is_release(version: &str, release: &str) -> bool {
    let number = version.split(' ').nth(1).unwrap_or_default();
    number.starts_with(&format!("{release}.")) && !number.contains('-')
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_stable_compilers_of_the_release_count() {
        let versions =
            ["rustc 1.95.1 (abc 2026-04-14)", "rustc 1.96.0", "rustc 1.950.0", "rustc 1.95.0-nightly"];
        assert_eq!(versions.map(|version| super::is_release(version, "1.95")), [true, false, false, false]);
    }
}
