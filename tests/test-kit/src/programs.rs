//! Locates the programs that tests run.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path at which cargo puts a program of this workspace. The program exists only if its crate was built.
///
/// # Panics
/// The test does not run from cargo's target directory.
#[must_use]
pub fn built(program: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the test has a path");
    profile_dir(&test).expect("the test runs from cargo's target directory").join(program)
}

/// Returns the directory of a test's build profile, such as `target/debug`. The depth of the test program below that
/// directory depends on Cargo's version, so this function looks for the nearest ancestor with a `build` subdirectory.
fn profile_dir(test: &Path) -> Option<&Path> {
    test.ancestors().find(|dir| dir.join("build").is_dir())
}

/// Searches `PATH` for a program, and returns its path if it is found.
#[must_use]
pub fn installed(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|it| it.join(program)).find(|it| it.is_file())
}

/// Returns whether a program is in `PATH`, and fails the test if it is not.
#[must_use]
#[track_caller]
pub fn has(program: &str) -> bool {
    let found = installed(program).is_some();
    if !found {
        must_run::skip(format_args!("`{program}` is not installed"));
    }
    found
}

/// Builds a command that runs `program`, prefixed with the words in `behind`.
#[must_use]
pub fn command_behind(behind: &[String], program: &str) -> Command {
    let mut words = behind.iter().map(String::as_str).chain([program]);
    let mut command = Command::new(words.next().expect("the program is one"));
    command.args(words);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_profile_is_found_in_each_layout_of_cargo() {
        let dir = tempfile::tempdir().unwrap();
        let profile = dir.path().join("build/target/debug");
        std::fs::create_dir_all(profile.join("build")).unwrap();
        for test in ["deps/it-0123", "build/kvd/0123/out/it-0123", "kube-lab"] {
            assert_eq!(profile_dir(&profile.join(test)), Some(profile.as_path()), "{test}");
        }
    }
}
