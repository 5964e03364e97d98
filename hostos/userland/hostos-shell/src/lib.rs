//! The image's shell, installed as `sh` and `bash`. `shell-core` implements the language, and this crate executes it.
//!
//! The shell has the traditional Unix design, because scripts rely on it. Each subshell and each stage of a pipeline is
//! a forked process. The working directory, umask, descriptors and signal actions are real process state in the kernel.
//! The shell has a single thread.
//!
//! `startup` reads the command line, `input` feeds the parser, `execute` walks the tree, and `builtins` has a file for
//! each group of commands. `sys` wraps the system calls. docs/reference/shell.md lists the differences from bash.

mod builtins;
mod call;
mod computed;
mod descriptors;
mod execute;
mod file_tests;
mod flow;
mod host;
mod input;
mod interactive;
mod jobs;
mod lookup;
mod shell;
mod startup;
mod sys;
mod traps;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;

/// Runs the shell. The first argument is the shell's name.
///
/// The shell forks, and takes over the signals and children of the process, so call this function from a `main` without
/// other threads.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let words: Vec<_> = args.into_iter().map(OsString::into_vec).collect();
    ExitCode::from(startup::run(&words) as u8)
}
