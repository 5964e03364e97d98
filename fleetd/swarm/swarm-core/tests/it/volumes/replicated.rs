//! Tests how services get, follow and are refused a replicated volume. `replication-core` tests its copies.

use replication_core::{Disk, Link, Phase, Record, Report};
use serde_json::{Value, json};
use swarm_api::Plugin;
use swarm_api::volumes::{MoveRequest, RestoreRequest};
use swarm_core::admit::services;
use swarm_core::{Change, volumes};

use super::{mounts, places, reason, report};
use crate::world::{World, patched, replicas};

fn mount(size: &str) -> Value {
    mount_of("data", size)
}

fn mount_of(name: &str, size: &str) -> Value {
    let labels = json!({ "rmachine.copies": "2", "rmachine.size": size });
    json!({ "Type": "volume", "Source": name, "Target": format!("/{name}"), "VolumeOptions": { "Labels": labels } })
}

fn with(mounts: &[Value]) -> Value {
    json!({ "TaskTemplate.ContainerSpec.Mounts": mounts })
}

fn add_plugin(world: &mut World, machine: &str, plugin: Plugin) {
    let mut presence = world.state.presences[machine].clone();
    presence.description.engine.plugins.push(plugin);
    world.write([Change::Presence(machine.into(), Some(presence))]);
}

fn three_managers() -> World {
    let mut world = World::new(3);
    for machine in ["m0", "m1", "m2"] {
        world.edit_node(machine, json!({ "Role": "manager" }));
        add_plugin(&mut world, machine, volumes::replication_plugin());
    }
    world.disks.has_copies = true;
    world
}

fn record(world: &World) -> &Record {
    world.catalog.replicated.values().find(|record| !record.is_removed).unwrap()
}

/// Runs the simulation with machines whose copies do at once what the record says.
fn run(world: &mut World, seconds: usize) {
    world.run_checking(seconds, |world| {
        for record in world.catalog.replicated.values() {
            let reports = world.catalog.copies.entry(record.id.clone()).or_default();
            if record.is_removed || record.source.as_ref().is_some_and(|source| !source.is_idle) {
                reports.clear();
                continue;
            }
            if let Some(source) = &record.source
                && !record.is_new
            {
                world.disks.directories.retain(|_, it| it.holding.mark.as_ref() != Some(&source.mark));
            }
            for member in [&record.primary, &record.secondary] {
                let is_linked = matches!(record.phase, Phase::Syncing | Phase::Mirrored);
                let endpoint = json!({ "address": "192.0.2.1", "key": "" });
                let mut report: Report = serde_json::from_value(json!({ "endpoint": endpoint })).unwrap();
                report.generation = record.generation;
                report.copy = member.copy;
                report.attachment.clone_from(&member.machine);
                report.capacity = record.size.max(record.wanted_size);
                report.joined = record.link;
                report.cut = if is_linked { 0 } else { record.link };
                report.device.disk = Disk::Consistent;
                report.device.is_primary = *member == record.primary && record.phase != Phase::Releasing;
                report.device.link = if is_linked { Link::Mirroring } else { Link::StandAlone };
                if world.state.presences.contains_key(&member.machine) {
                    reports.insert(member.machine.clone(), report);
                }
            }
        }
        world.write([]);
    });
}

#[track_caller]
fn assert_refused(world: &World, name: &str, patches: &[Value], expected: &str) {
    let spec =
        patched(json!({ "Name": name, "TaskTemplate": { "ContainerSpec": { "Image": "app" } } }), patches);
    let checked = volumes::check_copies(&world.state, &world.catalog, &spec);
    let outcome =
        checked.and_then(|()| match world.state.services.values().find(|it| it.spec.name == name) {
            Some(old) => services::update(&world.state, old, spec, String::new(), world.now),
            None => services::create(&world.state, "id".into(), spec, String::new(), world.now),
        });
    let message = outcome.unwrap_err().to_string();
    assert!(message.contains(expected), "{message}");
}

