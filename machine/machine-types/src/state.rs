//! The states of a machine, with docker-machine's names.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum State {
    /// The machine runs and has reported that it is ready.
    Running,
    /// The machine's CPUs are halted, while its memory and devices are preserved.
    Paused,
    /// The machine's memory is on disk.
    Saved,
    /// The machine is off.
    Stopped,
    /// The machine is shutting down.
    Stopping,
    /// The machine is on, but has not yet reported that it is ready.
    Starting,
    /// The machine has reported a failed boot, was never finished, or has an unreadable record.
    Error,
    /// The machine did not respond in time.
    Timeout,
}

/// The error for a text that names no state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a valid state: use Running, Paused, Saved, Stopped, Stopping, Starting, Error or Timeout"
)]
pub struct UnknownState(String);

impl State {
    const ALL: [Self; 8] = [
        Self::Running,
        Self::Paused,
        Self::Saved,
        Self::Stopped,
        Self::Stopping,
        Self::Starting,
        Self::Error,
        Self::Timeout,
    ];

    /// Returns the state's name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "Running",
            Self::Paused => "Paused",
            Self::Saved => "Saved",
            Self::Stopped => "Stopped",
            Self::Stopping => "Stopping",
            Self::Starting => "Starting",
            Self::Error => "Error",
            Self::Timeout => "Timeout",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for State {
    type Err = UnknownState;

    fn from_str(text: &str) -> Result<Self, UnknownState> {
        Self::ALL
            .into_iter()
            .find(|state| state.as_str().eq_ignore_ascii_case(text))
            .ok_or_else(|| UnknownState(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_reads_back_in_any_case() {
        for state in State::ALL {
            assert_eq!(state.as_str().to_lowercase().parse(), Ok(state));
        }
        assert!("asleep".parse::<State>().is_err());
    }
}
