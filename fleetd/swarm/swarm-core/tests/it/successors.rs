//! Tests that a task with data has stopped before its replacement starts.

use serde_json::json;
use swarm_api::TaskState::{Failed, Shutdown};

use crate::world::{World, image, replicas};

#[test]
fn a_service_that_is_created_again_waits_for_the_tasks_of_the_removed_one() {
    for mode in [replicas(1), json!({ "Mode.Global": {} })] {
        let mut world = World::new(1);
        world.create("db", std::slice::from_ref(&mode));
        world.run(1);
        world.stalled.insert("m0".into());
        world.connect("m1");
        world.remove("db");
        world.create(
            "db",
            &[mode, image("v2"), json!({ "TaskTemplate.Placement.Constraints": ["node.hostname==m1"] })],
        );
        world.run(60);
        assert_eq!(world.running("db"), "v1@m0");
        assert!(world.why("db")[2].starts_with("  waits for task"), "{:?}", world.why("db"));
        world.stalled.clear();
        world.run(1);
        assert_eq!(world.running("db"), "v2@m1");
    }
}

#[test]
fn scaling_up_waits_for_replicas_that_were_given_up() {
    let mut world = World::new(2);
    world.create("db", &[replicas(2)]);
    world.run(1);
    world.stalled.insert("m1".into());
    world.update("db", &[replicas(0)]);
    world.run(1);
    world.update("db", &[replicas(1)]);
    world.run(10);
    assert_eq!(world.running("db"), "v1@m1");
    world.stalled.clear();
    world.run(1);
    assert_eq!(world.running("db"), "v1@m0");
}

#[test]
fn a_task_that_its_node_shut_down_moves_without_a_delay_or_an_attempt() {
    let mut world = World::new(1);
    let policy = json!({ "TaskTemplate.RestartPolicy": { "Condition": "on-failure", "MaxAttempts": 1 } });
    world.create("db", &[policy]);
    for _ in 0..3 {
        world.run(2);
        assert_eq!(world.running("db"), "v1@m0");
        world.end_containers(Shutdown);
    }
}

#[test]
fn only_the_newest_task_of_a_crash_loop_lists_the_attempts() {
    let mut world = World::new(1);
    world.create(
        "s",
        &[image("crash"), json!({ "TaskTemplate.RestartPolicy": { "Delay": 0, "MaxAttempts": 9 } })],
    );
    world.run(20);
    let lists: Vec<_> = world.tasks("s", Failed).iter().map(|task| task.restarts.len()).collect();
    assert_eq!(lists, [0, 0, 0, 0, 0, 0, 0, 0, 0, 9]);
}
