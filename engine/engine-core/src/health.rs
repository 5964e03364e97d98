//! Decides which health check command to run and when, and derives the health status from the results.

use std::time::Duration;

use engine_api::container::{Health, HealthResult};
use engine_types::Healthcheck;

use crate::lifecycle::Effect;
use crate::record::Record;
use crate::timestamp::Nanos;

const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_secs(5);
const RETRIES: i64 = 3;
const KEPT_RESULTS: usize = 5;
/// Bytes kept of a probe's output.
pub const KEPT_OUTPUT: usize = 4096;

impl Record {
    /// Returns the container's health check, unless it is absent or disabled.
    pub fn health_check(&self) -> Option<&Healthcheck> {
        self.config.healthcheck.as_ref().filter(|check| check.test.len() > 1 && check.test[0] != "NONE")
    }

    pub(crate) fn reset_health(&mut self) {
        self.state.health =
            self.health_check().map(|_| Health { status: "starting".into(), ..Health::default() });
    }

    /// How long to wait before the next probe.
    pub fn probe_delay(&self, check: &Healthcheck, now: Nanos) -> Duration {
        let interval = duration_or(check.interval, INTERVAL);
        if self.in_start_period(check, now) {
            duration_or(check.start_interval, START_INTERVAL.min(interval))
        } else {
            interval
        }
    }

    /// Records the result of a probe. Failures do not count during the start period, which ends at the first success.
    pub fn probed(&mut self, check: &Healthcheck, result: HealthResult, now: Nanos) -> Vec<Effect> {
        let tolerated = self.in_start_period(check, now);
        let alive = self.state.is_alive();
        if !alive {
            return Vec::new();
        }
        let Some(health) = self.state.health.as_mut() else { return Vec::new() };
        let passed = result.exit_code == 0;
        health.failing_streak = if passed { 0 } else { health.failing_streak + i64::from(!tolerated) };
        health.log.push(result);
        if health.log.len() > KEPT_RESULTS {
            health.log.remove(0);
        }
        let retries = if check.retries > 0 { check.retries } else { RETRIES };
        let (status, event) = if passed {
            ("healthy", "health_status: healthy")
        } else {
            ("unhealthy", "health_status: unhealthy")
        };
        if health.status == status || (!passed && health.failing_streak < retries) {
            return Vec::new();
        }
        health.status = status.into();
        vec![Effect::Emit(event, None)]
    }

    fn in_start_period(&self, check: &Healthcheck, now: Nanos) -> bool {
        let starting = self.state.health.as_ref().is_some_and(|health| health.status == "starting");
        starting && now - self.state.started_at < check.start_period
    }
}

/// How long one probe may take.
pub fn timeout(check: &Healthcheck) -> Duration {
    duration_or(check.timeout, TIMEOUT)
}

fn duration_or(nanos: i64, default: Duration) -> Duration {
    if nanos > 0 { Duration::from_nanos(nanos.unsigned_abs()) } else { default }
}

/// The arguments of a probe; `shell` is the image's `SHELL`.
pub fn command(check: &Healthcheck, shell: Option<&[String]>) -> Vec<String> {
    match check.test.first().map(String::as_str) {
        Some("CMD-SHELL") => {
            let mut command: Vec<String> =
                shell.map_or_else(|| vec!["/bin/sh".into(), "-c".into()], <[String]>::to_vec);
            command.extend(check.test.get(1).cloned());
            command
        }
        _ => check.test[1..].to_vec(),
    }
}

/// Truncates a probe's output, marking the cut with dots.
pub fn shown(output: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(&output[..output.len().min(KEPT_OUTPUT)]).into_owned();
    if output.len() > KEPT_OUTPUT {
        text += "...";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_checks() {
        let check = |test: &[&str]| Healthcheck {
            test: test.iter().map(|s| (*s).to_owned()).collect(),
            ..Healthcheck::default()
        };
        assert_eq!(command(&check(&["CMD", "a", "b"]), None), ["a", "b"]);
        assert_eq!(command(&check(&["CMD-SHELL", "a b"]), None), ["/bin/sh", "-c", "a b"]);
        let bash = ["/bin/bash".to_owned(), "-ec".to_owned()];
        assert_eq!(command(&check(&["CMD-SHELL", "x"]), Some(&bash)), ["/bin/bash", "-ec", "x"]);
    }

    #[test]
    fn long_output_ends_in_dots() {
        assert_eq!(shown(b"ok"), "ok");
        let long = shown(&[b'x'; KEPT_OUTPUT + 1]);
        assert!(long.len() == KEPT_OUTPUT + 3 && long.ends_with("x..."), "{}", long.len());
    }
}
