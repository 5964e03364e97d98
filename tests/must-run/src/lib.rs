//! Lets a test report that it cannot run in this environment. Rust's test harness cannot skip a running test and would
//! count an early return as a pass, so the test fails and says what is missing.

use std::fmt::Display;
use std::fs::File;
use std::io::Write as _;

/// The environment variable that names a file in which each test that cannot run is listed. `cargo xtask test --quick`
/// leaves those tests out.
const LIST: &str = "TESTS_NOT_RUN";

/// Fails the test because it lacks a program or a privilege.
///
/// # Panics
/// This function always panics.
#[track_caller]
pub fn skip(reason: impl Display) {
    if let Some(path) = std::env::var_os(LIST) {
        let line = format!("{} {reason}\n", std::thread::current().name().unwrap_or("unnamed"));
        let mut list = File::options().append(true).open(path).expect("the list exists");
        list.write_all(line.as_bytes()).expect("the list is writable");
    }
    panic!(
        "this test cannot run here: {reason}\nhint: as root, `cargo xtask test NAME` provides what a test needs"
    );
}
