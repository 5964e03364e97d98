//! The system calls that std does not wrap, as safe functions.
//!
//! The wrappers are thin: errors are `io::Error`, and descriptors are owned and close-on-exec. Callers decide policy.
//! A wrapper uses rustix unless rustix has no safe function with the same arguments, result and effect.
#![allow(unsafe_code, reason = "raw system calls")]

mod command_line;
mod descriptor;
mod interface;
mod mount;
mod packet;
mod path;
mod process;
mod rights;
mod signal;
mod terminal;
mod trace;

use std::ffi::{CStr, CString, OsStr, c_long};
use std::io;
use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::time::UNIX_EPOCH;

pub use command_line::*;
pub use descriptor::*;
pub use interface::*;
pub use mount::*;
pub use packet::*;
pub use path::*;
pub use process::*;
pub use rights::*;
pub use signal::*;
pub use terminal::*;
pub(crate) use trace::*;

/// The current directory, for the `*at` calls.
pub const CWD: BorrowedFd<'static> = rustix::fs::CWD;

/// Converts a negative return value into the error in `errno`.
pub fn check(result: c_long) -> io::Result<c_long> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn owned(result: c_long) -> io::Result<OwnedFd> {
    let fd = check(result)? as RawFd;
    // SAFETY: the kernel just gave us this descriptor; no other code has it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Converts text to a C string. An interior NUL yields `EINVAL`.
pub fn c_string(text: impl AsRef<OsStr>) -> io::Result<CString> {
    CString::new(text.as_ref().as_bytes()).map_err(|_| io::Error::from_raw_os_error(libc::EINVAL))
}

/// Returns the current time in nanoseconds since 1970.
pub fn now() -> i64 {
    match UNIX_EPOCH.elapsed() {
        Ok(elapsed) => elapsed.as_nanos() as i64,
        Err(before_epoch) => -(before_epoch.duration().as_nanos() as i64),
    }
}

/// Returns the message of an OS error as Go programs print it.
pub fn errno_text(error: &io::Error) -> String {
    let Some(number) = error.raw_os_error() else { return error.to_string() };
    // SAFETY: strerror returns a valid string until the next call on this thread.
    let text = unsafe { CStr::from_ptr(libc::strerror(number)) }.to_string_lossy().into_owned();
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

/// Returns the first index of `byte`, using libc's vectorised search, which std does not export.
pub fn find_byte(bytes: &[u8], byte: u8) -> Option<usize> {
    // SAFETY: pointer and length belong to `bytes`; memchr only reads.
    let found = unsafe { libc::memchr(bytes.as_ptr().cast(), i32::from(byte), bytes.len()) };
    (!found.is_null()).then(|| found as usize - bytes.as_ptr() as usize)
}
