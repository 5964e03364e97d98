//! The judgements that the browser tests do not reach.

use fleet_registry::{Change, MachineRecord, Snapshot, StateRecord};
use fleet_unit::TargetState;
use serde_json::{Value, from_value, json};

use super::*;
use crate::observed::{EngineChange, Observation};

#[test]
fn a_stopped_container_is_distinguished_from_a_failed_one() {
    for (state, health, reason) in [
        (json!({"Status": "exited", "ExitCode": 137}), Health::Idle, "137"),
        (json!({"Status": "exited", "ExitCode": 137, "OOMKilled": true}), Health::Failed, "out of memory"),
        (json!({"Status": "created", "Error": "port is taken"}), Health::Failed, "port is taken"),
        (json!({"Status": "restarting", "ExitCode": 2}), Health::Failed, "code 2"),
        (
            json!({"Status": "running", "Health": {"Status": "unhealthy", "Log": [{"Output": "503\n"}]}}),
            Health::Failed,
            "503",
        ),
    ] {
        let status = containers::status(&from_value(state).unwrap());
        assert!(status.health == health && status.reason.contains(reason), "{status:?}");
    }
}

#[test]
fn a_unit_that_is_not_as_desired_has_a_reason_and_a_next_step() {
    for (active, sub, reason, health) in [
        ("activating", "auto-restart", "", Health::Failed),
        ("activating", "start-pre", "", Health::Warning),
        ("inactive", "dead", "Unit x not found.", Health::Failed),
        ("inactive", "dead", "a condition is not met", Health::Idle),
        ("active", "exited", "", Health::Ok),
    ] {
        let state = StateRecord {
            active: active.into(),
            sub: sub.into(),
            reason: reason.into(),
            launched: true,
            ..StateRecord::default()
        };
        let status = units::reported(&state, TargetState::Launched);
        assert_eq!(status.health, health, "{status:?}");
        assert_eq!(
            health >= Health::Warning,
            !status.reason.is_empty() && !status.next.is_empty(),
            "{status:?}"
        );
    }
}

fn service_status(service: Value, task: Value) -> Status {
    let node = json!({"ID": "n", "Description": {"Hostname": "a"}, "Status": {"State": "down"}});
    let task = from_value(json!({"NodeID": "n", "Status": task})).unwrap();
    services::status(&from_value(service).unwrap(), &[&task], &[from_value(node).unwrap()])
}

#[test]
fn a_service_is_judged_by_its_tasks() {
    let one = json!({"ServiceStatus": {"DesiredTasks": 1, "RunningTasks": 1}});
    assert_eq!(service_status(one.clone(), json!({"State": "running"})).state, "0 of 1 running");
    assert_eq!(
        service_status(one, json!({"State": "failed", "Err": "exit 3"})).reason,
        "Last failure, on a: exit 3"
    );
    let job = json!({"Spec": {"Mode": {"ReplicatedJob": {}}}, "ServiceStatus": {"DesiredTasks": 1, "CompletedTasks": 1}});
    assert_eq!(service_status(job, json!({"State": "complete"})).state, "completed");
    assert_eq!(
        service_status(json!({"UpdateStatus": {"State": "paused"}}), json!({})).health,
        Health::Failed
    );
}

#[test]
fn a_machine_stays_until_it_is_removed() {
    let mut observed = Observed::default();
    let mut state_after = |observation| {
        observed.apply(observation, 7);
        derive(&observed, 9).1.pop().map(|row| row.status.state)
    };
    let machines = [("m".to_owned(), MachineRecord::default())].into();
    assert_eq!(
        state_after(Observation::Registry(Snapshot { machines, ..Snapshot::default() })).unwrap(),
        "running"
    );
    assert_eq!(state_after(Observation::Disk("m".into(), 97)).unwrap(), "low on disk");
    assert_eq!(state_after(Observation::Registry(Snapshot::default())).unwrap(), "lost");
    assert_eq!(state_after(Observation::RegistryChanged(vec![Change::Removed("m".into(), true)])), None);
}

#[test]
fn a_machine_shows_the_cause_that_it_reports_until_that_ends() {
    let mut observed = Observed::default();
    let mut status_after = |observation| {
        observed.apply(observation, 7);
        derive(&observed, 9).1.pop().map(|row| (row.status.state, row.status.reason, row.status.next))
    };
    let topology =
        crate::Topology { machines: [("m".to_owned(), Default::default())].into(), ..Default::default() };
    let engine = |change| Observation::Engine("m".into(), change);
    status_after(Observation::Topology(topology, ["m".to_owned()].into()));
    status_after(engine(EngineChange::Connected(Vec::new())));
    assert_eq!(status_after(engine(EngineChange::Problem("It expired.".into()))).unwrap().1, "It expired.");
    let problems = vec![fleet_api::health::Problem::new("disk", "the disk is full", "`prune` helps")];
    assert_eq!(
        status_after(Observation::Problems([("m".to_owned(), problems)].into())).unwrap(),
        ("disk full".into(), "The disk is full.".into(), "`prune` helps.".into())
    );
    status_after(Observation::Problems(Default::default()));
    assert_eq!(status_after(engine(EngineChange::Problem(String::new()))).unwrap().0, "running");
}
