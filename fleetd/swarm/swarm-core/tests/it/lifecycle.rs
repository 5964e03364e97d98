//! Tests scaling, restarts, jobs and lost machines.

use serde_json::json;
use swarm_api::SECOND;
use swarm_api::TaskState::{Complete, Failed, Orphaned, Rejected, Running};

use crate::world::{World, image, replicas};

#[test]
fn scaling_down_takes_from_the_fullest_machine() {
    let mut world = World::new(1);
    world.create("web", &[replicas(3)]);
    world.run(1);
    world.connect("m1");
    for count in [3, 4, 2] {
        world.update("web", &[replicas(count)]);
        world.run(1);
    }
    assert_eq!(world.running("web"), "v1@m0 v1@m1");
    assert_eq!((world.state.tasks.len(), world.update_state("web")), (2, None));
}

#[test]
fn restarts_follow_condition_attempts_and_window() {
    let outcome = |name, policy| {
        let mut world = World::new(1);
        world.create("s", &[image(name), json!({ "TaskTemplate.RestartPolicy": policy })]);
        world.run(60);
        (world.state.tasks.len(), world.state.tasks.values().any(|task| task.is_live()))
    };
    assert_eq!(outcome("crash", json!({})), (5, true));
    assert_eq!(outcome("batch", json!({})), (5, true));
    assert_eq!(outcome("crash", json!({ "Condition": "none" })), (1, false));
    assert_eq!(outcome("batch", json!({ "Condition": "on-failure" })), (1, false));
    assert_eq!(outcome("crash", json!({ "MaxAttempts": 6 })), (7, false));
    assert_eq!(outcome("crash", json!({ "MaxAttempts": 2, "Window": 8 * SECOND })), (3, true));
}

#[test]
fn a_rejected_task_is_tried_once_per_delay() {
    let mut world = World::new(1);
    world.create("s", &[image("missing")]);
    world.run(8);
    assert_eq!(world.tasks("s", Rejected).len(), 3);
    assert_eq!(world.why("s.1")[2], "  the restart delay ends in 3 s");
}

#[test]
fn a_machine_where_a_spec_keeps_failing_comes_last() {
    let mut world = World::new(2);
    world.create("s", &[]);
    world.run_checking(30, |world| {
        world.containers.iter_mut().filter(|(key, _)| key.0 == "m0").for_each(|(_, state)| *state = Failed);
    });
    assert_eq!(world.running("s"), "v1@m1");
}

#[test]
fn jobs_run_to_completion_and_again_after_an_update() {
    let mut world = World::new(2);
    world.create(
        "job",
        &[image("batch"), json!({ "Mode.ReplicatedJob": { "MaxConcurrent": 2, "TotalCompletions": 5 } })],
    );
    world.create("each", &[image("batch"), json!({ "Mode.GlobalJob": {} })]);
    for iteration in 0..2 {
        world.run_checking(10, |world| assert!(world.tasks("job", Running).len() <= 2));
        for (name, count) in [("job", 5), ("each", 2)] {
            let iterations: Vec<_> = world.tasks(name, Complete).iter().map(|task| task.generation).collect();
            assert_eq!(iterations, vec![iteration; count]);
            world.update(name, &[]);
        }
    }
}

#[test]
fn a_lost_machine_is_replaced_after_a_grace_period() {
    let mut world = World::new(2);
    world.create("web", &[replicas(2)]);
    world.run(1);
    world.disconnect("m0");
    world.run(1);
    assert_eq!(world.state.tasks.len(), 2);
    world.run(2);
    assert_eq!(world.running("web"), "v1@m0 v1@m1 v1@m1", "the lost task keeps its last state");
    assert_eq!(world.why("web")[0], "2 of 2 tasks running");
    world.write(swarm_core::admit::nodes::removal("m0"));
    world.connect("m0");
    world.run(1);
    assert_eq!((world.tasks("web", Orphaned).len(), world.state.nodes.len()), (1, 1));
}

#[test]
fn a_replacement_waits_for_a_slow_machine_that_fleet_drains() {
    let mut world = World::new(2);
    world.create("db", &[]);
    world.run(1);
    world.stalled.insert("m0".into());
    world.fleet.draining.insert("m0".into());
    world.write([]);
    world.run(120);
    assert_eq!(world.running("db"), "v1@m0");
    assert!(world.why("db")[2].starts_with("  waits for task"));
    world.stalled.clear();
    world.run(1);
    assert_eq!(world.running("db"), "v1@m1");
}
