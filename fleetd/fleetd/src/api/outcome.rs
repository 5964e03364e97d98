//! Builds a sentence that describes a unit's state on a machine. If the unit is not running, the sentence says since
//! when and why.

use std::time::Duration;

use fleet_api::{Outcome, UnitReport};
use fleet_registry::StateRecord;
use fleet_unit::{UnitName, UnitOptions};

/// A unit on a machine.
pub(super) struct Seen<'a> {
    pub(super) unit: &'a UnitName,
    pub(super) options: &'a UnitOptions,
    pub(super) machine_id: &'a str,
    /// The machine's display name.
    pub(super) machine: &'a str,
    pub(super) state: &'a StateRecord,
}

impl Seen<'_> {
    /// Builds the unit's report. `now` is in microseconds since 1970.
    pub(super) fn report(&self, now: u64) -> UnitReport {
        let (outcome, sentence) = self.outcome(now);
        let Self { unit, machine_id, state, .. } = self;
        let sentence = format!("{unit} {sentence}");
        UnitReport { machine_id: (*machine_id).to_owned(), hash: state.hash.clone(), outcome, sentence }
    }

    fn outcome(&self, now: u64) -> (Outcome, String) {
        let Self { machine, state, .. } = self;
        let since = (state.since > 0).then(|| Duration::from_micros(now.saturating_sub(state.since)));
        let ago = since.map(|since| format!(" {}", ago(since))).unwrap_or_default();
        if !state.launched {
            return (Outcome::Loaded, format!("is loaded on {machine} and not started"));
        }
        if !["loaded", "merged", "stub", ""].contains(&state.load.as_str()) {
            let why = if state.reason.is_empty() { &state.load } else { &state.reason };
            return (Outcome::Failed, format!("cannot be started on {machine}: {why}"));
        }
        match state.active.as_str() {
            "active" if !state.reason.is_empty() => {
                (Outcome::Failed, format!("was restarted on {machine}{}", self.why()))
            }
            "active" | "reloading" | "refreshing" => (Outcome::Running, format!("runs on {machine}")),
            "failed" => (Outcome::Failed, format!("failed on {machine}{ago}{}", self.why())),
            "activating" if state.sub.starts_with("auto-restart") => {
                (Outcome::Failed, format!("failed on {machine}{ago} and is started again{}", self.why()))
            }
            "activating" => {
                let start = match since {
                    Some(since) => format!("has been starting on {machine} for {}", span(since)),
                    None => format!("is starting on {machine}"),
                };
                (Outcome::Starting, start + self.awaited())
            }
            _ if state.waits => {
                (Outcome::Starting, format!("waits on {machine} until units that it needs have started"))
            }
            "inactive" if !state.reason.is_empty() && !self.has_condition() => {
                (Outcome::Failed, format!("did not start on {machine}{}", self.why()))
            }
            "inactive" if !state.reason.is_empty() => {
                (Outcome::Finished, format!("was not started on {machine}: {}", state.reason))
            }
            "inactive" => (Outcome::Finished, format!("ended on {machine}{ago}")),
            other => (Outcome::Other, format!("is {other} on {machine}")),
        }
    }

    fn why(&self) -> String {
        let reason = &self.state.reason;
        let colon = if reason.is_empty() { "" } else { ": " };
        let name = self.unit.as_str();
        format!("{colon}{reason}; see `fleetctl journal {}`", name.strip_suffix(".service").unwrap_or(name))
    }

    /// Describes what a starting unit is still waiting for, as a clause to append to a sentence. Returns an empty
    /// string if there is nothing to add.
    fn awaited(&self) -> &'static str {
        let is_notify = || {
            let kind = self.options.values("Service", "Type").next_back();
            kind.is_some_and(|kind| kind.starts_with("notify"))
        };
        match self.state.sub.as_str() {
            "start-pre" => ": an ExecStartPre= command still runs",
            "start" if is_notify() => " and has not said that it is ready",
            "start-post" => ": an ExecStartPost= command still runs",
            _ => "",
        }
    }

    /// Returns whether the unit has a condition. A unit whose condition is not met is skipped, which is not a failure.
    fn has_condition(&self) -> bool {
        self.options.section("Unit").any(|option| option.name.starts_with("Condition"))
    }
}

fn ago(since: Duration) -> String {
    if since < Duration::from_secs(1) { "just now".to_owned() } else { format!("{} ago", span(since)) }
}

fn span(span: Duration) -> String {
    match span.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn report(unit: &str, text: &str, state: StateRecord) -> (Outcome, String) {
        let unit = unit.parse().expect("a valid name");
        let options = UnitOptions::parse(text).expect("parses");
        let state = StateRecord { load: "loaded".into(), launched: true, ..state };
        let seen = Seen { unit: &unit, options: &options, machine_id: "70ae", machine: "c", state: &state };
        let report = seen.report(1000 * SECOND);
        (report.outcome, report.sentence)
    }

    fn state(active: &str, sub: &str, seconds: u64, reason: &str) -> StateRecord {
        StateRecord {
            active: active.into(),
            sub: sub.into(),
            since: (1000 - seconds) * SECOND,
            reason: reason.into(),
            ..StateRecord::default()
        }
    }

    #[test]
    fn a_failure_is_reported_with_machine_time_and_reason() {
        let missing = "/usr/bin/dokcer does not exist (203)";
        let text = "[Service]\nExecStart=/usr/bin/dokcer run web:1\n";
        assert_eq!(
            report("bad.service", text, state("failed", "failed", 10, missing)),
            (
                Outcome::Failed,
                format!("bad.service failed on c 10 s ago: {missing}; see `fleetctl journal bad`")
            )
        );
        let again = report("bad@1.service", text, state("activating", "auto-restart", 0, ""));
        let expected =
            "bad@1.service failed on c just now and is started again; see `fleetctl journal bad@1`";
        assert_eq!(again, (Outcome::Failed, expected.to_owned()));
        let refused = report("bad.timer", text, state("inactive", "dead", 5, "Unit x not found."));
        let expected = "bad.timer did not start on c: Unit x not found.; see `fleetctl journal bad.timer`";
        assert_eq!(refused, (Outcome::Failed, expected.to_owned()));
    }

    #[test]
    fn a_start_says_what_it_waits_for() {
        let notify = "[Service]\nType=notify\nExecStart=/bin/sleep 99\n";
        assert_eq!(
            report("never.service", notify, state("activating", "start", 40, "")),
            (
                Outcome::Starting,
                "never.service has been starting on c for 40 s and has not said that it is ready".to_owned()
            )
        );
        let (outcome, pre) = report("a.service", notify, state("activating", "start-pre", 300, ""));
        assert_eq!(outcome, Outcome::Starting);
        assert_eq!(pre, "a.service has been starting on c for 5 min: an ExecStartPre= command still runs");
        let queued = StateRecord { waits: true, ..state("inactive", "dead", 0, "") };
        assert_eq!(report("a.service", notify, queued).0, Outcome::Starting);
    }

    #[test]
    fn what_is_well_is_not_called_a_failure() {
        let text = "[Unit]\nConditionPathExists=/x\n[Service]\nExecStart=/bin/true\n";
        for (state, expected) in [
            (state("active", "running", 0, ""), Outcome::Running),
            (state("inactive", "dead", 5, ""), Outcome::Finished),
            (state("inactive", "dead", 5, "a condition is not met"), Outcome::Finished),
            (state("deactivating", "stop-sigterm", 5, ""), Outcome::Other),
        ] {
            assert_eq!(report("a.service", text, state).0, expected);
        }
    }
}
