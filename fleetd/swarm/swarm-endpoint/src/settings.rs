//! The endpoint settings that an administrator can change.

use std::time::Duration;

use swarm_core::placement::Strategy;

/// The settings of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    pub(crate) strategy: Strategy,
    /// The fraction by which reservations may exceed a machine's memory and CPUs.
    pub(crate) overcommit: f64,
    /// An engine that does not answer a ping for this long is down.
    pub(crate) timeout: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self { strategy: Strategy::Spread, overcommit: 0.05, timeout: Duration::from_secs(5) }
    }
}

impl Settings {
    /// Sets `strategy`, `overcommit` or `timeout`.
    ///
    /// # Errors
    /// Fails if the name is unknown, or the value is not valid for it.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "strategy" => self.strategy = value.parse()?,
            "overcommit" => {
                let share = value.parse().ok().filter(|it: &f64| it.is_finite() && *it > -1.0);
                self.overcommit =
                    share.ok_or_else(|| format!("`{value}` is not a number above -1, such as 0.05"))?;
            }
            "timeout" => {
                let timeout = go_duration::parse(value).ok().filter(|it| !it.is_zero());
                self.timeout = timeout.ok_or_else(|| format!("`{value}` is not a duration, such as 5s"))?;
            }
            _ => return Err(format!("`{name}` is not a setting: use strategy, overcommit or timeout")),
        }
        Ok(())
    }
}
