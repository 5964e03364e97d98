//! Writes the hardware clock. The kernel does that by itself only while a time server is followed.
#![allow(unsafe_code, reason = "gmtime_r(3) and an ioctl, for which there are no wrappers")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::time::{Duration, UNIX_EPOCH};

use crate::keep_floor;

const DEVICE: &str = "/dev/rtc0";
/// `RTC_SET_TIME` of <linux/rtc.h>.
const SET_TIME: libc::Ioctl = 0x4024_700a;

/// Makes the next boot start from the system's time: copies it to the hardware clock, in UTC, and to the lower bound.
///
/// # Errors
/// Fails if the computer has no hardware clock, or if the clock cannot be written.
pub fn save_clock() -> io::Result<()> {
    keep_floor();
    let device = File::open(DEVICE)?;
    // The hardware clock takes whole seconds, so round to the nearest.
    let now = UNIX_EPOCH.elapsed().map_err(io::Error::other)? + Duration::from_millis(500);
    let seconds = now.as_secs().cast_signed();
    // SAFETY: the structure consists of integers and a raw pointer, for which zero is valid.
    let mut time: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid during the call.
    if unsafe { libc::gmtime_r(&raw const seconds, &raw mut time) }.is_null() {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is open, and the request reads a `struct rtc_time`, which is the start of a `struct tm`.
    if unsafe { libc::ioctl(device.as_raw_fd(), SET_TIME, &raw const time) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
