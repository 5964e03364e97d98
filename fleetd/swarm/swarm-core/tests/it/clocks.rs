//! Tests that waits last for their configured duration, even if the wall clock jumps.

use serde_json::json;
use swarm_api::TaskState::{Failed, Running};
use swarm_api::{SECOND, UpdateState};

use crate::world::{World, image, replicas};

const HOUR: i64 = 3600 * SECOND;

#[test]
fn a_task_created_while_the_clock_was_ahead_is_restarted() {
    let mut world = World::new(1);
    world.create("db", &[]);
    world.run(1);
    world.clock_step = -3 * HOUR;
    world.elect();
    for _ in 0..2 {
        world.end_containers(Failed);
        world.run(4);
        assert_eq!(world.running("db"), "");
        world.run(3);
        assert_eq!(world.running("db"), "v1@m0");
    }
}

#[test]
fn a_step_of_the_wall_clock_neither_shortens_nor_prolongs_a_delay() {
    for step in [-HOUR, HOUR] {
        let mut world = World::new(1);
        world.create("db", &[]);
        world.run(1);
        world.end_containers(Failed);
        world.run(1);
        world.clock_step = step;
        world.write([]);
        world.run(3);
        assert_eq!(world.running("db"), "");
        world.run(3);
        assert_eq!(world.running("db"), "v1@m0");
    }
}

#[test]
fn a_leader_whose_clock_is_behind_finishes_delays_and_updates() {
    let mut world = World::new(1);
    let policy = json!({ "TaskTemplate.RestartPolicy": { "MaxAttempts": 1, "Window": 20 * SECOND } });
    world.create("db", &[policy]);
    world.run(1);
    world.end_containers(Failed);
    world.create("web", &[replicas(2), json!({ "UpdateConfig": { "Parallelism": 1, "Delay": 5 * SECOND } })]);
    world.run(1);
    world.update("web", &[image("v2")]);
    world.run(2);
    world.clock_step = -HOUR;
    world.elect();
    world.run(21);
    assert_eq!((world.running("db"), world.running("web")), ("v1@m0".into(), "v2@m0 v2@m0".into()));
    assert_eq!(world.update_state("web"), Some(UpdateState::Completed));
    world.end_containers(Failed);
    world.run(7);
    assert_eq!(world.running("db"), "v1@m0", "the first attempt has left the window");
}

#[test]
fn the_heartbeat_decides_when_a_machine_is_lost() {
    let mut world = World::new(2);
    world.set_heartbeat(30 * SECOND);
    world.create("db", &[]);
    world.run(1);
    world.disconnect("m0");
    // The machine's lease, which has just expired, took the first 30 of the 82 seconds.
    world.run(50);
    assert!(swarm_core::admit::nodes::check_removal(&world.state, "m0", false).is_err());
    world.connect("m0");
    world.run(1);
    assert_eq!(world.state.tasks.len(), 1);
    world.disconnect("m0");
    world.run(20);
    assert!(!world.state.is_down("m0"));
    world.set_heartbeat(10 * SECOND);
    world.run(1);
    assert_eq!((world.state.is_down("m0"), world.tasks("db", Running).len()), (true, 2));
}
