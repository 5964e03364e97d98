//! Measures the frequency of the workstation's time stamp counter (TSC).

use std::thread;
use std::time::{Duration, Instant};

/// The time between the two samples. A sample is accurate to about 100 ns, so the error is about 10 ppm.
const INTERVAL: Duration = Duration::from_millis(10);
/// The number of attempts to take one sample.
const ATTEMPTS: usize = 16;

/// A value of the counter, and the time at which it was read.
struct Sample {
    cycles: u64,
    time: Instant,
    /// How long the read took, which bounds the error of `time`.
    latency: Duration,
}

/// Measures the frequency of this workstation's time stamp counter, in kHz. An emulated x86-64 machine reads the same
/// counter. Returns `None` if the workstation has another architecture, or if the counter does not advance.
#[must_use]
pub fn tsc_khz() -> Option<u32> {
    let first = most_accurate(sample)?;
    thread::sleep(INTERVAL);
    khz_between(&first, &most_accurate(sample)?)
}

fn sample() -> Option<Sample> {
    let time = Instant::now();
    let cycles = read_counter()?;
    Some(Sample { cycles, time, latency: time.elapsed() })
}

/// Takes several samples and returns the quickest, because the scheduler may interrupt any one of them.
fn most_accurate(sample: impl FnMut() -> Option<Sample>) -> Option<Sample> {
    std::iter::from_fn(sample).take(ATTEMPTS).min_by_key(|sample| sample.latency)
}

fn khz_between(first: &Sample, last: &Sample) -> Option<u32> {
    let cycles = u128::from(last.cycles.checked_sub(first.cycles)?);
    let khz = (cycles * 1_000_000).checked_div(last.time.duration_since(first.time).as_nanos())?;
    u32::try_from(khz).ok().filter(|khz| *khz > 0)
}

#[cfg(target_arch = "x86_64")]
#[allow(clippy::unnecessary_wraps, reason = "other architectures have no counter")]
fn read_counter() -> Option<u64> {
    // SAFETY: Every x86-64 CPU has this instruction, and it accesses no memory.
    Some(unsafe { std::arch::x86_64::_rdtsc() })
}

#[cfg(not(target_arch = "x86_64"))]
fn read_counter() -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_sample_does_not_change_the_frequency() {
        let start = Instant::now();
        // The counter runs at 2 GHz, and is read at the end of the delay.
        let at = |millis: u64, delay: u64| Sample {
            cycles: (millis + delay) * 2_000_000,
            time: start + Duration::from_millis(millis),
            latency: Duration::from_millis(delay),
        };
        let mut attempts = [at(0, 9), at(9, 0), at(9, 4)].into_iter();
        let first = most_accurate(|| attempts.next()).unwrap();
        assert_eq!(khz_between(&first, &at(23, 0)), Some(2_000_000));
    }

    #[test]
    fn a_counter_that_does_not_advance_has_no_frequency() {
        let first = Sample { cycles: 100, time: Instant::now(), latency: Duration::ZERO };
        for cycles in [99, 100] {
            assert_eq!(khz_between(&first, &Sample { cycles, time: first.time + INTERVAL, ..first }), None);
        }
    }
}
