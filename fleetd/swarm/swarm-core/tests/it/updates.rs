//! Tests rolling updates and rollbacks.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use swarm_api::TaskState::Running;
use swarm_api::{SECOND, UpdateState};
use swarm_core::ServiceRecord;

use crate::world::{World, image, replicas};

fn four_replicas(config: Value) -> World {
    let mut world = World::new(2);
    let port = json!({ "EndpointSpec.Ports": [{ "TargetPort": 80 }] });
    world.create("web", &[replicas(4), port, json!({ "UpdateConfig": config })]);
    world.run(2);
    world
}

fn backends(world: &World) -> usize {
    world
        .state
        .endpoints
        .values()
        .filter(|endpoint| endpoint.ready && endpoint.name.starts_with("web"))
        .count()
}

#[test]
fn parallelism_and_delay_hold_although_the_leader_keeps_changing() {
    let mut world = four_replicas(json!({ "Parallelism": 2, "Delay": 20 * SECOND }));
    let endpoint = world.service("web").endpoint.clone();
    world.update("web", &[image("v2")]);
    for (updated, state) in
        [(2, UpdateState::Updating), (4, UpdateState::Updating), (4, UpdateState::Completed)]
    {
        world.run_checking(20, |world| {
            world.leader_dies_after = Some(world.revision as usize % 7);
            assert!(backends(world) >= 2);
        });
        assert_eq!(
            (world.running("web").matches("v2").count(), world.update_state("web")),
            (updated, Some(state))
        );
    }
    assert_eq!(world.service("web").endpoint, endpoint);
}

#[test]
fn start_first_never_loses_a_backend_even_when_it_rolls_back() {
    let mut world =
        four_replicas(json!({ "Parallelism": 1, "Order": "start-first", "FailureAction": "rollback" }));
    for (name, state) in [("v2", UpdateState::Completed), ("unhealthy", UpdateState::RollbackCompleted)] {
        world.update("web", &[image(name)]);
        world.run_checking(20, |world| assert_eq!(backends(world), 4));
        assert_eq!((world.running("web").matches("v2").count(), world.update_state("web")), (4, Some(state)));
    }
    assert_eq!(world.service("web").previous_spec, None);
}

#[test]
fn failures_beyond_the_ratio_trigger_the_action() {
    for (action, ratio, survivors, state) in [
        ("pause", 0.0, 3, UpdateState::Paused),
        ("pause", 0.5, 1, UpdateState::Paused),
        ("continue", 0.0, 0, UpdateState::Completed),
        ("rollback", 0.25, 4, UpdateState::RollbackCompleted),
    ] {
        let mut world =
            four_replicas(json!({ "Parallelism": 1, "FailureAction": action, "MaxFailureRatio": ratio }));
        world.update("web", &[image("missing")]);
        world.run(30);
        assert_eq!(
            (backends(&world), world.update_state("web")),
            (survivors, Some(state)),
            "{action} {ratio}"
        );
    }
}

#[test]
fn changes_that_tasks_do_not_notice_restart_nothing() {
    let mut world = four_replicas(json!({}));
    let patch = json!({
        "Labels.a": "b",
        "TaskTemplate.Placement.Constraints": ["node.role==worker"],
        "TaskTemplate.Resources.Limits": {},
        "TaskTemplate.RestartPolicy.Delay": 5 * SECOND,
    });
    world.update("web", &[patch]);
    world.run(5);
    assert_eq!((world.state.tasks.len(), world.tasks("web", Running).len()), (4, 4));
}

#[test]
fn a_new_constraint_moves_tasks_one_at_a_time() {
    let mut world = four_replicas(json!({ "Parallelism": 1 }));
    world.update("web", &[json!({ "TaskTemplate.Placement.Constraints": ["node.hostname != M0"] })]);
    world.run_checking(10, |world| assert!(backends(world) >= 3));
    assert_eq!((world.running("web").matches("m1").count(), world.state.tasks.len()), (4, 6));
}

#[test]
fn an_outdated_task_never_gets_the_password_of_the_new_registry() {
    let mut world = World::new(0);
    world.create("web", &[replicas(3), image("two.example/app")]);
    world.store(ServiceRecord { registry_auth: "two".into(), ..world.service("web").clone() });
    world.run(1);
    world.update("web", &[image("one.example/app")]);
    world.store(ServiceRecord { registry_auth: "one".into(), ..world.service("web").clone() });
    world.connect("m0");
    let mut pulls = BTreeSet::new();
    world.run_checking(10, |world| {
        let with_password = world.assignments.values().filter(|it| !it.registry_auth.is_empty());
        pulls.extend(with_password.map(|it| format!("{} for {}", it.registry_auth, it.container.image)));
    });
    assert_eq!(Vec::from_iter(pulls), ["one for one.example/app", "two for two.example/app"]);
}
