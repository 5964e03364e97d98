//! Tests that a volume is created once, and that all its users run where it is.

use serde_json::{Value, json};
use swarm_api::NodeRole;
use swarm_api::volumes::{Mark, Origin};
use swarm_core::admit::{nodes, services};

use super::{label, mounts, on, places, reason, record, report};
use crate::world::{World, image, patched, replicas};

fn spread() -> Value {
    json!({ "TaskTemplate.Placement.MaxReplicas": 1 })
}

/// Creates a swarm in which `db` runs on `m0` with the volume `data`, and `m1` and `m2` are idle.
fn database(more: Value) -> World {
    let mut world = World::new(3);
    world.create("db", &[mounts(&["data"]), more]);
    world.run(3);
    assert_eq!(record(&world, "data").machine, "m0");
    world
}

/// Runs `create` as a swarm of release 0.5.0 would, and then upgrades the swarm.
fn before_upgrade(world: &mut World, create: impl FnOnce(&mut World)) {
    world.leader_is_older = true;
    world.disks.older = world.state.presences.keys().cloned().collect();
    world.catalog.inventories.clear();
    create(world);
    world.run(3);
    world.leader_is_older = false;
    world.disks.older.clear();
    world.elect();
    world.run(3);
}

#[test]
fn all_users_of_a_volume_run_on_its_machine() {
    let mut world = World::new(3);
    world.create("web", &[replicas(4), mounts(&["uploads"])]);
    world.create("worker", &[mounts(&["uploads"])]);
    world.run(3);
    world.create("migrate", &[image("batch"), json!({ "Mode.ReplicatedJob": {} }), mounts(&["uploads"])]);
    world.run(3);
    let uploads = record(&world, "uploads");
    assert_eq!(Vec::from_iter(&uploads.users), ["migrate", "web", "worker"]);
    assert_eq!(uploads.origin, Origin::Marked);
    assert_eq!(world.assignments.len(), 6);
    assert!(world.assignments.keys().all(|(machine, _)| *machine == uploads.machine));
}

#[test]
fn a_new_volume_goes_where_its_other_users_may_run() {
    let mut world = World::new(3);
    world.create("web", &[mounts(&["uploads"])]);
    world.create(
        "worker",
        &[mounts(&["uploads"]), json!({ "TaskTemplate.Placement.Constraints": ["node.hostname!=m0"] })],
    );
    world.run(3);
    assert_eq!([world.running("web"), world.running("worker")], ["v1@m1", "v1@m1"]);
}

#[test]
fn a_service_that_asks_to_be_spread_keeps_a_volume_on_each_machine() {
    let preference = json!({ "TaskTemplate.Placement.Preferences": [{ "Spread": { "SpreadDescriptor": "node.labels.zone" } }] });
    let port =
        json!({ "EndpointSpec.Ports": [{ "TargetPort": 80, "PublishedPort": 80, "PublishMode": "host" }] });
    for request in [spread(), preference, port, json!({ "Mode": { "Global": {} } })] {
        let mut world = World::new(3);
        world.create("db", &[replicas(3), mounts(&["data"]), request.clone()]);
        world.run(3);
        assert_eq!(places(&world), "data@m0 data@m1 data@m2", "{request}");
        assert!(report(&world)["volumes"].as_array().unwrap().iter().all(|it| it["duplicates"] == json!([])));
    }
}

#[test]
fn only_services_that_are_each_pinned_get_separate_volumes_of_one_name() {
    let mut world = database(on("m0"));
    world.create("second", &[mounts(&["data"]), on("m1")]);
    world.run(3);
    assert_eq!(places(&world), "data@m0 data@m1");

    let mut world = database(json!({}));
    world.create("second", &[mounts(&["data"]), on("m1")]);
    world.run(3);
    assert_eq!(
        reason(&world, "second.1"),
        "waits for m0, which has its volume data and does not satisfy node.hostname==m1"
    );
}

#[test]
fn a_cache_gets_no_record() {
    let mut world = World::new(3);
    world.create("web", &[replicas(3), mounts(&["cache"]), label("ignore")]);
    world.run(3);
    assert_eq!((world.running("web").as_str(), places(&world).as_str()), ("v1@m0 v1@m1 v1@m2", ""));
}

