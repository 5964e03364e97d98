//! Starts and reaps processes.

use std::ffi::{CString, c_char};
use std::{io, ptr};

use shell_core::Bytes;

use super::{c_string, check};

pub(crate) type Pid = i32;

/// The state of a child process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Running,
    Stopped(i32),
    Exited(i32),
    Killed(i32),
}

impl Progress {
    pub(crate) fn status(self) -> i32 {
        match self {
            Self::Running => 0,
            Self::Exited(status) => status,
            Self::Stopped(signal) | Self::Killed(signal) => 128 + signal,
        }
    }

    pub(crate) fn has_ended(self) -> bool {
        matches!(self, Self::Exited(_) | Self::Killed(_))
    }
}

pub(crate) fn own_id() -> Pid {
    std::process::id() as Pid
}

/// Forks the process. Returns 0 in the child.
pub(crate) fn fork() -> io::Result<Pid> {
    // SAFETY: the shell has one thread, so the child may do anything.
    check(unsafe { libc::fork() })
}

/// Exits immediately. The shell buffers no output, so nothing needs flushing.
pub(crate) fn exit(status: i32) -> ! {
    // SAFETY: it has no preconditions.
    unsafe { libc::_exit(status) }
}

/// Waits for the next state change of any child. Any signal interrupts the wait.
pub(crate) fn wait(flags: i32) -> io::Result<Option<(Pid, Progress)>> {
    let mut status = 0;
    // SAFETY: the pointer is to a local.
    let pid = check(unsafe { libc::waitpid(-1, &raw mut status, flags) })?;
    let progress = if libc::WIFEXITED(status) {
        Progress::Exited(libc::WEXITSTATUS(status))
    } else if libc::WIFSIGNALED(status) {
        Progress::Killed(libc::WTERMSIG(status))
    } else if libc::WIFSTOPPED(status) {
        Progress::Stopped(libc::WSTOPSIG(status))
    } else {
        Progress::Running
    };
    Ok((pid > 0).then_some((pid, progress)))
}

/// Replaces this process with a program. Returns only on failure, with the error.
pub(crate) fn exec(path: &[u8], arguments: &[Bytes], environment: &[Bytes]) -> io::Error {
    let Err(error) = nix::unistd::execve(&c_string(path), &c_strings(arguments), &c_strings(environment));
    error.into()
}

/// Starts a program without copying this process, which is much faster than a fork.
pub(crate) fn spawn(path: &[u8], arguments: &[Bytes], environment: &[Bytes]) -> io::Result<Pid> {
    let path = c_string(path);
    let strings = [arguments, environment].map(c_strings);
    let [argv, envp] = strings.each_ref().map(|strings| pointers(strings));
    let mut pid = 0;
    // SAFETY: both arrays end with null, and their strings outlive the call.
    match unsafe {
        libc::posix_spawn(&raw mut pid, path.as_ptr(), ptr::null(), ptr::null(), argv.as_ptr(), envp.as_ptr())
    } {
        0 => Ok(pid),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

fn c_strings(texts: &[Bytes]) -> Vec<CString> {
    texts.iter().map(|text| c_string(text)).collect()
}

fn pointers(strings: &[CString]) -> Vec<*mut c_char> {
    strings.iter().map(|string| string.as_ptr().cast_mut()).chain([ptr::null_mut()]).collect()
}
