//! Signal handling. The handler only records a signal, and the shell acts on it between commands.

use std::ffi::CStr;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::{io, ptr};

use nix::sys::signal::{SigSet, SigmaskHow, Signal};

use super::process::{self, Pid};

pub(crate) const LAST: i32 = 64;

static PENDING: AtomicU64 = AtomicU64::new(0);
static URGENT: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Default,
    Ignore,
    /// Records the signal for later handling.
    Catch,
    /// Records the signal and aborts any blocking call.
    Urgent,
}

fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

pub(crate) extern "C" fn note(signal: i32) {
    PENDING.fetch_or(bit(signal), SeqCst);
}

/// Sets the action for a signal. Has no effect on signals that cannot be caught.
pub(crate) fn set_action(signal: i32, action: Action) {
    match action {
        Action::Urgent => URGENT.fetch_or(bit(signal), SeqCst),
        _ => URGENT.fetch_and(!bit(signal), SeqCst),
    };
    let handler = match action {
        Action::Default => libc::SIG_DFL,
        Action::Ignore => libc::SIG_IGN,
        Action::Catch | Action::Urgent => note as *const () as usize,
    };
    // SAFETY: zeros are an empty mask and no flags, and the handler only changes an atomic.
    unsafe {
        libc::sigaction(
            signal,
            &libc::sigaction { sa_sigaction: handler, ..std::mem::zeroed() },
            ptr::null_mut(),
        )
    };
}

pub(crate) fn is_ignored(signal: i32) -> bool {
    // SAFETY: zeros are a valid structure, which the call fills in.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, ptr::null(), &raw mut action);
        action.sa_sigaction == libc::SIG_IGN
    }
}

pub(crate) fn pending() -> impl Iterator<Item = i32> {
    let bits = PENDING.load(SeqCst);
    (1..=LAST - bits.leading_zeros() as i32).filter(move |&signal| bits & bit(signal) != 0)
}

pub(crate) fn is_urgent(signal: i32) -> bool {
    URGENT.load(SeqCst) & bit(signal) != 0
}

pub(crate) fn is_urgent_pending() -> bool {
    pending().any(is_urgent)
}

/// Clears a pending signal, and returns whether it was pending.
pub(crate) fn take(signal: i32) -> bool {
    PENDING.fetch_and(!bit(signal), SeqCst) & bit(signal) != 0
}

pub(crate) fn send(pid: Pid, signal: i32) -> io::Result<()> {
    // SAFETY: it takes numbers only.
    super::check(unsafe { libc::kill(pid, signal) }).map(drop)
}

/// Terminates this process with `signal`, so that the parent sees a death by that signal.
pub(crate) fn die(signal: i32) -> ! {
    set_action(signal, Action::Default);
    // If sending fails, or the shell is PID 1 and survives, the exit status reports the signal instead.
    let _ = send(process::own_id(), signal);
    process::exit(128 + signal)
}

/// A guard that blocks all signals until it is dropped.
pub(crate) struct Blocked {
    previous_mask: SigSet,
}

impl Blocked {
    pub(crate) fn all() -> Self {
        Self {
            previous_mask: SigSet::all()
                .thread_swap_mask(SigmaskHow::SIG_BLOCK)
                .expect("the operation is valid"),
        }
    }

    /// Sleeps until a signal is recorded. A signal that arrives just before the call is not missed.
    pub(crate) fn suspend(&self) {
        let mut mask = self.previous_mask;
        mask.remove(Signal::SIGCHLD);
        mask.suspend().expect("the mask is valid");
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.previous_mask.thread_set_mask().expect("the mask is valid");
    }
}

/// Returns the name of a signal, without the `SIG` prefix.
pub(crate) fn name(signal: i32) -> Option<String> {
    Some(match signal {
        34 => "RTMIN".to_owned(),
        35..50 => format!("RTMIN+{}", signal - 34),
        50..LAST => format!("RTMAX-{}", LAST - signal),
        LAST => "RTMAX".to_owned(),
        _ => Signal::try_from(signal).ok()?.as_str()[3..].to_owned(),
    })
}

/// Returns the description of a signal, such as `Terminated`.
pub(crate) fn description(signal: i32) -> String {
    // SAFETY: glibc returns a C string for any number, which is copied before the next call.
    unsafe { CStr::from_ptr(libc::strsignal(signal)) }.to_string_lossy().into_owned()
}
