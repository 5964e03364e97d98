//! System calls that block, ignore and wait for signals.

use std::ffi::c_long;
use std::io;
use std::os::fd::OwnedFd;

use super::{check, owned};

/// Blocks `SIGCHLD`, and returns a descriptor that becomes readable when that signal arrives.
pub fn child_signal_fd() -> io::Result<OwnedFd> {
    // SAFETY: all-zero is a valid, empty set.
    let mut set: libc::sigset_t = unsafe { std::mem::zeroed() };
    // SAFETY: set is valid; the process has one thread.
    unsafe {
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
        owned(c_long::from(libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)))
    }
}

/// Unblocks all signals and stops ignoring them, as a newly executed program expects.
pub fn reset_signals() {
    restore_signals(1..=64);
}

/// Unblocks all signals, and resets `signals` to their default action.
pub fn restore_signals(signals: impl IntoIterator<Item = i32>) {
    // SAFETY: an empty set and default actions; the process has one thread.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const set, std::ptr::null_mut());
        for signal in signals {
            if signal != libc::SIGKILL && signal != libc::SIGSTOP {
                // glibc's wrapper refuses 32 and 33. All-zero is the default action.
                libc::syscall(
                    libc::SYS_rt_sigaction,
                    c_long::from(signal),
                    [0u64; 4].as_ptr(),
                    0usize,
                    8usize,
                );
            }
        }
    }
}

pub fn ignore_signal(signal: i32) {
    // SAFETY: ignoring a signal runs no code of ours.
    unsafe { libc::signal(signal, libc::SIG_IGN) };
}

/// A set of signals.
pub struct SignalSet {
    raw: libc::sigset_t,
}

/// Blocks every signal, and returns the set to pass to [`wait_signal`].
pub fn block_all_signals() -> io::Result<SignalSet> {
    // SAFETY: all-zero is a valid set; the process has one thread.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut set);
        check(c_long::from(libc::sigprocmask(libc::SIG_SETMASK, &raw const set, std::ptr::null_mut())))?;
        Ok(SignalSet { raw: set })
    }
}

/// Waits for the next blocked signal in `set`.
pub fn wait_signal(set: &SignalSet) -> Option<i32> {
    // SAFETY: the set is valid, no details are requested.
    let signal = unsafe { libc::sigwaitinfo(&raw const set.raw, std::ptr::null_mut()) };
    (signal > 0).then_some(signal)
}
