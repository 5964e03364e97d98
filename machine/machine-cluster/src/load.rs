//! Detects whether this workstation is so busy that the members of a cluster would consider each other lost.
//!
//! The load average is not used, because it lags by minutes: it is still high after a build has ended, and still low
//! when a build has just begun.

use std::time::Duration;

use machine_control::failure::Failure;

const VARIABLE: &str = "RMACHINE_OVERLOADED";
/// The overload threshold, in runnable threads per CPU, not counting the calling thread. Above this load, an emulated
/// member gets barely more CPU time than it needs when idle.
const THREADS_PER_CPU: usize = 3;
const SAMPLES: usize = 10;
const INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether the workstation is overloaded, by the user's setting or else by measurement.
///
/// # Errors
/// Fails if `RMACHINE_OVERLOADED` has an invalid value.
pub fn is_overloaded() -> Result<bool, Failure> {
    match std::env::var_os(VARIABLE).unwrap_or_default().to_str() {
        Some("") => Ok(measure()),
        Some("0") => Ok(false),
        Some("1") => Ok(true),
        _ => Err(Failure::new(format!("{VARIABLE} must be 0 or 1")).code(Failure::CHECK_FAILED)),
    }
}

/// Measures whether the workstation is overloaded. This takes a second under load, and no time when idle.
fn measure() -> bool {
    for _ in 0..SAMPLES {
        if !workstation_os::runnable_threads_and_cpus().is_some_and(is_too_many) {
            return false;
        }
        std::thread::sleep(INTERVAL);
    }
    true
}

fn is_too_many((threads, cpus): (usize, usize)) -> bool {
    threads.saturating_sub(1) > THREADS_PER_CPU * cpus
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_on_all_cpus_is_no_overload_and_eight_loops_on_two_are() {
        assert_eq!([(1, 2), (17, 16), (7, 2), (9, 2)].map(is_too_many), [false, false, false, true]);
        assert!(matches!(workstation_os::runnable_threads_and_cpus(), Some((1.., 1..))));
    }
}
