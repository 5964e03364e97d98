//! Where a test finds the programs that it runs.

use std::path::PathBuf;
use std::process::Command;

/// Where cargo puts a program of this workspace. It is there only if its crate was built.
///
/// # Panics
/// The test's own path is unknown.
#[must_use]
pub fn built(program: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the test has a path");
    test.parent().expect("tests are in deps/").with_file_name(program)
}

/// A program in `PATH`.
#[must_use]
pub fn installed(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|it| it.join(program)).find(|it| it.is_file())
}

/// Whether a program is in `PATH`; otherwise the test fails.
#[must_use]
#[track_caller]
pub fn has(program: &str) -> bool {
    let found = installed(program).is_some();
    if !found {
        must_run::skip(format_args!("`{program}` is not installed"));
    }
    found
}

/// A command that runs a program, behind these words if there are any.
#[must_use]
pub fn command_behind(behind: &[String], program: &str) -> Command {
    let mut words = behind.iter().map(String::as_str).chain([program]);
    let mut command = Command::new(words.next().expect("the program is one"));
    command.args(words);
    command
}
