//! Parsers for the standard configuration files that a machine supports: `sshd_config`, `sudoers`, `system.conf` and
//! `tmpfiles.d`.
//!
//! The parsers read through [`Files`], so the same code checks the files in an Ignition config on a workstation and
//! those on a machine. Each reports every line that has no effect. Nothing here changes the system.

mod files;
pub mod sshd;
pub mod sudoers;
pub mod system_conf;
pub mod tmpfiles;

use std::fmt;

pub use files::{Disk, Files};

/// A line that does not take effect as written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// The path of the file with the problem.
    pub path: String,
    /// The line number, counted from 1, or 0 for the whole file.
    pub line: usize,
    /// A description of the problem and its consequence.
    pub message: String,
}

impl Problem {
    fn new(path: &str, line: usize, message: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line, message: message.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path, self.message),
            line => write!(f, "{}:{line}: {}", self.path, self.message),
        }
    }
}

/// Checks all supported files at their usual paths, and returns their problems.
pub fn problems(files: &dyn Files) -> Vec<Problem> {
    let sshd = sshd::Config::read(files, sshd::PATH).problems;
    let tmpfiles = tmpfiles::read(files, &tmpfiles::paths(files)).1;
    [sshd, sudoers::Policy::read(files).problems, system_conf::Config::read(files).problems, tmpfiles]
        .concat()
}
