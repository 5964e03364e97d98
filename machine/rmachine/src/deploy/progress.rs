//! Decides from a service and its tasks whether the service has come up, is still starting, or has failed. It does no
//! I/O, and takes the time as an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use compose_core::{Condition, Lifetime};
use serde_json::Value;

use super::swarm::{id_of, text};

/// How long new tasks must stay up, unless the service sets its own monitor period.
const MONITOR: Duration = Duration::from_secs(5);
/// How often a replica may end before that counts as a crash loop.
const MAX_CRASHES: u64 = 3;
/// How long a service that only has to be started may keep others waiting for its health check.
const START_PERIOD: Duration = Duration::from_secs(30);
/// Part of the error of a task whose constraints rule out the machine with its data. Waiting does not help that task.
pub(super) const RULED_OUT: &str = " and does not satisfy ";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum State {
    /// Some tasks do not run yet.
    Starting,
    /// All tasks run and are healthy, but not for long enough.
    Ready,
    /// The tasks have stayed up, or have exited with 0.
    Settled,
    Failed(Fault),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Fault {
    /// What happened, as the rest of a sentence that begins with the service.
    pub(super) text: String,
    /// The task whose output may explain the fault.
    pub(super) task: Option<Value>,
}

/// What has been seen of one service.
pub(super) struct Progress {
    lifetime: Lifetime,
    /// Whether the service's `UpdateStatus` is about this deployment.
    is_updated: bool,
    /// The tasks that ran before, and need not be monitored.
    proven: BTreeSet<String>,
    ended_before: BTreeSet<String>,
    /// The tasks that ended while another service was still starting.
    excused: BTreeSet<String>,
    /// The tasks that have ended, by replica. The swarm itself keeps only a few.
    crashes: BTreeMap<String, BTreeSet<String>>,
    last_crash: Option<Value>,
    /// The tasks that are up, and since when.
    up: Option<(BTreeSet<String>, Duration)>,
    /// When a container was first seen to wait for its health check.
    started_at: Option<Duration>,
    pub(super) state: State,
}

impl Progress {
    /// Begins to follow a service that had the tasks `earlier`.
    pub(super) fn new(lifetime: Lifetime, is_updated: bool, earlier: &[Value]) -> Self {
        let ids = |test: fn(&Value) -> bool| {
            earlier.iter().filter(move |it| test(it)).map(|it| id_of(it).to_owned())
        };
        Self {
            lifetime,
            is_updated,
            proven: ids(is_running).collect(),
            ended_before: ids(has_ended).collect(),
            excused: BTreeSet::new(),
            crashes: BTreeMap::new(),
            last_crash: None,
            up: None,
            started_at: None,
            state: State::Starting,
        }
    }

    /// Returns whether a service that depends on this one may start.
    pub(super) fn satisfies(&self, condition: Condition, now: Duration) -> bool {
        match (&self.state, condition) {
            (State::Settled, _) | (State::Ready, Condition::Started | Condition::Healthy) => true,
            (State::Starting, Condition::Started) => {
                self.started_at.is_some_and(|it| now >= it + START_PERIOD)
            }
            _ => false,
        }
    }

    /// Returns whether a task had not ended before the deployment.
    pub(super) fn is_new(&self, task: &Value) -> bool {
        !self.ended_before.contains(id_of(task))
    }

    /// Returns whether the service is on its way up without a fault, so that others may still be failing to reach it.
    pub(super) fn is_coming_up(&self) -> bool {
        self.state == State::Starting && self.last_crash.is_none() && self.lifetime != Lifetime::Once
    }

    /// Updates the state. `tasks` are those with the service's present spec. With `is_lenient`, a task that ends and is
    /// restarted does not count, because it may only be waiting for another service.
    pub(super) fn observe(&mut self, service: &Value, tasks: &[Value], now: Duration, is_lenient: bool) {
        if tasks.iter().any(|task| matches!(text(&task["Status"]["State"]), "starting" | "running")) {
            self.started_at.get_or_insert(now);
        }
        self.state = match self.find_fault(service, tasks, is_lenient) {
            Some(text) => State::Failed(Fault { text, task: self.last_crash.clone() }),
            None => self.readiness(service, tasks, now),
        };
    }

    fn find_fault(&mut self, service: &Value, tasks: &[Value], is_lenient: bool) -> Option<String> {
        let policy = &service["Spec"]["TaskTemplate"]["RestartPolicy"];
        let may_exit =
            is_job(&service["Spec"]) || matches!(text(&policy["Condition"]), "none" | "on-failure");
        let attempts = match policy["MaxAttempts"].as_u64() {
            _ if policy["Condition"] == "none" => Some(1),
            Some(restarts @ 1..) => Some(restarts.saturating_add(1)),
            _ => None,
        };
        for task in tasks {
            let is_crash = match text(&task["Status"]["State"]) {
                "failed" | "rejected" => true,
                "complete" => !may_exit && task["Status"]["ContainerStatus"].is_object(),
                "shutdown" | "orphaned" => is_job(&service["Spec"]) && attempts == Some(1),
                _ => false,
            };
            let id = id_of(task).to_owned();
            if !is_crash || !self.is_new(task) || self.excused.contains(&id) {
                continue;
            }
            let is_counted = self.crashes.values().any(|ids| ids.contains(&id));
            if is_lenient && attempts.is_none() && !is_counted {
                self.excused.insert(id);
                self.last_crash = Some(task.clone());
            } else if self.crashes.entry(replica_of(task)).or_default().insert(id) {
                self.last_crash = Some(task.clone());
            }
        }
        let mut errors =
            tasks.iter().filter(|task| !has_ended(task)).map(|task| text(&task["Status"]["Err"]));
        if let Some(error) = errors.find(|it| it.starts_with("waits for") && it.contains(RULED_OUT)) {
            return Some(error.to_owned());
        }
        let reason = self.last_crash.as_ref().map(reason_of);
        let count = self.crashes.values().map(BTreeSet::len).max().unwrap_or(0) as u64;
        if count >= attempts.unwrap_or(MAX_CRASHES) {
            let how = if count == 1 { "has failed".to_owned() } else { format!("has failed {count} times") };
            return Some(format!("{how}: {}", reason.unwrap_or_default()));
        }
        let is_rolling_back = service["UpdateStatus"]["State"] == "rollback_started";
        let has_stopped = is_rolling_back || engine_cli::converged_tasks(service, tasks).is_err();
        (self.is_updated && has_stopped).then(|| {
            format!("has failed: {}", reason.as_deref().unwrap_or(text(&service["UpdateStatus"]["Message"])))
        })
    }

    fn readiness(&mut self, service: &Value, tasks: &[Value], now: Duration) -> State {
        let mut up = tasks_up(service, tasks);
        if up.is_none() && is_job(&service["Spec"]) && self.lifetime == Lifetime::MayEnd {
            let running: BTreeSet<_> =
                tasks.iter().filter(|it| is_running(it)).map(|it| id_of(it).to_owned()).collect();
            up = (!running.is_empty()).then_some(running);
        }
        let Some(up) = up else {
            self.up = None;
            return State::Starting;
        };
        let since = self.up.as_ref().filter(|(before, _)| *before == up).map_or(now, |(_, since)| *since);
        let monitor =
            service["Spec"]["UpdateConfig"]["Monitor"].as_u64().map_or(MONITOR, Duration::from_nanos);
        let has_lasted = up.is_subset(&self.proven) || now >= since + monitor;
        self.up = Some((up, since));
        let is_rolling = matches!(text(&service["UpdateStatus"]["State"]), "updating" | "rollback_started");
        if has_lasted && !is_rolling { State::Settled } else { State::Ready }
    }
}

/// Returns the tasks that must stay up, or `None` if some are missing. How an update has ended does not matter.
pub(super) fn tasks_up(service: &Value, tasks: &[Value]) -> Option<BTreeSet<String>> {
    let mut service = service.clone();
    service["UpdateStatus"] = Value::Null;
    engine_cli::converged_tasks(&service, tasks).ok().flatten()
}

pub(super) fn is_job(spec: &Value) -> bool {
    spec["Mode"]["ReplicatedJob"].is_object() || spec["Mode"]["GlobalJob"].is_object()
}

pub(super) fn is_running(task: &Value) -> bool {
    task["Status"]["State"] == "running"
}

pub(super) fn has_ended(task: &Value) -> bool {
    matches!(
        text(&task["Status"]["State"]),
        "complete" | "failed" | "rejected" | "shutdown" | "orphaned" | "remove"
    )
}

fn replica_of(task: &Value) -> String {
    task["Slot"].as_u64().map_or_else(|| text(&task["NodeID"]).to_owned(), |slot| slot.to_string())
}

fn reason_of(task: &Value) -> String {
    match (text(&task["Status"]["Err"]), text(&task["Status"]["State"])) {
        ("", "complete") => "it exits with 0 and is restarted; `restart: \"no\"` runs it once".to_owned(),
        ("", _) => "its task was stopped before it had finished".to_owned(),
        (error, _) => error.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(running: u64) -> Value {
        json!({ "Spec": { "Mode": { "Replicated": {} } }, "ServiceStatus": { "DesiredTasks": 1, "RunningTasks": running } })
    }

    fn task(id: &str, state: &str) -> Value {
        let error = if state == "failed" { "task: non-zero exit (3)" } else { "" };
        json!({ "ID": id, "Slot": 1, "DesiredState": "running", "Status": { "State": state, "Err": error } })
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_new_task_is_ready_at_once_and_settles_after_the_monitor_period() {
        let mut progress = Progress::new(Lifetime::Server, false, &[]);
        progress.observe(&service(0), &[task("a", "starting")], at(0), false);
        assert!(
            !progress.satisfies(Condition::Started, at(1)) && progress.satisfies(Condition::Started, at(30))
        );
        assert!(!progress.satisfies(Condition::Healthy, at(30)));
        progress.observe(&service(1), &[task("a", "running")], at(1), false);
        assert!(
            progress.satisfies(Condition::Healthy, at(1)) && !progress.satisfies(Condition::Completed, at(1))
        );
        progress.observe(&service(1), &[task("a", "failed"), task("b", "running")], at(6), false);
        assert_eq!(progress.state, State::Ready);
        progress.observe(&service(1), &[task("b", "running")], at(11), false);
        assert_eq!(progress.state, State::Settled);
    }

    #[test]
    fn a_constraint_against_the_machine_of_the_data_fails_at_once() {
        for (condition, has_failed) in [("is down", false), ("does not satisfy node.hostname==a", true)] {
            let mut waiting = task("a", "pending");
            waiting["Status"]["Err"] =
                format!("waits for b, which has its volume rows and {condition}").into();
            let mut progress = Progress::new(Lifetime::Server, true, &[]);
            progress.observe(&service(0), &[waiting], at(0), false);
            assert_eq!(matches!(progress.state, State::Failed(_)), has_failed);
        }
    }

    #[test]
    fn a_task_that_ran_before_is_not_monitored() {
        let tasks = [task("old", "failed"), task("a", "running")];
        let mut progress = Progress::new(Lifetime::Server, true, &tasks);
        progress.observe(&service(1), &tasks, at(0), false);
        assert_eq!(progress.state, State::Settled);
    }

    #[test]
    fn the_third_crash_fails_unless_another_service_was_still_starting() {
        let mut progress = Progress::new(Lifetime::Server, false, &[]);
        for (id, is_lenient) in [("a", true), ("b", true), ("c", false), ("d", false), ("d", false)] {
            progress.observe(&service(0), &[task(id, "failed")], at(0), is_lenient);
            assert_eq!(progress.state, State::Starting);
        }
        progress.observe(&service(0), &[task("e", "failed")], at(0), false);
        let text = "has failed 3 times: task: non-zero exit (3)".to_owned();
        assert_eq!(progress.state, State::Failed(Fault { text, task: Some(task("e", "failed")) }));
    }

    #[test]
    fn only_this_deployments_update_can_have_failed() {
        for state in ["paused", "rollback_started", "rollback_completed"] {
            let mut service = service(1);
            service["UpdateStatus"] = json!({ "State": state, "Message": "why" });
            for is_updated in [false, true] {
                let mut progress = Progress::new(Lifetime::Server, is_updated, &[]);
                progress.observe(&service, &[task("a", "running")], at(0), false);
                assert_eq!(matches!(progress.state, State::Failed(_)), is_updated, "{state}");
            }
        }
    }

    #[test]
    fn a_job_must_complete_unless_it_may_also_keep_running() {
        let state = |lifetime, state: &str| {
            let job = json!({
                "Spec": { "Mode": { "ReplicatedJob": {} }, "TaskTemplate": { "RestartPolicy": { "Condition": "none" } } },
                "ServiceStatus": { "CompletedTasks": u64::from(state == "complete") },
            });
            let mut progress = Progress::new(lifetime, true, &[]);
            progress.observe(&job, &[task("a", state)], at(0), true);
            progress.observe(&job, &[task("a", state)], at(60), true);
            progress.state
        };
        assert_eq!(state(Lifetime::Once, "running"), State::Starting);
        assert_eq!(state(Lifetime::Once, "complete"), State::Settled);
        assert_eq!(state(Lifetime::MayEnd, "running"), State::Settled);
        assert!(matches!(state(Lifetime::Once, "failed"), State::Failed(_)));
        assert!(matches!(state(Lifetime::Once, "shutdown"), State::Failed(_)));
    }
}