#[test]
fn a_global_service_does_not_hide_where_a_volume_belongs() {
    let mut world = World::new(3);
    world.create("agent", &[mounts(&["data"]), json!({ "Mode.Global": {} })]);
    world.run(3);
    world.create(
        "db",
        &[mounts(&["data"]), json!({ "TaskTemplate.Placement.Constraints": ["node.hostname!=m0"] })],
    );
    world.run(3);
    world.create("worker", &[replicas(2), mounts(&["data"])]);
    world.run(3);
    assert_eq!([world.running("db"), world.running("worker")], ["v1@m1", "v1@m1 v1@m1"]);
}

#[test]
fn a_replica_keeps_the_volume_that_its_image_declares() {
    for named in [mounts(&["data"]), mounts(&[])] {
        let mut world = World::new(3);
        world.create("db", &[image("declares"), named]);
        world.run(3);
        let name = world.catalog.volumes.values().find(|it| it.replica.is_some()).unwrap().name.clone();
        world.update("db", &[image("declares:2")]);
        world.run(10);
        world.disconnect("m0");
        world.run(700);
        assert!(reason(&world, "db.1").starts_with("waits for m0"));
        world.connect("m0");
        world.run(5);
        assert_eq!(world.running("db"), "declares:2@m0");
        assert_eq!(world.disks.acknowledged.keys().filter(|it| it.starts_with("anonymous")).count(), 1);
        assert_eq!(Vec::from_iter(&record(&world, &name).users), ["db"]);

        world.create_again("db");
        world.run(5);
        assert!(world.catalog.volumes.values().all(|volume| volume.name != name));
    }
}

#[test]
fn an_older_service_with_only_an_anonymous_volume_still_fails_over() {
    let mut world = World::new(2);
    world.create("cache", &[image("declares")]);
    world.forget_default("cache");
    world.run(3);
    world.update("cache", &[image("declares:2")]);
    world.run(10);
    assert_eq!((world.running("cache").as_str(), world.disks.acknowledged.len()), ("declares:2@m0", 1));
    world.disconnect("m0");
    world.run(10);
    assert!(world.running("cache").ends_with("@m1"));
    assert!(places(&world).ends_with("@m1") && world.catalog.volumes.len() == 1);
}

#[test]
fn a_service_waits_for_a_volume_that_is_gone_until_it_is_forgotten() {
    let losses: [(fn(&mut World), &str); 2] = [
        (
            |world| drop(world.disks.directories.remove(&("m0".into(), "data".into()))),
            "has lost the directory of data",
        ),
        (|world| world.write(nodes::removal("m0")), "was removed"),
    ];
    for (lose, message) in losses {
        let mut world = database(json!({}));
        let id = record(&world, "data").id;
        let refusal = world.request(|requests| requests.forget_volume(&id)).unwrap_err();
        assert!(refusal.contains("in use by the service db"), "{refusal}");
        world.update("db", &[replicas(0)]);
        world.run(3);
        assert_eq!(Vec::from_iter(&record(&world, "data").users), ["db"]);
        lose(&mut world);
        world.run(1);
        world.update("db", &[replicas(1)]);
        world.run(700);
        let reason = reason(&world, "db.1");
        assert!(reason.contains(message) && reason.contains("`rmachine volume restore data`"), "{reason}");

        world.request(|requests| requests.forget_volume(&id)).unwrap();
        world.run(3);
        assert!(world.running("db").starts_with("v1@"));
        assert_ne!(record(&world, "data").id, id);
    }
}

#[test]
fn a_forgotten_directory_is_not_adopted_again() {
    let mut world = database(json!({}));
    let id = record(&world, "data").id;
    world.update("db", &[replicas(0)]);
    world.run(3);
    let old_rows = world.disks.rows("m0", "data").clone();
    world.request(|requests| requests.forget_volume(&id)).unwrap();
    world.run(3);
    assert_eq!(places(&world), "");
    world.update("db", &[replicas(1)]);
    world.run(3);
    assert!(world.disks.rows(&record(&world, "data").machine, "data").is_disjoint(&old_rows));
}

