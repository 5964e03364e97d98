//! Wrappers for system calls, which take byte strings and raw descriptor numbers. Scripts choose those numbers and may
//! close any descriptor, so Rust's owning types are not suitable.
#![allow(unsafe_code, reason = "this module is the shell's interface to the kernel")]

pub(crate) mod fd;
pub(crate) mod process;
pub(crate) mod signal;
pub(crate) mod socket;
pub(crate) mod time;

use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;

use shell_core::{Bytes, Error};

pub(crate) fn path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

pub(crate) fn working_directory() -> io::Result<Bytes> {
    Ok(std::env::current_dir()?.into_os_string().into_vec())
}

pub(crate) fn host_name() -> Bytes {
    nix::unistd::gethostname().unwrap_or_default().into_vec()
}

/// Reads the users from the passwd file, because a static program has no NSS.
pub(crate) fn users() -> Vec<passwd_file::User> {
    passwd_file::users(&String::from_utf8_lossy(&std::fs::read("/etc/passwd").unwrap_or_default())).collect()
}

pub(crate) fn own_user() -> Option<passwd_file::User> {
    users().into_iter().find(|user| user.uid == nix::unistd::getuid().as_raw())
}

/// Builds the error `SUBJECT: REASON`, with the reason from strerror(3).
pub(crate) fn error(subject: impl AsRef<[u8]>, cause: impl Into<io::Error>) -> Error {
    Error::about(subject, cause.into().to_string().split(" (os error").next().unwrap_or_default())
}

fn c_string(bytes: &[u8]) -> CString {
    CString::new(bytes).unwrap_or_else(|_| CStr::from_bytes_until_nul(bytes).unwrap_or_default().into())
}

fn check<T: PartialEq + From<i8>>(result: T) -> io::Result<T> {
    if result == T::from(-1) { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Repeats a call that a signal interrupts, unless that signal must abort the current command.
pub(crate) fn retry<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted && !signal::is_urgent_pending() => {}
            result => return result,
        }
    }
}
