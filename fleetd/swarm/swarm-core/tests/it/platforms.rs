//! Tests swarms whose nodes have different architectures.

use serde_json::{Value, json};
use swarm_api::TaskState::{Pending, Rejected, Running};
use swarm_api::{Platform, UpdateState};
use swarm_core::Change;

use crate::world::{World, image, replicas};

const X86: &str = "x86_64";
const ARM: &str = "aarch64";

fn world(architectures: &[&str]) -> World {
    let mut world = World::new(architectures.len());
    for (number, architecture) in architectures.iter().enumerate() {
        let machine = format!("m{number}");
        let mut presence = world.state.presences[&machine].clone();
        presence.description.platform = Platform { architecture: (*architecture).into(), os: "linux".into() };
        world.write([Change::Presence(machine, Some(presence))]);
    }
    world
}

fn listed(architecture: &str) -> Value {
    json!({ "TaskTemplate.Placement.Platforms": [{ "Architecture": architecture, "OS": "linux" }] })
}

fn global() -> Value {
    json!({ "Mode": { "Global": {} } })
}

fn machines(world: &World, service: &str) -> Vec<String> {
    let mut all: Vec<_> =
        world.tasks(service, Running).iter().filter_map(|task| task.machine.clone()).collect();
    all.sort();
    all
}

#[test]
fn listed_platforms_and_both_spellings_of_a_constraint_choose_the_nodes() {
    let mut world = world(&[X86, ARM, X86]);
    let constraint = |text: &str| json!({ "TaskTemplate.Placement.Constraints": [text] });
    world.create("a", &[replicas(2), listed("arm64")]);
    world.create("b", &[replicas(2), constraint("node.platform.arch==arm64")]);
    world.create("c", &[replicas(2), constraint("node.platform.arch!=x86_64")]);
    world.run(1);
    for service in ["a", "b", "c"] {
        assert_eq!(machines(&world, service), ["m1", "m1"], "{service}");
    }
}

#[test]
fn a_task_that_went_to_the_wrong_architecture_moves_once_whatever_its_restart_policy() {
    let mut world = world(&[ARM, ARM, ARM, X86]);
    let once = json!({ "TaskTemplate.RestartPolicy.Condition": "none" });
    world.create("web", &[replicas(1), image("only/x86_64"), once]);
    world.run(2);
    assert_eq!(machines(&world, "web"), ["m3"]);
    assert_eq!(world.tasks("web", Rejected).len(), 1);
}

#[test]
fn an_image_that_runs_nowhere_is_tried_once_on_each_node_until_an_update() {
    let mut world = world(&[X86; 7]);
    world.create("web", &[replicas(1), image("only/aarch64")]);
    world.run(120);
    assert_eq!((world.tasks("web", Rejected).len(), world.tasks("web", Pending).len()), (7, 1));
    let why = world.why("web");
    assert_eq!(why[1], "web.1: pending: no suitable node (unsupported platform on 7 nodes)");
    assert_eq!(why[2], "  m0 is linux/x86_64, which the image does not support");
    world.update("web", &[image("only/x86_64")]);
    world.run(30);
    assert_eq!(world.tasks("web", Running).len(), 1);
    assert!(world.tasks("web", Rejected).len() < 7, "the history is pruned again");
}

#[test]
fn an_update_fails_only_if_no_architecture_can_run_the_image() {
    let mut world = world(&[X86, ARM]);
    world.create("web", &[replicas(4)]);
    world.run(1);
    world.update("web", &[image("only/aarch64")]);
    world.run(60);
    assert_eq!(world.update_state("web"), Some(UpdateState::Completed));
    assert_eq!(machines(&world, "web"), ["m1"; 4]);
    world.update("web", &[image("only/s390x")]);
    world.run(60);
    assert_eq!(world.update_state("web"), Some(UpdateState::Paused));
    assert_eq!(world.tasks("web", Running).len(), 3);
}

#[test]
fn a_global_service_leaves_out_the_nodes_that_cannot_run_it() {
    for only_x86 in [listed("amd64"), image("only/x86_64")] {
        let mut world = world(&[X86, ARM, X86]);
        world.create("web", &[global()]);
        world.run(1);
        for force in 1..=2 {
            world.update("web", &[only_x86.clone(), json!({ "TaskTemplate.ForceUpdate": force })]);
            world.run(60);
            assert_eq!(world.update_state("web"), Some(UpdateState::Completed));
            assert_eq!(machines(&world, "web"), ["m0", "m2"]);
            assert!(world.tasks("web", Rejected).len() <= force && world.tasks("web", Pending).is_empty());
        }
        let why = world.why("web");
        assert_eq!(why[0], "2 of 2 tasks running, update completed");
        assert_eq!(why[why.len() - 1], "no new task: m1 is linux/aarch64, which the image does not support");
    }
}
