//! Waits until a unit that was just started is running, has finished or has failed.

use std::time::{Duration, Instant};

use fleet_api::{Outcome, Unit};
use fleet_unit::{TargetState, UnitOptions};

use crate::client::Client;
use crate::error::CliError;

/// A unit whose first result is awaited.
pub(crate) struct Awaited {
    pub(crate) name: String,
    hash: String,
    steady: Duration,
    running_since: Option<Instant>,
    /// Whether the unit has already run with this content, in which case there is no need to watch it for an early
    /// exit.
    proven: bool,
    was_launched: bool,
    /// Whether the unit is expected to exit.
    is_job: bool,
}

/// The result of one poll.
pub(crate) enum Verdict {
    /// The unit is running, or has ended as expected.
    Well,
    /// The unit failed, for this reason.
    Failed(String),
    /// There is no result yet. The text describes the current state, if known.
    NotYet(Option<String>),
}

/// Returns why a unit with this content has failed on some machine. Returns `None` if the unit has not failed, or if
/// the query fails. The original fleetd does not report failures, so it always gives `None`.
pub(crate) async fn failure(client: &Client, name: &str, hash: &str) -> Option<String> {
    let mut reports = client.why(name).await.ok()?.reports?.into_iter();
    Some(reports.find(|report| report.hash == hash && report.outcome == Outcome::Failed)?.sentence)
}

impl Awaited {
    /// Begins to wait for `unit`. `unit` must hold the new options, together with the current and desired states from
    /// before the start request. A simple service is active immediately, so it counts as running only once it has
    /// stayed active for `steady`.
    pub(crate) fn new(unit: &Unit, steady: Duration) -> Self {
        let options = UnitOptions(unit.options.clone());
        let is_job = options.values("Service", "Type").next_back() == Some("oneshot");
        let was_launched = unit.current_state == TargetState::Launched.as_str();
        Self {
            name: unit.name.clone(),
            hash: options.hash(),
            steady,
            running_since: None,
            proven: was_launched && unit.desired_state == unit.current_state,
            was_launched,
            is_job,
        }
    }

    /// Polls a unit whose start was requested.
    pub(crate) async fn poll(&mut self, client: &Client) -> Result<Verdict, CliError> {
        let why = client.why(&self.name).await?;
        // An older fleetd sends no reports. As in fleet, the start then counts as successful.
        let Some(reports) = why.reports else { return Ok(Verdict::Well) };
        let report = reports.into_iter().find(|report| report.machine_id == why.machine_id);
        let Some(report) = report.filter(|report| report.hash == self.hash) else {
            self.proven = false;
            return Ok(Verdict::NotYet(None));
        };
        if report.outcome != Outcome::Running {
            self.proven = false;
            self.running_since = None;
        }
        Ok(match report.outcome {
            Outcome::Running => {
                let since = *self.running_since.get_or_insert_with(Instant::now);
                if self.proven || since.elapsed() >= self.steady {
                    Verdict::Well
                } else {
                    Verdict::NotYet(None)
                }
            }
            Outcome::Finished => {
                if self.was_launched && !self.is_job {
                    let advice = format!("`fleetctl restart {}` starts it again", self.name);
                    eprintln!("warning: {}; {}", report.sentence, crate::typed(&advice));
                }
                Verdict::Well
            }
            Outcome::Failed => Verdict::Failed(report.sentence),
            Outcome::Loaded | Outcome::Starting | Outcome::Other => Verdict::NotYet(Some(report.sentence)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_that_was_stopped_must_prove_itself_again() {
        for (desired, proven) in [("launched", true), ("loaded", false)] {
            let unit =
                Unit { current_state: "launched".into(), desired_state: desired.into(), ..Unit::default() };
            assert_eq!(Awaited::new(&unit, Duration::ZERO).proven, proven);
        }
    }
}
