//! Detects that the machine was paused, or that its host was suspended. The machine's own clocks stop then, while the
//! hardware clock keeps running. This module does no I/O.

use std::time::{Duration, SystemTime};

/// The shortest pause that is detected. The hardware clock counts whole seconds, so each of two readings may be off by
/// almost a second.
const LEAST: Duration = Duration::from_secs(2);

/// Simultaneous readings of three clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// What the hardware's clock shows.
    pub hardware: SystemTime,
    /// How long the machine has been running.
    pub running: Duration,
    /// What the machine's own clock shows.
    pub shown: SystemTime,
}

/// Detects pauses by comparing each reading of the clocks with the previous one.
#[derive(Clone, Debug, Default)]
pub struct Standstill {
    last: Option<Reading>,
}

impl Standstill {
    /// Records a reading. If the machine has been paused since the previous reading, returns how far the clock fell
    /// behind.
    pub fn read(&mut self, now: Reading) -> Option<Duration> {
        let before = self.last.replace(now)?;
        let passed = now.hardware.duration_since(before.hardware).ok()?;
        let missing = passed.checked_sub(now.running.checked_sub(before.running)?)?;
        let apart = now.hardware.duration_since(now.shown).unwrap_or_else(|error| error.duration());
        // If the hardware and system clocks agree, there is nothing to correct: the kernel has just set one from the
        // other, or another process has already corrected the pause.
        (missing >= LEAST && apart >= LEAST).then_some(missing)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn reading(hardware: u64, running: u64, shown: u64) -> Reading {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        Reading { hardware: at(hardware), running: Duration::from_secs(running), shown: at(shown) }
    }

    fn second_of(first: Reading, second: Reading) -> Option<u64> {
        let mut watch = Standstill::default();
        assert_eq!(watch.read(first), None);
        watch.read(second).map(|behind| behind.as_secs())
    }

    #[test]
    fn a_pause_is_as_long_as_the_hardware_says() {
        assert_eq!(second_of(reading(1000, 10, 1000), reading(1005, 15, 1005)), None);
        assert_eq!(second_of(reading(1000, 10, 1000), reading(1006, 15, 1005)), None, "rounding");
        assert_eq!(second_of(reading(1000, 10, 1000), reading(4605, 15, 1005)), Some(3600));
        // A pause is also measured correctly if the hardware clock is set to local time.
        assert_eq!(second_of(reading(8200, 10, 1000), reading(8265, 15, 1005)), Some(60));
    }

    #[test]
    fn a_hardware_clock_that_was_set_is_no_pause() {
        // The hardware clock was set from the system clock, as the kernel does every eleven minutes.
        assert_eq!(second_of(reading(1000, 10, 4600), reading(4605, 15, 4605)), None);
        assert_eq!(second_of(reading(4600, 10, 1000), reading(1005, 15, 1005)), None);
        // Another process noticed the pause first.
        assert_eq!(second_of(reading(1000, 10, 1000), reading(4605, 15, 4605)), None);
    }
}
