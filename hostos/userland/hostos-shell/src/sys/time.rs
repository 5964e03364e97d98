//! The time of day, and CPU times.

use std::time::{Duration, SystemTime};

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use shell_core::Bytes;

use super::c_string;

/// Returns the time since 1970.
pub(crate) fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Returns the CPU time spent in user mode and in system mode.
pub(crate) fn cpu(who: UsageWho) -> [Duration; 2] {
    let usage = getrusage(who).expect("the argument is valid");
    [usage.user_time(), usage.system_time()].map(|time| Duration::from_micros(time.num_microseconds() as u64))
}

/// Formats a time in `zone`, which has the same syntax as `TZ`.
pub(crate) fn format(format: &[u8], seconds: i64, zone: Option<&[u8]>) -> Bytes {
    let mut out = vec![0; 64 * (format.len() + 2)];
    let format = c_string(if format.is_empty() { b"%X" } else { format });
    // SAFETY: no other thread uses the environment or localtime's result, and the buffer has the length that is passed.
    let length = unsafe {
        match zone {
            Some(zone) => libc::setenv(c"TZ".as_ptr(), c_string(zone).as_ptr(), 1),
            None => libc::unsetenv(c"TZ".as_ptr()),
        };
        let time = libc::localtime(&seconds).as_ref();
        time.map_or(0, |time| libc::strftime(out.as_mut_ptr().cast(), out.len(), format.as_ptr(), time))
    };
    out.truncate(length);
    out
}