#[test]
fn a_service_follows_the_primary_and_a_lost_copy_is_rebuilt() {
    let mut world = three_managers();
    world.create("db", &[with(&[mount("1G")])]);
    world.run(3);
    assert_eq!(reason(&world, "db.1"), "waits for volume data, which is being created on m0 and m1");
    run(&mut world, 5);
    assert_eq!((world.running("db"), places(&world)), ("v1@m0".into(), String::new()));

    world.edit_node("m0", json!({ "Availability": "drain" }));
    run(&mut world, 15);
    assert_eq!(world.running("db"), "v1@m1");
    world.edit_node("m0", json!({ "Availability": "active" }));

    let disconnected_at = world.now;
    world.disconnect("m1");
    run(&mut world, 20);
    // The old container runs on while its machine is cut off, but its kernel accepts no write.
    assert_eq!((world.running("db"), &*record(&world).secondary.machine), ("v1@m0 v1@m1".into(), "m1"));
    let stale_since = record(&world).stale_since;
    assert!(stale_since >= Some(disconnected_at), "{stale_since:?}");
    run(&mut world, 20);
    assert_eq!(record(&world).stale_since, stale_since);
    run(&mut world, 580);
    assert_eq!((record(&world).phase, &*record(&world).secondary.machine), (Phase::Mirrored, "m2"));
    assert_eq!(record(&world).stale_since, None);
}

#[test]
fn what_cannot_work_is_refused_with_the_reason() {
    let mut world = three_managers();
    let replicated = with(&[mount("1G")]);
    let local = json!({ "Type": "volume", "Source": "logs", "Target": "/logs" });
    assert_refused(&world, "db", &[with(&[mount("1")])], "not a valid value of the label rmachine.size");
    for place in ["Labels", "TaskTemplate.ContainerSpec.Labels"] {
        let misplaced = json!({ place: { "rmachine.copies": "2" } });
        assert_refused(&world, "db", &[misplaced], "the label rmachine.copies has no effect on a service");
    }
    assert_refused(&world, "db", &[with(&[mount("1G"), local])], "together with the local volume logs");
    assert_refused(&world, "db", &[replicated.clone(), replicas(2)], "would have two writers");
    assert_refused(
        &world,
        "db",
        &[replicated.clone(), json!({ "Mode": { "Global": {} } })],
        "global service",
    );

    world.create("db", std::slice::from_ref(&replicated));
    run(&mut world, 5);
    world.catalog.room.extend(["m1", "m2"].map(|machine| (machine.to_owned(), 1 << 30)));
    assert_refused(&world, "db", &[with(&[mount("512M")])], "has the size 1024M, and cannot shrink");
    assert_refused(&world, "db", &[with(&[mount("3G")])], "because m1 has too little free space");
    assert_refused(&world, "big", &[with(&[mount_of("big", "2G")])], "m1 has too little free space, and m2");
    assert_refused(&world, "twin", std::slice::from_ref(&replicated), "is written by the service db");
    let id = record(&world).volume.id.clone();
    assert!(world.request(|it| it.forget_volume(&id)).unwrap_err().contains("in use by the service db"));

    world.update("db", &[with(&[mount("2G")])]);
    run(&mut world, 10);
    assert_eq!(record(&world).size, 2 << 30);
}

#[test]
fn a_mount_without_labels_takes_the_volume_as_it_is() {
    let mut world = three_managers();
    world.create("db", &[with(&[mount("1G")])]);
    run(&mut world, 5);
    world.remove("db");
    world.create("plain", &[mounts(&["data"])]);
    world.create("two", &[mounts(&["data"]), replicas(2)]);
    run(&mut world, 20);
    assert_eq!((world.running("plain"), places(&world)), ("v1@m0".into(), String::new()));
    assert!(world.disks.directories.is_empty());
    assert!(reason(&world, "two.1").contains("would have two writers"));
}

#[test]
fn the_labels_convert_a_volume_both_ways_and_it_keeps_its_id() {
    let mut world = three_managers();
    world.create("db", &[mounts(&["data"]), super::on("m1")]);
    run(&mut world, 5);
    let id = super::record(&world, "data").id;
    let anywhere = json!({ "TaskTemplate.Placement.Constraints": [] });

    // A conversion that is given up leaves the local volume as it was.
    world.update("db", &[with(&[mount("1G")]), anywhere]);
    world.run(10);
    assert!(reason(&world, "db.1").contains("is being converted to a replicated volume on m1 and m0"));
    world.update("db", &[mounts(&["data"])]);
    run(&mut world, 10);
    assert_eq!((world.running("db"), places(&world)), ("v1@m1".into(), "data@m1".into()));
    assert_eq!(world.disks.rows("m1", "data"), &world.disks.acknowledged["data"]);

    world.update("db", &[with(&[mount("1G")])]);
    run(&mut world, 15);
    assert_eq!((world.running("db"), places(&world)), ("v1@m1".into(), String::new()));
    assert_eq!(report(&world)["volumes"][0]["id"], id);
    world.edit_node("m1", json!({ "Availability": "drain" }));
    run(&mut world, 15);

    world.update("db", &[mounts(&["data"])]);
    run(&mut world, 20);
    assert_eq!((world.running("db"), places(&world)), ("v1@m0".into(), "data@m0".into()));
    assert_eq!(super::record(&world, "data").id, id);
    assert!(world.catalog.replicated.is_empty());
}

