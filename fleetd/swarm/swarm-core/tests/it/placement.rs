//! Tests where tasks are placed, and the reasons reported when they cannot be placed.

use serde_json::json;
use swarm_api::TaskState::{Failed, Pending};
use swarm_api::agent::AttachRequest;
use swarm_core::Change;
use swarm_core::placement::Reservation;

use crate::world::{GIB, World, replicas};

/// Returns three machines with a replica each, of which `missing` are not back from an outage of the store.
fn after_outage(missing: &[&str]) -> World {
    let mut world = World::new(3);
    world.create("web", &[replicas(3)]);
    world.run(3);
    world.elect_after_outage();
    missing.iter().for_each(|machine| world.disconnect(machine));
    world
}

#[test]
fn replicas_stay_spread_if_machines_boot_at_different_speeds_after_a_power_cut() {
    let mut world = after_outage(&["m1", "m2"]);
    world.end_containers(Failed);
    for machine in ["m1", "m2"] {
        world.run(12);
        world.connect(machine);
    }
    world.run(10);
    assert_eq!(world.running("web"), "v1@m0 v1@m1 v1@m2");
}

#[test]
fn machines_that_do_not_return_from_an_outage_are_given_up_and_a_single_one_at_once() {
    for (missing, seconds) in [(&["m2"][..], 6), (&["m1", "m2"], 36)] {
        let mut world = after_outage(missing);
        world.run(seconds - 2);
        assert!(!world.state.is_down("m2"));
        world.run(2);
        assert!(world.state.is_down("m2"));
    }
}

#[test]
fn a_preference_spreads_over_labels_before_machines() {
    let mut world = World::new(3);
    world.edit_node("m2", json!({ "Labels.zone": "b" }));
    let zones = json!([{ "Spread": { "SpreadDescriptor": "node.labels.zone" } }]);
    world.create("web", &[replicas(8), json!({ "TaskTemplate.Placement.Preferences": zones })]);
    world.run(1);
    assert_eq!(["m0", "m1", "m2"].map(|machine| world.running("web").matches(machine).count()), [2, 2, 4]);
}

#[test]
fn each_machine_has_its_reason_and_units_count() {
    let mut world = World::new(4);
    world.edit_node("m0", json!({ "Availability": "pause" }));
    world.fleet.reserved.insert("m1".into(), Reservation { memory: 3 << 30, nano_cpus: 0 });
    let needs = json!({
        "TaskTemplate.Resources.Reservations.MemoryBytes": 2 * GIB,
        "TaskTemplate.Placement.Constraints": ["node.hostname!=m2"],
        "EndpointSpec.Ports": [{ "TargetPort": 80, "PublishedPort": 80, "PublishMode": "host" }],
    });
    world.create("web", &[replicas(2), needs]);
    world.run(1);
    let expected = [
        "1 of 2 tasks running",
        "web.1: running on m3",
        "web.2: pending: no suitable node (1 node not available for new tasks; insufficient resources on 1 node; \
         scheduling constraints not satisfied on 1 node; host-mode port already in use on 1 node)",
        "  m0 has availability pause",
        "  m1 has 1024 MiB unreserved, 2048 MiB are needed",
        "  m2 does not satisfy node.hostname!=m2",
        "  m3 has another task on port 80/tcp",
    ];
    assert_eq!(world.why("web"), expected);
}

#[test]
fn an_engine_that_is_down_is_given_as_the_reason() {
    let mut world = World::new(1);
    let mut presence = world.state.presences["m0"].clone();
    presence.engine_down = true;
    world.write([Change::Presence("m0".into(), Some(presence))]);
    world.create("web", &[replicas(1)]);
    world.run(1);
    assert_eq!(world.why("web")[2], "  m0 has an engine that does not answer");
}

#[test]
fn generic_resources_are_handed_out_once() {
    let mut world = World::new(1);
    let mut presence = world.state.presences["m0"].clone();
    let gpus = ["a", "b", "c"].map(|id| json!({ "NamedResourceSpec": { "Kind": "gpu", "Value": id } }));
    presence.description.resources.generic_resources = serde_json::from_value(json!(gpus)).unwrap();
    world.write([Change::Presence("m0".into(), Some(presence))]);
    let two = json!([{ "DiscreteResourceSpec": { "Kind": "gpu", "Value": 2 } }]);
    world.create("s", &[replicas(2), json!({ "TaskTemplate.Resources.Reservations.GenericResources": two })]);
    world.run(1);
    let env: Vec<_> = world.assignments.values().flat_map(|assignment| &assignment.container.env).collect();
    assert_eq!(env, ["DOCKER_RESOURCE_GPU=a,b"]);
}

#[test]
fn a_task_waits_for_an_address_in_a_full_network() {
    let mut world = World::new(1);
    let network_id = world.create_network(
        json!({ "Name": "net", "Attachable": true, "IPAM.Config": [{ "Subnet": "10.9.0.0/29" }] }),
    );
    let key = ("m0".to_owned(), "container".to_owned());
    world.write([Change::AttachRequest(
        key.clone(),
        Some(AttachRequest { network_id, ..Default::default() }),
    )]);
    world.run(1);
    assert_eq!(world.state.grants[&key].grant, Ok([10, 9, 0, 2].into()));
    world.create("web", &[replicas(3), json!({ "Networks": [{ "Target": "net" }] })]);
    world.run(1);
    assert_eq!(world.tasks("web", Pending)[0].status.err, "could not find an available IP in network net");
    world.write([Change::AttachRequest(key, None)]);
    world.run(1);
    crate::checker::check_converged(&world, "web", 3);
}
