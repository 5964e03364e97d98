//! The health check of a release on trial. It compares the machine's current state with its state before the update.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Settings;

/// The parts of a machine by name: boot stages, network, cluster membership, units, containers.
pub type Observation = BTreeMap<String, Part>;

/// The parts that ran before the update, with what is expected of each afterwards.
pub type Baseline = BTreeMap<String, Expectation>;

/// A component of a machine whose health is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// What is expected of the part after a restart.
    pub expectation: Expectation,
    /// The part's current state.
    pub state: State,
}

/// What is expected of a part after an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expectation {
    /// The part must be up, whatever its earlier state.
    Required,
    /// The part starts at boot, so it must be up if it was up before.
    Returns,
    /// The part does not start at boot, but must not fail if it was up before.
    #[serde(other)]
    MayStop,
}

/// The state of one part of the machine, such as a unit or the network. The text in `Waiting` and `Failed` completes a
/// sentence that begins with the part's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The part works. The text identifies its current run, and changes with each restart.
    Up(String),
    /// The part is not running.
    Stopped,
    /// The part does not work yet.
    Waiting(String),
    /// The part has failed, and waiting will not help.
    Failed(String),
}

/// Computes the baseline from an observation made right before the restart.
#[must_use]
pub fn baseline(observation: &Observation, ignored: &[String]) -> Baseline {
    let is_ignored = |name: &str| {
        let name = name.strip_prefix("container ").unwrap_or(name);
        ignored.iter().any(|pattern| unit_file::glob::matches(pattern, name))
    };
    let up =
        observation.iter().filter(|(name, part)| matches!(part.state, State::Up(_)) && !is_ignored(name));
    up.map(|(name, part)| (name.clone(), part.expectation)).collect()
}

/// What to do with the release on trial.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Observe again.
    Wait,
    /// The release is healthy, and should be kept.
    Keep,
    /// The release is unhealthy for this reason, and should be rolled back.
    RollBack(String),
}

/// A health check in progress.
#[derive(Debug)]
pub struct Check {
    baseline: Baseline,
    timeout: Duration,
    settle: Duration,
    healthy_since: Option<Duration>,
    runs: BTreeMap<String, String>,
}

impl Check {
    /// Starts a health check against `baseline`.
    #[must_use]
    pub fn new(baseline: Baseline, settings: &Settings) -> Self {
        let timeout = settings.health_timeout;
        let settle = settings.health_settle;
        Self { baseline, timeout, settle, healthy_since: None, runs: BTreeMap::new() }
    }

    /// Evaluates an observation that was made `elapsed` after the check began.
    pub fn observe(&mut self, observation: &Observation, elapsed: Duration) -> Verdict {
        let required = observation.iter().filter(|(_, part)| part.expectation == Expectation::Required);
        self.baseline.extend(required.map(|(name, part)| (name.clone(), part.expectation)));
        let mut problems = Vec::new();
        for (name, expectation) in &self.baseline {
            match (observation.get(name).map_or(&State::Stopped, |part| &part.state), expectation) {
                (State::Failed(text), _) => return Verdict::RollBack(format!("{name} {text}")),
                (State::Waiting(text), _) => problems.push(format!("{name} {text}")),
                (State::Stopped | State::Up(_), Expectation::MayStop) => {}
                (State::Stopped, Expectation::Required) => problems.push(format!("{name} is not active")),
                (State::Stopped, Expectation::Returns) => {
                    problems.push(format!("{name} ran before the update and does not run now"));
                }
                (State::Up(run), _) => {
                    if self.runs.insert(name.clone(), run.clone()).is_some_and(|last| last != *run) {
                        problems.push(format!("{name} keeps restarting"));
                    }
                }
            }
        }
        if problems.is_empty() {
            let since = *self.healthy_since.get_or_insert(elapsed);
            return if elapsed.saturating_sub(since) >= self.settle { Verdict::Keep } else { Verdict::Wait };
        }
        self.healthy_since = None;
        problems.truncate(3);
        if elapsed >= self.timeout { Verdict::RollBack(problems.join(", ")) } else { Verdict::Wait }
    }
}

#[cfg(test)]
mod tests {
    use super::Expectation::{MayStop, Required, Returns};
    use super::*;

    fn up(run: u64) -> State {
        State::Up(run.to_string())
    }

    /// Simulates the check of one part, and returns its duration in seconds and its verdict.
    fn run(expectation: Expectation, before: State, after: impl Fn(u64) -> State) -> (u64, Verdict) {
        let machine = |state| Observation::from([("web".to_owned(), Part { expectation, state })]);
        let mut check = Check::new(baseline(&machine(before), &[]), &Settings::default());
        let mut verdicts =
            (0..400).map(|at| (at, check.observe(&machine(after(at)), Duration::from_secs(at))));
        verdicts.find(|(_, verdict)| *verdict != Verdict::Wait).unwrap()
    }

    #[test]
    fn what_ran_before_must_return_and_stay() {
        assert_eq!(
            run(Returns, up(0), |at| if at < 20 { State::Stopped } else { up(1) }),
            (50, Verdict::Keep)
        );
        assert_eq!(
            run(Returns, up(0), |at| up(at / 20)),
            (300, Verdict::RollBack("web keeps restarting".into()))
        );
        assert!(matches!(run(Returns, up(0), |_| State::Stopped), (300, Verdict::RollBack(_))));
    }

    #[test]
    fn an_update_is_not_blamed_for_what_was_broken_or_started_by_hand() {
        let failed = |_| State::Failed("failed".into());
        assert_eq!(run(Returns, failed(0), failed), (30, Verdict::Keep));
        assert_eq!(run(MayStop, up(0), |_| State::Stopped), (30, Verdict::Keep));
        assert_eq!(run(MayStop, up(0), failed), (0, Verdict::RollBack("web failed".into())));
        assert_eq!(run(Required, failed(0), failed), (0, Verdict::RollBack("web failed".into())));
    }

    #[test]
    fn ignored_parts_are_not_remembered() {
        let part = |name: &str| (name.to_owned(), Part { expectation: Returns, state: up(0) });
        let machine = ["container job-1", "job-2.service", "web.service"].map(part).into();
        assert_eq!(baseline(&machine, &["job-*".into()]).into_keys().collect::<Vec<_>>(), ["web.service"]);
    }
}
