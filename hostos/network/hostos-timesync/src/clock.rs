//! The `Clock` trait, and its implementation for the kernel's clock.
#![allow(unsafe_code, reason = "adjtimex(2), for which there is no wrapper")]

use std::fs;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The hardware clock, which keeps running while the machine is paused.
const HARDWARE: &str = "/sys/class/rtc/rtc0/since_epoch";

/// An adjustable wall clock.
pub trait Clock {
    /// Returns the clock's current time.
    fn now(&self) -> SystemTime;

    /// Steps the clock forward by `by`, or backward if `back` is set.
    ///
    /// # Errors
    /// The clock cannot be adjusted.
    fn step(&mut self, by: Duration, back: bool) -> io::Result<()>;

    /// Adjusts the clock gradually, without a visible jump.
    ///
    /// # Errors
    /// The clock cannot be adjusted.
    fn slew(&mut self, by: Duration, back: bool) -> io::Result<()>;

    /// Adjusts the clock gradually like [`Clock::slew`]. `interval` is the time between two corrections.
    ///
    /// # Errors
    /// Fails if the clock cannot be adjusted.
    fn slew_over(&mut self, by: Duration, back: bool, _interval: Duration) -> io::Result<()> {
        self.slew(by, back)
    }

    /// Returns the time of the hardware clock in whole seconds, if there is such a clock.
    fn hardware(&self) -> Option<SystemTime> {
        None
    }
}

/// The clock that every program of the machine reads.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> SystemTime {
        SystemTime::now()
    }

    fn step(&mut self, by: Duration, back: bool) -> io::Result<()> {
        let mut change = blank();
        change.modes = libc::ADJ_SETOFFSET | libc::ADJ_NANO;
        let mut seconds = signed(by.as_secs());
        let mut nanos = i64::from(by.subsec_nanos());
        if back {
            // The part below a second must not be negative.
            seconds = -seconds;
            if nanos > 0 {
                seconds -= 1;
                nanos = 1_000_000_000 - nanos;
            }
        }
        change.time.tv_sec = seconds;
        change.time.tv_usec = nanos;
        adjust(&mut change)?;
        // Mark the clock as synchronised, so that the kernel may copy it to the hardware clock.
        let mut change = blank();
        change.modes = libc::ADJ_STATUS | libc::ADJ_MAXERROR | libc::ADJ_ESTERROR;
        change.status = libc::STA_PLL;
        adjust(&mut change)
    }

    fn slew(&mut self, by: Duration, back: bool) -> io::Result<()> {
        self.slew_over(by, back, Duration::ZERO)
    }

    fn slew_over(&mut self, by: Duration, back: bool, interval: Duration) -> io::Result<()> {
        let nanos = signed(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX));
        let mut change = blank();
        change.modes = libc::ADJ_OFFSET
            | libc::ADJ_NANO
            | libc::ADJ_STATUS
            | libc::ADJ_TIMECONST
            | libc::ADJ_MAXERROR
            | libc::ADJ_ESTERROR;
        change.status = libc::STA_PLL;
        change.offset = if back { -nanos } else { nanos };
        change.constant = time_constant(interval).into();
        adjust(&mut change)
    }

    fn hardware(&self) -> Option<SystemTime> {
        let seconds = fs::read_to_string(HARDWARE).ok()?.trim().parse().ok()?;
        Some(UNIX_EPOCH + Duration::from_secs(seconds))
    }
}

/// Returns the time constant for the kernel's phase-locked loop. The loop expects a correction every 2^(constant + 4)
/// seconds, and overshoots if corrections are rarer. A constant below 4 would turn network jitter into large changes of
/// frequency.
fn time_constant(interval: Duration) -> u32 {
    interval.as_secs().max(256).ilog2() - 4
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn blank() -> libc::timex {
    // SAFETY: the structure is made of integers only, for which all zeros are a value.
    unsafe { std::mem::zeroed() }
}

fn adjust(change: &mut libc::timex) -> io::Result<()> {
    // SAFETY: the pointer is to a whole structure that outlives the call.
    if unsafe { libc::adjtimex(change) } < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Follower, Sample};

    /// Simulates the kernel's phase-locked loop, and returns the largest clock error in seconds on the second and third
    /// day. The crystal is 20 ppm off, and responses are wrong by 2 ms.
    fn largest_error(constant_for: fn(Duration) -> u32) -> f64 {
        let mut follower = Follower::default();
        let mut error = 0f64;
        let mut drift = 20e-6;
        let mut largest = 0f64;
        let mut interval = 0f64;
        let mut time = 0f64;
        while time < 3.0 * 86_400.0 {
            let offset = 0.002 * time.sin() - error;
            let before = follower.pause();
            follower.answered(&Sample {
                server: ([127, 0, 0, 1], 123).into(),
                offset: Duration::from_secs_f64(offset.abs()),
                ahead: offset < 0.0,
                delay: Duration::ZERO,
                time: UNIX_EPOCH,
            });
            let scale = f64::from(1 << constant_for(before.max(follower.pause())));
            drift += offset * interval.min(8.0 * scale) / (16.0 * scale).powi(2);
            if interval > 2048.0 {
                drift += offset / (4.0 * interval);
            }
            interval = follower.pause().as_secs_f64() * 1.05;
            error += drift * interval + offset * (1.0 - (1.0 - 0.25 / scale).powf(interval));
            time += interval;
            if time > 86_400.0 {
                largest = largest.max(error.abs());
            }
        }
        largest
    }

    #[test]
    fn the_loop_settles_only_if_its_constant_follows_the_interval() {
        assert!(largest_error(time_constant) < 0.010, "{}", largest_error(time_constant));
        assert!(largest_error(|_| 4) > 0.050);
    }
}
