//! Tests features that not every node supports, namely encrypted networks and log, volume and network drivers.

use serde_json::{Value, json};
use swarm_api::agent::AttachRequest;
use swarm_api::mesh::Network;
use swarm_api::{Plugin, Swarm};
use swarm_core::Change;
use swarm_core::admit::{networks, services};

use crate::world::{World, replicas};

const UNABLE: &str =
    "cannot encrypt overlay traffic: it needs the kernel module wireguard and a current release";

fn report(world: &mut World, machine: &str, kind: &str, name: &str) {
    let mut presence = world.state.presences[machine].clone();
    presence.description.engine.plugins.push(Plugin { kind: kind.into(), name: name.into() });
    world.write([Change::Presence(machine.into(), Some(presence))]);
}

fn enable_encryption(world: &mut World, machine: &str) {
    report(world, machine, "Network", "overlay-encrypted");
}

fn new_network(world: &World, spec: Value) -> Result<Network, String> {
    let changes =
        networks::create(&world.state, "id".into(), serde_json::from_value(spec).unwrap(), world.now);
    match changes.map_err(|error| error.to_string())?.pop() {
        Some(Change::Network(_, Some(network))) => Ok(network),
        other => panic!("{other:?}"),
    }
}

/// Creates a network with these options, and returns whether it is encrypted. An encrypted network has a VNI of at
/// least 2^24, so that releases which cannot encrypt see the VNI as out of range.
fn is_encrypted(world: &World, options: Value) -> bool {
    new_network(world, json!({ "Name": "n", "Options": options })).unwrap().vni >= 1 << 24
}

fn remove_ingress(world: &mut World) {
    world.write([Change::Network(world.state.ingress().unwrap().id.clone(), None)]);
}

#[test]
fn a_task_with_container_settings_waits_for_a_node_that_knows_them() {
    let mut world = World::new(2);
    let sysctls = json!({ swarm_api::settings::KEY: r#"{"ShmSize":1}"# });
    world.create("db", &[replicas(2), json!({ "TaskTemplate.ContainerSpec.Sysctls": sysctls })]);
    world.run(1);
    assert!(world.why("db")[1].contains("the service needs a newer release on 2 nodes"));
    let Plugin { kind, name } = swarm_api::settings::plugin();
    report(&mut world, "m1", &kind, &name);
    world.run(1);
    assert_eq!(world.running("db"), "v1@m1 v1@m1");
}

#[test]
fn the_option_decides_and_every_manager_must_be_able_to_encrypt() {
    let mut world = World::new(1);
    world.edit_node("m0", json!({ "Role": "manager" }));
    let error = new_network(&world, json!({ "Name": "n", "Options": { "encrypted": "" } })).unwrap_err();
    assert!(error.ends_with(&format!("manager m0 {UNABLE}")), "{error}");
    enable_encryption(&mut world, "m0");
    for (value, expected) in [("false", false), ("0", false), ("true", true), ("", true)] {
        assert_eq!(is_encrypted(&world, json!({ "encrypted": value })), expected, "{value}");
    }
}

#[test]
fn networks_follow_ingress_and_ingress_follows_the_addresses() {
    let mut world = World::new(2);
    let mut presence = world.state.presences["m0"].clone();
    presence.addr = "203.0.113.1".into();
    world.write([Change::Presence("m0".into(), Some(presence))]);
    enable_encryption(&mut world, "m0");
    let old = world.state.ingress().unwrap().clone();
    remove_ingress(&mut world);
    assert!(!is_encrypted(&world, json!({})), "m1 would be cut off");
    enable_encryption(&mut world, "m1");
    assert!(is_encrypted(&world, json!({})));

    world.write([Change::Network(old.id.clone(), Some(old))]);
    assert!(!is_encrypted(&world, json!({})), "an upgrade changes nothing");
    for (options, expected) in [(json!({}), true), (json!({ "encrypted": "false" }), false)] {
        remove_ingress(&mut world);
        world.create_network(json!({ "Name": "ingress", "Ingress": true, "Options": options }));
        assert_eq!(is_encrypted(&world, json!({})), expected);
    }
}

#[test]
fn a_node_that_cannot_encrypt_gets_no_address_and_no_task() {
    let mut world = World::new(2);
    enable_encryption(&mut world, "m0");
    remove_ingress(&mut world);
    let mut ids = ["ingress", "host", "bridge"].map(str::to_owned).into_iter();
    let initial = networks::initial_with(&Swarm::default(), true, &mut || ids.next().unwrap(), world.now);
    world.write(initial.unwrap());
    let network_id = world.create_network(json!({ "Name": "net", "Attachable": true }));
    let key = ("m1".to_owned(), "container".to_owned());
    world.write([Change::AttachRequest(
        key.clone(),
        Some(AttachRequest { network_id, ..Default::default() }),
    )]);
    world.create("web", &[replicas(2), json!({ "EndpointSpec.Ports": [{ "TargetPort": 80 }] })]);
    let pinned = json!({ "Networks": [{ "Target": "net" }], "TaskTemplate.Placement.Constraints": ["node.hostname==m1"] });
    world.create("db", &[replicas(1), pinned]);
    world.run(1);
    assert_eq!(world.running("web"), "v1@m0 v1@m0");
    assert!(world.state.endpoints.values().all(|endpoint| endpoint.machine == "m0"));
    assert_eq!(world.state.grants[&key].grant, Err(format!("this node {UNABLE}")));
    assert!(world.why("db")[1].contains("encrypted network needs WireGuard and a current release on 1 node"));
    assert_eq!(world.why("db")[3], format!("  m1 {UNABLE}"));
    let problems =
        ["m0", "m1"].map(|machine| swarm_core::encryption::problem(&world.state, machine).is_some());
    assert_eq!(problems, [false, true]);

    enable_encryption(&mut world, "m1");
    world.run(1);
    assert_eq!(world.running("db"), "v1@m1");
    assert!(world.state.grants[&key].grant.is_ok());
}

#[test]
fn a_driver_that_no_node_has_is_refused_by_name() {
    let mut world = World::new(2);
    report(&mut world, "m1", "Log", "syslog");
    let refusal = |log: &str, volume: &str| {
        let mount = json!({ "Type": "volume", "Target": "/x", "VolumeOptions": { "DriverConfig": { "Name": volume } } });
        let task =
            json!({ "ContainerSpec": { "Image": "v1", "Mounts": [mount] }, "LogDriver": { "Name": log } });
        let spec = serde_json::from_value(json!({ "Name": "s", "TaskTemplate": task })).unwrap();
        services::create(&world.state, "id".into(), spec, String::new(), world.now)
            .err()
            .map(|it| it.to_string())
    };
    assert_eq!(refusal("syslog", "local"), None);
    assert!(refusal("gelf", "local").unwrap().ends_with("no node has the log driver \"gelf\": use syslog"));
    assert!(refusal("none", "rexray").unwrap().contains("no node has the volume driver \"rexray\""));

    // A service stays editable when the last node with its driver has left.
    world.create("s", &[replicas(1), json!({ "TaskTemplate.LogDriver.Name": "syslog" })]);
    world.connect("m1");
    world.update("s", &[replicas(0)]);

    for (spec, named) in [
        (json!({ "Name": "n", "Driver": "macvlan" }), "\"macvlan\""),
        (json!({ "Name": "n", "Driver": "ipvlan" }), "\"ipvlan\""),
        (json!({ "Name": "n", "Driver": "bridge", "ConfigFrom": { "Network": "x" } }), "--config-from"),
    ] {
        assert!(new_network(&world, spec).unwrap_err().contains(named), "{named}");
    }
}
