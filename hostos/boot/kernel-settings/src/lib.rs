//! Reads the files that configure the kernel: parameters (`sysctl.d`), modules to load (`modules-load.d`), and module
//! options (`modprobe.d`). This crate also provides the program `sysctl`.
//!
//! Files are found and read the same way as in systemd 252 and kmod. Loading the modules is left to the caller.

mod alias;
mod directories;
mod modules;
mod parameters;
mod program;

pub use alias::alias_matches;
pub use modules::{ModuleOptions, modules_to_load};
pub use parameters::{Parameter, ParameterError, Parameters};
pub use program::sysctl;

/// A line that has no effect, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The file name and line number.
    pub place: String,
    /// What is wrong with the line.
    pub message: String,
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.place, self.message)
    }
}
