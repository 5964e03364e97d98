//! Uses ptrace to run another process one system call at a time.

use std::ffi::c_long;
use std::io;

use rustix::process::WaitOptions;

use super::{check, process::positive_pid};

/// Becomes the tracer of a process, which is killed if we exit.
pub(crate) fn trace(pid: i32) -> io::Result<()> {
    let options = c_long::from(libc::PTRACE_O_EXITKILL);
    // SAFETY: this request takes no pointers.
    check(unsafe { libc::ptrace(libc::PTRACE_SEIZE, pid, 0_usize, options) }).map(drop)
}

/// Continues a stopped tracee until it enters or leaves a system call. Delivers `signal`, unless that is 0.
pub(crate) fn run_to_system_call(pid: i32, signal: i32) -> io::Result<()> {
    // SAFETY: this request takes no pointers.
    check(unsafe { libc::ptrace(libc::PTRACE_SYSCALL, pid, 0_usize, c_long::from(signal)) }).map(drop)
}

/// Returns the signal that has stopped a tracee since the last call. Never reaps.
pub(crate) fn stop_signal(pid: i32) -> io::Result<Option<i32>> {
    let flags = libc::WSTOPPED | libc::WNOHANG;
    // SAFETY: zeroes are a valid siginfo_t, and waitid either fills in the two fields or leaves them.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        check(libc::waitid(libc::P_PID, pid.cast_unsigned(), &raw mut info, flags).into())?;
        Ok((info.si_pid() != 0).then_some(info.si_status()))
    }
}

/// If `pid` is a dead tracee, releases it so that its parent can reap it.
pub(crate) fn release_to_parent(pid: i32) {
    if let Ok(pid) = positive_pid(pid) {
        // This fails for a process that is not a tracee, which needs no release.
        let _ = rustix::process::waitpid(Some(pid), WaitOptions::NOHANG);
    }
}
