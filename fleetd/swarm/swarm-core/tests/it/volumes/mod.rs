//! Tests that services stay with their data, and that volumes move and come back without losing a write.

mod claims;
mod homes;
mod records;
mod replicated;
mod transfers;

use serde_json::{Value, json};
use swarm_api::volumes::{MoveRequest, Volume};
use swarm_core::volumes;

use crate::world::World;

fn on(machine: &str) -> Value {
    json!({ "TaskTemplate.Placement.Constraints": [format!("node.hostname=={machine}")] })
}

fn label(value: &str) -> Value {
    json!({ "Labels": { "rmachine.volumes": value } })
}

fn mounts(names: &[&str]) -> Value {
    let mount = |name: &&str| json!({ "Type": "volume", "Source": name, "Target": format!("/{name}") });
    json!({ "TaskTemplate.ContainerSpec.Mounts": Vec::from_iter(names.iter().map(mount)) })
}

fn report(world: &World) -> Value {
    json!(volumes::report(&world.state, &world.homes, &world.catalog))
}

/// Returns why a slot waits for its data.
#[track_caller]
fn reason(world: &World, slot: &str) -> String {
    let report = report(world);
    assert!(report["waiting"].as_array().unwrap().contains(&json!(slot)), "{report}");
    report["notes"][slot].as_str().unwrap().to_owned()
}

/// Lists the records as `NAME@MACHINE`, sorted and separated by spaces.
fn places(world: &World) -> String {
    let mut places: Vec<_> =
        world.catalog.volumes.values().map(|it| format!("{}@{}", it.name, it.machine)).collect();
    places.sort();
    places.join(" ")
}

#[track_caller]
fn record(world: &World, name: &str) -> Volume {
    let found: Vec<_> = world.catalog.volumes.values().filter(|volume| volume.name == name).collect();
    assert_eq!(found.len(), 1, "{}", places(world));
    found[0].clone()
}

fn move_to(world: &mut World, name: &str, machine: &str) -> Result<(), String> {
    let id = record(world, name).id;
    let mut request = MoveRequest::default();
    machine.clone_into(&mut request.to);
    world.request(|requests| requests.move_volume(&id, &request))
}
