//! Injects random faults and requests, then lets the swarm recover and checks that nothing is lost, duplicated or left
//! over.
//!
//! Set `SWARM_SEEDS=n` to run more seeds, and `SWARM_SEED=n` to start at seed `n`.

use rand::prelude::*;
use serde_json::json;
use swarm_api::{SECOND, TaskState};
use swarm_core::Mode;
use swarm_core::admit::services;

use crate::checker::check_converged;
use crate::world::{GIB, World, image, replicas, seeds, volume};

const MACHINES: [&str; 4] = ["m0", "m1", "m2", "m3"];
const SERVICES: [&str; 4] = ["web", "db", "files", "agent"];

#[test]
fn no_task_is_lost_or_duplicated() {
    for seed in seeds() {
        let mut world = deploy();
        let mut random = StdRng::seed_from_u64(seed);
        world.run_checking(40, |world| {
            world.leader_dies_after = random.random_bool(0.3).then(|| random.random_range(0..6));
            inject_fault(world, &mut random);
            make_request(world, &mut random);
        });
        heal(&mut world);
        check(&mut world);
    }
}

fn deploy() -> World {
    let mut world = World::new(MACHINES.len());
    world.create_network(json!({ "Name": "net", "IPAM.Config": [{ "Subnet": "10.9.0.0/27" }] }));
    let common = json!({
        "TaskTemplate.Networks": [{ "Target": "net" }],
        "TaskTemplate.RestartPolicy.Delay": SECOND,
        "UpdateConfig": { "Parallelism": 2, "FailureAction": "rollback", "Monitor": SECOND },
    });
    let web = json!({ "UpdateConfig.Order": "start-first", "EndpointSpec.Ports": [{ "TargetPort": 80 }] });
    let db = json!({ "TaskTemplate.Resources.Reservations.MemoryBytes": 2 * GIB });
    world.create("web", &[common.clone(), replicas(4), web]);
    world.create("db", &[common.clone(), replicas(3), db]);
    world.create("files", &[common.clone(), replicas(2), volume("files")]);
    world.create("agent", &[common, json!({ "Mode.Global": {} })]);
    world.create(
        "job",
        &[image("batch"), json!({ "Mode.ReplicatedJob": { "MaxConcurrent": 1, "TotalCompletions": 8 } })],
    );
    world
}

fn inject_fault(world: &mut World, random: &mut StdRng) {
    let machine = *MACHINES.choose(random).unwrap();
    let containers =
        world.containers.iter_mut().filter(|(key, state)| key.0 == machine && !state.is_terminal());
    match random.random_range(0..30) {
        0 => world.disconnect(machine),
        1 => {
            containers.for_each(|(_, state)| *state = TaskState::Failed);
            world.disconnect(machine);
        }
        2..8 => world.connect(machine),
        8..10 => containers.choose(random).into_iter().for_each(|(_, state)| *state = TaskState::Failed),
        10 => drop(world.stalled.insert(machine.to_owned())),
        11..14 => world.stalled.clear(),
        14 => world.clock_step += random.random_range(-3..3) * SECOND,
        15 => world.clock_step += random.random_range(-3..3) * 3600 * SECOND,
        16 => {
            containers.for_each(|(_, state)| *state = TaskState::Shutdown);
            world.disconnect(machine);
        }
        17 => world.set_heartbeat(random.random_range(1..8) * SECOND),
        _ => {}
    }
}

fn make_request(world: &mut World, random: &mut StdRng) {
    let name = *SERVICES.choose(random).unwrap();
    let machine = *MACHINES.choose(random).unwrap();
    match random.random_range(0..30) {
        0..3 => world.update(
            name,
            &[image(["v1", "v2", "v3", "crash", "missing", "unhealthy"].choose(random).unwrap())],
        ),
        3..5 if name != "agent" => world.update(name, &[replicas(random.random_range(0..7))]),
        5..7 => world.edit_node(
            machine,
            json!({ "Availability": (["active", "active", "pause", "drain"].choose(random)) }),
        ),
        7 => services::roll_back(&world.state, world.service(name), String::new(), world.now)
            .into_iter()
            .for_each(|service| world.store(service)),
        8 => world.create_again(name),
        9 => world.set_lock(random.random_bool(0.5).then_some(machine)),
        10 => world.leader_is_older = random.random_bool(0.3),
        _ => {}
    }
}

/// Ends all faults and lets the swarm recover. A service gets an update only if its image cannot run or its update is
/// paused. All other services must recover unaided.
fn heal(world: &mut World) {
    world.stalled.clear();
    world.set_lock(None);
    for machine in MACHINES {
        world.connect(machine);
        world.edit_node(machine, json!({ "Availability": "active" }));
    }
    world.run(15);
    for name in SERVICES {
        let can_run =
            world.service(name).spec.task_template.container_spec.iter().all(|it| it.image.starts_with('v'));
        if !can_run || world.update_state(name).is_some_and(|state| state.as_str().ends_with("paused")) {
            world.update(name, &[image("v4")]);
        }
    }
    world.run(30);
}

fn check(world: &mut World) {
    for name in SERVICES {
        let slots = if let Mode::Replicated(count) = world.service(name).mode() {
            count as usize
        } else {
            MACHINES.len()
        };
        check_converged(world, name, slots);
        assert!(world.update_state(name).is_none_or(|state| state.as_str().ends_with("completed")));
    }
    assert_eq!(world.tasks("job", TaskState::Complete).len(), 8);
    let revision = world.revision;
    world.run(10);
    assert_eq!(world.revision, revision, "a swarm at rest writes nothing");

    SERVICES.into_iter().chain(["job"]).for_each(|name| world.remove(name));
    world.run(2);
    assert!(world.state.tasks.is_empty() && world.state.progress.is_empty() && world.containers.is_empty());
    assert!(world.state.reports.values().all(|reports| reports.is_empty()));
    assert_eq!(world.state.endpoints.len(), MACHINES.len(), "only the ingress balancers remain");
}
