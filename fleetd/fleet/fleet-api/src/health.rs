//! The `health` resource, an extension to fleet's API: the problems of one machine.

use serde::{Deserialize, Serialize};

/// A swarm node's error when the store has no leader, in Docker's words.
pub const NO_QUORUM: &str = "The swarm does not have a leader. It's possible that too few managers are online. Make sure \
    more than half of the managers are online.";
/// A swarm node's error when a request times out although the store has a leader.
pub const SLOW_STORE: &str = "This node does not reach the swarm's store (no answer in time), although that has a leader. A \
    manager may be overloaded.";
/// The prefix of a swarm node's error message when the store does not answer, as in `SLOW_STORE`. Released versions
/// send and match this text.
pub const STORE_SILENT: &str = "This node does not reach the swarm's store (no answer";

/// Returns whether a swarm node's error is a form of [`NO_QUORUM`] or [`SLOW_STORE`].
///
/// Docker's API carries that error only as text. Released versions send and match these phrases, so they must stay.
#[must_use]
pub fn is_store_timeout(node_error: &str) -> bool {
    ["does not have a leader", "(no answer in time)"].iter().any(|phrase| node_error.contains(phrase))
}

/// The response to `GET health`. Its first two fields are those of etcd's `/health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Health {
    /// Whether the machine is healthy, as the string `true` or `false`.
    pub health: String,
    /// All problems in one line.
    pub reason: String,
    /// The machine that reports.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The problems, with causes before their effects.
    pub problems: Vec<Problem>,
}

/// One cause, and what to do about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Problem {
    /// The kind of problem: `certificate`, `address`, `disk`, `filesystem`, `units`, `store` (the member in use reports
    /// an error) or `lag`.
    pub kind: String,
    /// The cause, in lower case and without a full stop.
    pub cause: String,
    /// The remedy, in lower case and without a full stop. Commands are between backticks.
    pub remedy: String,
}

impl Health {
    /// Creates the response for a machine, which is healthy if `problems` is empty.
    #[must_use]
    pub fn new(machine_id: String, problems: Vec<Problem>) -> Self {
        let reason = problems.iter().map(ToString::to_string).collect::<Vec<_>>().join(". ");
        Self { health: problems.is_empty().to_string(), reason, machine_id, problems }
    }
}

impl Problem {
    /// Creates a problem from its kind, cause and remedy.
    pub fn new(kind: &str, cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), cause: cause.into(), remedy: remedy.into() }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; {}", self.cause, self.remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_timeouts_are_recognized() {
        assert!(is_store_timeout(NO_QUORUM));
        assert!(is_store_timeout(SLOW_STORE));
        assert!(!is_store_timeout("The certificate has expired."));
    }
}