#[test]
fn a_conversion_back_that_fails_leaves_the_service_on_its_copies() {
    let mut world = three_managers();
    world.create("db", &[with(&[mount("1G")])]);
    run(&mut world, 5);
    world.disks.full.insert("m0".into());
    world.update("db", &[mounts(&["data"])]);
    run(&mut world, 20);
    assert_eq!((world.running("db"), places(&world)), ("v1@m0".into(), String::new()));
    assert_eq!(report(&world)["volumes"][0]["transfer"]["error"], "the disk is full");

    world.disks.full.clear();
    let id = record(&world).volume.id.clone();
    world.request(|it| it.cancel_transfer(&id)).unwrap();
    run(&mut world, 20);
    assert_eq!((world.running("db"), places(&world)), ("v1@m0".into(), "data@m0".into()));
}

#[test]
fn a_volume_whose_machines_are_gone_comes_back_from_its_backup() {
    let mut world = three_managers();
    for machine in ["m3", "m4"] {
        world.connect(machine);
        add_plugin(&mut world, machine, volumes::replication_plugin());
    }
    world.create("db", &[with(&[mount("1G")])]);
    run(&mut world, 5);
    let id = record(&world).volume.id.clone();
    for (lost, new) in [("m0", "m3"), ("m1", "m4")] {
        world.edit_node(new, json!({ "Role": "manager" }));
        world.shut_down(lost);
        world.write(swarm_core::admit::nodes::removal(lost));
    }
    run(&mut world, 20);
    assert_eq!(report(&world)["volumes"][0]["condition"], "machine_removed");

    world.disks.bucket.insert("snapshot".into(), [1].into());
    let request: RestoreRequest =
        serde_json::from_value(json!({ "backup": { "snapshot": "snapshot" } })).unwrap();
    world.request(|it| it.restore_volume(&id, &request)).unwrap();
    run(&mut world, 20);
    let restored = record(&world);
    assert_eq!((&restored.volume.id, restored.phase), (&id, Phase::Mirrored));
    assert_eq!(restored.source.as_ref().unwrap().mark.generation, 2);
    assert_eq!(world.running("db"), format!("v1@{}", restored.primary.machine));
}

#[test]
fn the_volumes_of_one_service_move_together() {
    let mut world = three_managers();
    world.create("db", &[with(&[mount("1G")])]);
    world.create("other", &[with(&[mount_of("logs", "1G")])]);
    run(&mut world, 5);
    let pairs = |world: &World| {
        let pair = |it: &Record| format!("{},{}", it.primary.machine, it.secondary.machine);
        let named = |name| world.catalog.replicated.values().find(|record| record.name == name).unwrap();
        ["data", "logs"].map(named).map(pair).join(" ")
    };
    assert_eq!(pairs(&world), "m0,m1 m2,m0");
    world.remove("other");
    world.update("db", &[with(&[mount("1G"), mount_of("logs", "1G")])]);
    run(&mut world, 30);
    assert_eq!((pairs(&world), world.running("db")), ("m0,m1 m0,m1".into(), "v1@m0".into()));

    let id = record(&world).volume.id.clone();
    let request: MoveRequest = serde_json::from_value(json!({ "to": "m2" })).unwrap();
    world.request(|it| it.move_volume(&id, &request)).unwrap();
    run(&mut world, 30);
    assert_eq!((pairs(&world), world.running("db")), ("m2,m0 m2,m0".into(), "v1@m2".into()));
}

#[test]
fn the_last_current_copy_is_known() {
    let mut world = three_managers();
    world.create("db", &[with(&[mount("1G")])]);
    run(&mut world, 5);
    let last = |world: &World| {
        ["m0", "m1"].map(|it| volumes::last_copies_on(&world.state, &world.catalog, it).len())
    };
    assert_eq!(last(&world), [0, 0]);
    world.disconnect("m1");
    run(&mut world, 20);
    assert_eq!(last(&world), [1, 0]);
}

#[test]
fn a_cluster_needs_three_current_managers() {
    let mut world = three_managers();
    world.edit_node("m2", json!({ "Role": "worker" }));
    assert_refused(&world, "db", &[with(&[mount("1G")])], "needs three managers");
    world.connect("m3");
    world.run(1);
    world.edit_node("m3", json!({ "Role": "manager" }));
    assert_refused(&world, "db", &[with(&[mount("1G")])], "on every manager, and m3 has none");
}