#[test]
fn a_volume_that_a_user_removed_is_created_afresh() {
    for pause in [0, 3] {
        let mut world = database(json!({}));
        let id = record(&world, "data").id;
        world.remove("db");
        world.run(3);
        assert!(record(&world, "data").users.is_empty());
        world.disks.remove("m0", "data");
        world.run(pause);
        world.create("db", &[mounts(&["data"])]);
        world.run(10);
        assert!(world.running("db").starts_with("v1@"), "{:#?}", world.why("db"));
        assert_ne!(record(&world, "data").id, id);
    }
}

#[test]
fn a_service_starts_where_its_volume_is() {
    let mut world = World::new(3);
    world.disks.create("m2", "data");
    world.run(1);
    world.create("db", &[mounts(&["data"])]);
    world.run(3);
    assert_eq!(world.running("db"), "v1@m2");

    // The server is removed, and joins again under another id.
    let id = record(&world, "data").id;
    world.shut_down("m2");
    world.write(nodes::removal("m2"));
    world.run(30);
    let directory = world.disks.directories.remove(&("m2".into(), "data".into())).unwrap();
    world.disks.directories.insert(("m3".into(), "data".into()), directory);
    world.connect("m3");
    world.run(5);
    assert_eq!((world.running("db").as_str(), record(&world, "data").id), ("v1@m3", id));
    assert_eq!(report(&world)["notes"], json!({}));
}

#[test]
fn two_volumes_of_one_name_are_reported_and_never_merged() {
    let mut world = World::new(2);
    before_upgrade(&mut world, |world| {
        world.create("web", &[mounts(&["uploads"]), on("m0")]);
        world.run(3);
        world.create("worker", &[mounts(&["uploads"]), on("m1")]);
    });
    for name in ["web", "worker"] {
        world.update(name, &[image("v2"), json!({ "TaskTemplate.Placement.Constraints": [] })]);
    }
    world.create("third", &[mounts(&["uploads"])]);
    world.run(10);
    assert_eq!([world.running("web"), world.running("worker")], ["v2@m0", "v2@m1"]);
    assert_eq!(report(&world)["volumes"][0]["duplicates"], json!(["m1"]));
    assert!(reason(&world, "third.1").contains("m0 and m1 each have a volume uploads"));
    world.update("third", &[on("m1")]);
    world.run(3);
    assert_eq!(world.running("third"), "v1@m1");
}

#[test]
fn a_task_waits_while_its_volumes_are_on_different_machines() {
    let mut world = database(json!({}));
    world.create("other", &[mounts(&["logs"])]);
    world.run(3);
    world.update("db", &[mounts(&["data", "logs"])]);
    world.run(5);
    assert!(reason(&world, "db.1").contains("(data on m0; logs on m1)"));
    super::move_to(&mut world, "logs", "m0").unwrap();
    world.run(10);
    assert_eq!([world.running("db"), world.running("other")], ["v1@m0", "v1@m0"]);
}

#[test]
fn only_a_managers_directory_keeps_its_id_if_the_store_loses_the_record() {
    for role in [NodeRole::Manager, NodeRole::Worker] {
        let mut world = database(json!({}));
        world.state.nodes.get_mut("m0").unwrap().spec.role = role;
        let id = record(&world, "data").id;
        world.remove("db");
        world.run(3);
        let rows = world.disks.rows("m0", "data").clone();
        world.catalog.volumes.clear();
        world.homes.clear();
        world.create("db", &[mounts(&["data"])]);
        world.run(10);
        assert_eq!(world.running("db"), "v1@m0");
        assert!(world.disks.rows("m0", "data").is_superset(&rows));
        assert_eq!(record(&world, "data").id == id, role == NodeRole::Manager);
    }
}

