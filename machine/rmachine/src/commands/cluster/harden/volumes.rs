//! Finds the services of release 0.5.0 or earlier that endanger their volumes, and corrects their specs. It does no I/O.
//!
//! Neither a service's labels nor its update order belong to its tasks, so the correction restarts nothing.

use serde_json::{Value, json};
use swarm_api::ServiceSpec;
use swarm_api::volumes::DEFAULT_POLICY_LABEL;
use swarm_core::admit::services::normalised;

/// What a service lacks.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Risks {
    /// Its replicas start without their data when their machine is lost or drained.
    pub(super) moves: bool,
    /// A replica has moved already. With the new policy, it would wait for the volume that it has now.
    pub(super) has_moved: bool,
    /// Its updates give a volume two writers.
    pub(super) overlaps: bool,
}

/// Judges a service. In `notes`, a manager's messages about volumes, the key `SERVICE` marks the earlier policy, and the
/// keys `SERVICE.SLOT` describe replicas.
pub(super) fn risks(spec: &Value, notes: &Value) -> Risks {
    let name = spec["Name"].as_str().unwrap_or_default();
    let moves = notes[name].is_string();
    let has_left_data = |(slot, note): (&String, &Value)| {
        slot.split_once('.').is_some_and(|(service, _)| service == name)
            && note.as_str().is_some_and(|note| note.starts_with("data stayed"))
    };
    let has_moved = moves && notes.as_object().into_iter().flatten().any(has_left_data);
    Risks { moves, has_moved, overlaps: overlaps(spec) }
}

/// Returns the spec with which an update ends the [`Risks`].
pub(super) fn corrected(spec: &Value) -> Value {
    let mut spec = if overlaps(spec) { with_stop_first(spec) } else { spec.clone() };
    spec["Labels"][DEFAULT_POLICY_LABEL] = json!("true");
    spec
}

/// Returns whether the swarm would refuse the spec of a new service because of its order.
fn overlaps(spec: &Value) -> bool {
    let is_accepted = |spec: &Value| {
        swarm_api::decode::<ServiceSpec>(spec.to_string().as_bytes()).and_then(normalised).is_ok()
    };
    !is_accepted(spec) && is_accepted(&with_stop_first(spec))
}

fn with_stop_first(spec: &Value) -> Value {
    let mut spec = spec.clone();
    for section in ["UpdateConfig", "RollbackConfig"] {
        if spec[section]["Order"] == "start-first" {
            spec[section]["Order"] = json!("stop-first");
        }
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;

    fn database(is_read_only: bool) -> Value {
        let mount = json!({ "Type": "volume", "Source": "data", "Target": "/d", "ReadOnly": is_read_only });
        json!({
            "Name": "db",
            "TaskTemplate": { "ContainerSpec": { "Image": "postgres", "Mounts": [mount] } },
            "UpdateConfig": { "Order": "start-first" },
        })
    }

    #[test]
    fn only_an_order_that_gives_two_writers_is_changed() {
        for (is_read_only, order) in [(false, "stop-first"), (true, "start-first")] {
            let spec = database(is_read_only);
            assert_eq!(risks(&spec, &Value::Null), Risks { overlaps: !is_read_only, ..Risks::default() });
            let corrected = corrected(&spec);
            assert_eq!(corrected["UpdateConfig"]["Order"], order);
            assert_eq!(corrected["TaskTemplate"], spec["TaskTemplate"]);
        }
    }

    #[test]
    fn a_replica_that_has_left_its_data_is_noticed() {
        let with_note_on = |slot: &str| {
            let notes = json!({ "db": "starts without its data", slot: "data stayed on b (volume data)" });
            risks(&database(true), &notes)
        };
        assert_eq!(with_note_on("db2.1"), Risks { moves: true, ..Risks::default() });
        assert!(with_note_on("db.1").has_moved);
    }
}
