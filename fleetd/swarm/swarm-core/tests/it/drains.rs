//! Tests that a drain follows each service's update order and parallelism, and always finishes.

use serde_json::{Value, json};
use swarm_api::TaskState::{Failed, Running, Starting};

use crate::world::{World, replicas, volume};

/// Creates a swarm with four replicas on the machine `m0` and none on `m1`.
fn crowded(order: &str, parallelism: u64, more: Value) -> World {
    let mut world = World::new(1);
    let settings = json!({
        "UpdateConfig": { "Order": order, "Parallelism": parallelism },
        "EndpointSpec.Ports": [{ "TargetPort": 80 }],
    });
    world.create("web", &[replicas(4), settings, more]);
    world.run(2);
    world.connect("m1");
    world.run(1);
    world
}

fn serving(world: &World) -> usize {
    world.state.endpoints.values().filter(|it| it.ready && it.name.starts_with("web")).count()
}

#[test]
fn replicas_leave_in_their_order_and_parallelism_under_any_number_of_leaders() {
    for (order, parallelism, fewest_serving, most_live) in [
        ("stop-first", 1, 3, 4),
        ("stop-first", 2, 2, 4),
        ("stop-first", 0, 0, 4),
        ("start-first", 1, 4, 5),
        ("start-first", 3, 4, 7),
    ] {
        let mut world = crowded(order, parallelism, json!({}));
        world.edit_node("m0", json!({ "Availability": "drain" }));
        let mut seen = (4, 4);
        world.run_checking(10, |world| {
            let live = world.state.tasks.values().filter(|task| task.is_live()).count();
            seen = (serving(world).min(seen.0), live.max(seen.1));
            world.elect();
        });
        assert_eq!(seen, (fewest_serving, most_live), "{order} {parallelism}");
        assert_eq!(world.running("web"), ["v1@m1"; 4].join(" "));
        assert_eq!(world.update_state("web"), None);
    }
}

#[test]
fn replicas_that_fit_nowhere_else_stop() {
    for order in ["stop-first", "start-first"] {
        let mut world =
            crowded(order, 1, json!({ "TaskTemplate.Placement.Constraints": ["node.hostname==m0"] }));
        world.set_lock(Some("m0"));
        world.run(2);
        assert_eq!(world.running("web"), "");
        world.set_lock(None);
        world.run(2);
        assert_eq!(serving(&world), 4);
    }
}

fn fail_starts(world: &mut World) {
    world.containers.values_mut().filter(|state| **state == Starting).for_each(|state| *state = Failed);
}

#[test]
fn replacements_that_fail_hold_a_drain_up_for_five_minutes() {
    for (order, expected) in [("stop-first", 3), ("start-first", 4)] {
        let mut world = crowded(order, 1, json!({}));
        world.set_lock(Some("m0"));
        world.run_checking(295, fail_starts);
        assert_eq!(serving(&world), expected);
        assert!(world.why("web.4")[2].contains("its machine is drained"));
        world.run_checking(10, fail_starts);
        assert_eq!(world.running("web"), "");
    }
}

#[test]
fn a_drain_does_not_retry_beyond_the_restart_policy_for_ever() {
    let mut world = crowded("start-first", 0, json!({ "TaskTemplate.RestartPolicy.MaxAttempts": 1 }));
    world.set_lock(Some("m0"));
    world.run_checking(30, fail_starts);
    assert!(world.state.tasks.values().all(|task| !task.is_live()));
}

#[test]
fn a_database_serves_until_the_others_have_moved() {
    let mut world = World::new(1);
    world.create("web", &[replicas(3)]);
    world.create("db", &[volume("data")]);
    world.run(2);
    world.connect("m1");
    world.set_lock(Some("m0"));
    world.run_checking(10, |world| {
        assert!(world.running("db") == "v1@m0" || world.running("web") == "v1@m1 v1@m1 v1@m1");
    });
    assert!(world.tasks("db", Running).is_empty());
}