#[test]
fn a_worker_gets_neither_a_service_nor_a_backup_by_reporting_a_volume() {
    let mut world = database(json!({}));
    let volume = record(&world, "data");
    for (machine, mark) in [("m1", volume.mark()), ("m2", Mark::new("other", 1))] {
        let directory = world.disks.directories.entry((machine.into(), "data".into())).or_default();
        directory.holding.mark = Some(mark);
        directory.holding.secret.clone_from(&volume.proof);
    }
    world.create("worker", &[mounts(&["data"])]);
    world.run(3);
    assert_eq!((world.running("worker").as_str(), places(&world).as_str()), ("v1@m0", "data@m0"));
    world.shut_down("m0");
    world.write(nodes::removal("m0"));
    world.run(700);
    assert_eq!((world.running("db").as_str(), places(&world).as_str()), ("", "data@m0"));
}

#[test]
fn a_volume_is_no_cache_while_another_service_keeps_its_data_there() {
    let mut world = database(json!({}));
    world.create("web", &[replicas(3), mounts(&["data"]), label("ignore")]);
    world.run(3);
    assert_eq!((world.running("web").as_str(), places(&world).as_str()), ("v1@m0 v1@m0 v1@m0", "data@m0"));
}

#[test]
fn a_service_returns_to_its_volume_when_it_is_no_cache_any_more() {
    let mut world = database(json!({}));
    world.update("db", &[label("ignore"), replicas(3)]);
    world.run(3);
    assert_eq!(world.running("db"), "v1@m0 v1@m1 v1@m2");
    world.update("db", &[json!({ "Labels": {} })]);
    world.run(10);
    assert_eq!((world.running("db").as_str(), places(&world).as_str()), ("v1@m0 v1@m0 v1@m0", "data@m0"));
    assert_eq!(report(&world)["volumes"][0]["duplicates"], json!(["m1", "m2"]));
}

#[test]
fn replicas_may_share_a_volume_with_the_label_or_if_they_did_before_the_upgrade() {
    let mut world = World::new(1);
    before_upgrade(&mut world, |world| {
        world.create("old", &[replicas(2), mounts(&["data"])]);
        world.create("single", &[mounts(&["data"])]);
    });
    world.update("single", &[replicas(2)]);
    world.create("new", &[replicas(2), mounts(&["data"])]);
    world.create("labelled", &[mounts(&["data"]), json!({ "Labels": { "rmachine.shared": "true" } })]);
    world.run(3);
    assert_eq!(Vec::from_iter(&record(&world, "data").sharers), ["labelled", "old"]);
}

#[test]
fn services_that_differ_only_by_name_are_twins_unless_they_were_before_the_upgrade() {
    let mut world = World::new(1);
    before_upgrade(&mut world, |world| {
        world.create("blue", &[mounts(&["site"])]);
        world.create("green", &[mounts(&["site"])]);
    });
    world.create("db", &[mounts(&["data"])]);
    world.run(3);
    world.create("pg", &[mounts(&["data"])]);
    world.create("cron", &[mounts(&["data"]), json!({ "TaskTemplate.ContainerSpec.Args": ["cron"] })]);
    world.create("labelled", &[mounts(&["data"]), json!({ "Labels": { "rmachine.shared": "true" } })]);
    world.run(3);
    assert_eq!(json!(record(&world, "data").twins), json!({ "db": ["pg"], "pg": ["db"] }));
    assert!(record(&world, "site").twins.is_empty());
    world.remove("db");
    world.run(3);
    assert!(record(&world, "data").twins.is_empty());
}

#[test]
fn a_mount_point_is_on_record_until_the_service_runs_without_it() {
    let mut world = database(json!({}));
    let paths = |world: &World| Vec::from_iter(record(world, "data").mount_points.into_values().flatten());
    world.update("db", &[mounts(&[]), on("nowhere")]);
    world.run(10);
    assert_eq!(paths(&world), ["/data"]);
    world.update("db", &[on("m1")]);
    world.run(10);
    assert_eq!((world.running("db").as_str(), paths(&world).len()), ("v1@m1", 0));
}

#[test]
fn a_new_volume_is_created_beside_those_that_its_service_names() {
    let mut world = database(json!({}));
    world.create(
        "web",
        &[mounts(&["uploads"]), json!({ "Labels": { "rmachine.volumes.beside": "absent,data" } })],
    );
    world.create("wiki", &[mounts(&["pages"])]);
    world.run(3);
    assert_eq!(places(&world), "data@m0 pages@m1 uploads@m0");
}

