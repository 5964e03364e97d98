//! Wraps the operations that need `unsafe`: locking a descriptor that is only known by number, changing this process's
//! environment, and running code between fork and exec.
#![allow(unsafe_code, reason = "the caller vouches for a descriptor's number, and for being the only thread")]

use std::io;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::errno::Errno;

use crate::zone;

/// Calls flock(2). An invalid descriptor gives an ordinary error.
pub(crate) fn flock(descriptor: RawFd, operation: i32) -> nix::Result<()> {
    // SAFETY: two numbers are passed; no memory is involved, and nothing is opened or closed.
    Errno::result(unsafe { libc::flock(descriptor, operation) }).map(drop)
}

/// Adds the default daylight saving rule to `TZ` if the rule is missing. The programs' time library would otherwise
/// reject the value.
///
/// Must be called before there is a second thread.
pub(crate) fn complete_time_zone() {
    let given = std::env::var("TZ").ok().filter(|tz| !zone::is_known(tz));
    if let Some(whole) = given.and_then(|tz| zone::with_rule(&tz)) {
        // SAFETY: the program has not begun, so no other thread reads the environment.
        unsafe { std::env::set_var("TZ", whole) };
    }
}

/// Runs `prepare` in the process of the command, before its program starts.
///
/// Must be called only from a single-threaded program.
pub(crate) fn before_exec(
    command: &mut Command,
    prepare: impl FnMut() -> io::Result<()> + Send + Sync + 'static,
) {
    // SAFETY: without a second thread, no lock can be held at the fork.
    unsafe { command.pre_exec(prepare) };
}