#[test]
fn the_last_mounts_outlast_their_service() {
    let mut world = database(json!({}));
    let last_mounts = |world: &World| json!(record(world, "data").last_mounts);
    world.run(3);
    world.remove("db");
    world.run(10);
    assert_eq!(last_mounts(&world), json!({ "db": ["/data"] }));
    world.create("pg", &[mounts(&["data"])]);
    world.run(10);
    assert_eq!(last_mounts(&world), json!({ "pg": ["/data"] }));
    world.update("pg", &[mounts(&[])]);
    world.run(10);
    assert_eq!(last_mounts(&world), json!({}));
}

#[test]
fn the_services_of_a_stack_share_a_directory_on_one_machine() {
    let binding = |source: &str, is_read_only: bool| {
        let options = json!({ "CreateMountpoint": true });
        let mount = json!({ "Type": "bind", "Source": source, "Target": "/d", "ReadOnly": is_read_only, "BindOptions": options });
        let mut labels = json!({ "com.docker.stack.namespace": "shop" });
        if !is_read_only {
            labels["rmachine.volumes"] = "wait".into();
        }
        json!({ "Labels": labels, "TaskTemplate.ContainerSpec.Mounts": [mount] })
    };
    let mut world = World::new(3);
    world.create("shop_proxy", &[binding("/srv/uploads/public", true)]);
    world.create("shop_web", &[replicas(2), binding("/srv/uploads", false)]);
    world.run(5);
    world.create("shop_worker", &[binding("/srv/uploads", false)]);
    world.create("shop_pinned", &[binding("/srv/uploads", true), on("m1")]);
    world.create("shop_readers", &[replicas(2), binding("/srv/settings", true)]);
    world.run(5);
    let together = |world: &World| ["shop_proxy", "shop_web", "shop_worker"].map(|it| world.running(it));
    assert_eq!(together(&world), ["v1@m0", "v1@m0 v1@m0", "v1@m0"]);
    assert_eq!(world.running("shop_pinned"), "v1@m1");
    assert_eq!(world.running("shop_readers"), "v1@m1 v1@m2");

    // Neither a renamed directory nor a renamed service leaves the data.
    world.update("shop_worker", &[binding("/srv/renamed", false)]);
    world.remove("shop_web");
    world.remove("shop_proxy");
    world.run(10);
    world.create("shop_app", &[binding("/srv/uploads", false)]);
    world.run(10);
    assert_eq!([world.running("shop_worker"), world.running("shop_app")], ["v1@m0"; 2]);
}

#[test]
fn start_first_needs_a_volume_that_may_be_shared() {
    let world = World::new(1);
    let create = |mount: Value, more: Value| {
        let mount: Value = patched(json!({ "Type": "volume", "Source": "data", "Target": "/d" }), &[mount]);
        let fields =
            json!({ "UpdateConfig.Order": "start-first", "TaskTemplate.ContainerSpec.Mounts": [mount] });
        let spec = patched(json!({ "Name": "db" }), &[image("v1"), fields, more]);
        services::create(&world.state, "id".into(), spec, String::new(), world.now)
    };
    for more in [json!({}), json!({ "Mode.Global": {} })] {
        let error = create(json!({}), more).unwrap_err();
        assert!(error.message.contains("two tasks would write to the volume data"), "{error}");
    }
    create(json!({}), label("ignore")).unwrap();
    create(json!({ "ReadOnly": true }), json!({})).unwrap();
    let mut service =
        create(json!({ "VolumeOptions.Labels": { "rmachine.shared": "true" } }), json!({})).unwrap();

    let mut spec = service.spec.clone();
    spec.task_template.container_spec.as_mut().unwrap().mounts[0].volume_options = None;
    services::update(&world.state, &service, spec.clone(), String::new(), world.now).unwrap_err();
    // An earlier release accepted this spec.
    service.spec = spec.clone();
    services::update(&world.state, &service, spec, String::new(), world.now).unwrap();
}
