//! Tests that a replica stays on the node with its data, and that any move is reported.

use rand::prelude::*;
use serde_json::{Value, json};
use swarm_api::{Swarm, TaskState};
use swarm_core::admit::{nodes, services};
use swarm_core::{Change, homes, render};

use super::{label, on};
use crate::checker::check_converged;
use crate::world::{GIB, World, image, patched, replicas, seeds, volume};

const STAYED: &str = "db.1: data stayed on m0 (volume data)";

/// Creates a swarm in which `db` runs on `m0`, which is busier than `m1`. No task history is kept.
fn database(more: Value) -> World {
    let mut world = World::new(1);
    let mut swarm = Swarm::default();
    swarm.spec.orchestration.task_history_retention_limit = Some(0);
    world.write([Change::Cluster(Some(Box::new(swarm)))]);
    world.create("db", &[volume("data"), more]);
    world.create("other", &[replicas(2), on("m0")]);
    world.run(2);
    world.connect("m1");
    world.run(1);
    world
}

fn older_database() -> World {
    let mut world = database(json!({}));
    world.forget_default("db");
    world
}

/// Updates `db` as `docker service update` does, starting from the spec that the API shows.
fn update_shown(world: &mut World, patches: &[Value]) {
    let old = world.service("db");
    let spec = patched(json!(render::service(&world.state, old).spec), patches);
    world.store(services::update(&world.state, old, spec, String::new(), world.now).unwrap());
    world.run(10);
}

fn roll_back(world: &mut World) {
    world.store(services::roll_back(&world.state, world.service("db"), String::new(), world.now).unwrap());
    world.run(10);
}

/// Whether `db` would wait at a drain. The report must warn of it exactly if it would not.
fn waits(world: &World) -> bool {
    let report = report(world);
    let waits = report["drains"].to_string().contains("db.1 stops until");
    assert_eq!(report["notes"]["db"].is_null(), waits, "{report}");
    waits
}

fn notes(world: &World) -> String {
    let notes = homes::notes(&world.state, &world.homes);
    Vec::from_iter(notes.iter().map(|(slot, note)| format!("{slot}: {note}"))).join("\n")
}

fn report(world: &World) -> Value {
    json!(homes::report(&world.state, &world.homes))
}

fn run_at_home(world: &mut World, seconds: usize) {
    world.run_checking(seconds, |world| {
        let own: Vec<_> = world.assignments.iter().filter(|(_, it)| it.name.starts_with("db.")).collect();
        assert!(own.iter().all(|(key, _)| key.0 == "m0"), "{:#?}", world.why("db"));
    });
}

#[test]
fn no_ordinary_day_separates_a_replica_from_its_data() {
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = database(json!({
            "UpdateConfig.Order": (["stop-first", "start-first"].choose(&mut random)),
            "TaskTemplate.Resources.Reservations.MemoryBytes": random.random_range(0..4) * GIB,
            "TaskTemplate.Placement.MaxReplicas": random.random_range(0..2),
        }));
        if seed % 2 == 0 {
            world.forget_default("db");
        }
        for _ in 0..30 {
            world.leader_dies_after = random.random_bool(0.3).then(|| random.random_range(0..6));
            ordinary_event(&mut world, &mut random);
            run_at_home(&mut world, random.random_range(1..4));
        }
        world.update("db", &[image("v4"), replicas(1)]);
        run_at_home(&mut world, 15);
        check_converged(&world, "db", 1);
        assert_eq!(notes(&world), "");
    }
}

fn ordinary_event(world: &mut World, random: &mut StdRng) {
    match random.random_range(0..9) {
        0..3 => world.update("db", &[image(["v1", "v2", "v3", "crash", "missing"].choose(random).unwrap())]),
        3 => world.end_containers(TaskState::Failed),
        4 => world.update("db", &[replicas(random.random_range(0..2))]),
        5 => {
            let is_older = world.service("db").spec.labels.is_empty();
            world.create_again("db");
            if is_older {
                world.forget_default("db");
            }
        }
        6 => {
            world.disconnect("m0");
            run_at_home(world, random.random_range(0..55));
        }
        7 => {
            world.shut_down("m0");
            run_at_home(world, random.random_range(0..590));
        }
        _ => {
            world.set_lock(Some("m0"));
            run_at_home(world, 3);
            world.disconnect("m0");
            run_at_home(world, random.random_range(0..900));
            world.set_lock(None);
            run_at_home(world, random.random_range(0..3));
        }
    }
    world.connect("m0");
}

#[test]
fn a_replica_waits_for_a_lost_or_drained_node_unless_its_service_is_older() {
    let causes: [fn(&mut World); 6] = [
        |world| {
            world.run(30);
            world.disconnect("m0");
        },
        |world| {
            world.shut_down("m0");
            run_at_home(world, 590);
        },
        |world| world.edit_node("m0", json!({ "Availability": "drain" })),
        |world| {
            world.fleet.draining.insert("m0".into());
            world.write([]);
        },
        |world| world.write(nodes::removal("m0")),
        |world| world.update("db", &[on("m1")]),
    ];
    for cause in causes {
        let mut world = older_database();
        assert_eq!(report(&world)["drains"], json!({ "m0": ["db.1 moves without its volume data"] }));
        cause(&mut world);
        world.run(62);
        assert!(world.running("db").ends_with("v1@m1"));
        assert_eq!(notes(&world), STAYED);

        for labels in [json!({}), label("wait")] {
            let mut world = database(labels);
            cause(&mut world);
            run_at_home(&mut world, 1000);
            assert!(notes(&world).starts_with("db.1: waits for m0, which has its volume data and "));
            assert_eq!(report(&world)["waiting"], json!(["db.1"]));
            world.update("db", &[label("ignore")]);
            world.run(2);
            assert!(world.running("db").ends_with("v1@m1"));
        }
    }
}

#[test]
fn the_default_is_stored_for_older_managers_but_not_shown() {
    let mut world = database(json!({ "UpdateConfig.Order": "start-first" }));
    update_shown(&mut world, &[image("v2")]);
    assert!(waits(&world));
    assert_eq!(world.service("db").spec.labels["rmachine.volumes"], "wait");
    let shown = render::service(&world.state, world.service("db"));
    assert!(shown.spec.labels.is_empty() && shown.previous_spec.unwrap().labels.is_empty());
    assert!(world.state.tasks.values().all(|task| task.service_labels.is_empty()));

    // A client may send back the stored labels, which an older manager shows.
    world.update("db", &[volume("")]);
    assert!(!world.service("db").spec.labels.contains_key("rmachine.volumes"));
    roll_back(&mut world);
    assert!(waits(&world));
}

#[test]
fn an_older_service_keeps_its_policy_until_it_gets_a_label() {
    let mut world = older_database();
    update_shown(&mut world, &[image("v2"), json!({ "RollbackConfig.Order": "start-first" })]);
    assert!(!waits(&world));
    let command = "`docker service update --label-add rmachine.volumes=wait --update-order stop-first \
                   --rollback-order stop-first db`";
    assert!(report(&world)["notes"]["db"].as_str().unwrap().ends_with(command));
    assert_eq!(report(&world)["waiting"], json!([]));

    let advised = [label("wait"), json!({ "RollbackConfig.Order": "stop-first" })];
    update_shown(&mut world, &advised);
    assert!(waits(&world));
    roll_back(&mut world);
    assert!(!waits(&world));

    // The next `stack deploy` removes the label again.
    update_shown(&mut world, &advised);
    update_shown(&mut world, &[json!({ "Labels": {} })]);
    assert!(waits(&world));
}

#[test]
fn an_older_service_gets_the_default_on_request_and_keeps_its_tasks() {
    let mut world = older_database();
    world.run(3);
    let tasks = Vec::from_iter(world.state.tasks.keys().cloned());
    update_shown(&mut world, &[json!({ "Labels": { "rmachine.volumes.is-default": "true" } })]);
    world.run(3);
    assert_eq!(Vec::from_iter(world.state.tasks.keys().cloned()), tasks);
    assert!(render::service(&world.state, world.service("db")).spec.labels.is_empty());
    assert!(waits(&world));
}

#[test]
fn a_service_waits_for_its_first_volume() {
    let mut world = database(volume(""));
    update_shown(&mut world, &[volume("data")]);
    assert!(waits(&world));
}

#[test]
fn only_the_replica_of_a_lost_node_waits() {
    let mut world = World::new(3);
    let bind = json!({ "Type": "bind", "Source": "/etc/localtime", "Target": "/etc/localtime" });
    let mounts = json!([bind, { "Type": "volume", "Source": "data", "Target": "/d" }]);
    let fields =
        json!({ "TaskTemplate.ContainerSpec.Mounts": mounts, "TaskTemplate.Placement.MaxReplicas": 1 });
    world.create("db", &[replicas(3), fields]);
    world.create("agent", &[volume("state"), json!({ "Mode.Global": {} })]);
    world.run(40);
    world.disconnect("m0");
    world.run(100);
    assert_eq!(world.running("db").replace("v1@m0 ", ""), "v1@m1 v1@m2");
    let notes = report(&world)["notes"].take();
    assert_eq!(notes, json!({ "db.1": "waits for m0, which has its volume data and is down" }));
}

#[test]
fn a_node_that_was_cut_off_stops_the_old_task_before_it_gets_the_new_one() {
    let mut world = database(json!({}));
    world.disconnect("m0");
    world.run(20);
    world.stalled.insert("m0".into());
    world.connect("m0");
    world.run(5);
    assert!(notes(&world).ends_with("is stopping the previous task"));
    world.stalled.clear();
    run_at_home(&mut world, 2);
    check_converged(&world, "db", 1);
}

#[test]
fn a_move_under_an_older_leader_is_reported_until_it_is_accepted() {
    let mut world = older_database();
    for (is_older, version) in [(true, "v2"), (false, "v3")] {
        world.leader_is_older = is_older;
        world.update("db", &[image(version)]);
        world.run(10);
        assert_eq!(world.running("db"), format!("{version}@m1"));
        assert_eq!(notes(&world), STAYED);
    }
    world.update("db", &[on("m0")]);
    world.run(10);
    assert_eq!(notes(&world), "db.1: data stayed on m1 (volume data)");
    for labels in [label("ignore"), json!({ "Labels": {} })] {
        world.update("db", &[labels]);
        world.run(1);
        assert_eq!(notes(&world), "");
    }
    world.remove("db");
    world.write(nodes::removal("m0"));
    world.run(1);
    assert!(world.homes.is_empty());
}

#[test]
fn a_start_first_update_that_can_never_fit_leaves_the_old_task_running() {
    let mut world = database(json!({ "UpdateConfig.Order": "start-first" }));
    world.update("db", &[image("v2"), json!({ "TaskTemplate.Resources.Reservations.MemoryBytes": 5 * GIB })]);
    world.run(10);
    assert_eq!(world.running("db"), "v1@m0");
}

#[test]
fn only_data_on_the_node_binds_a_replica() {
    let mounts = |mount: Value| json!({ "TaskTemplate.ContainerSpec.Mounts": [mount] });
    let of_type = |kind: &str| {
        let options = json!({ "DriverConfig": { "Options": { "type": kind } } });
        mounts(json!({ "Type": "volume", "Source": "data", "Target": "/d", "VolumeOptions": options }))
    };
    let bind = mounts(json!({ "Type": "bind", "Source": "/srv", "Target": "/d" }));
    let mut labelled_bind = bind.clone();
    labelled_bind["Labels"] = label("wait")["Labels"].take();
    for (spec, expected) in [
        (volume("data-{{.Task.Slot}}"), "v2@m0"),
        (of_type("xfs"), "v2@m0"),
        (labelled_bind, "v2@m0"),
        (bind, "v2@m1"),
        (of_type("nfs"), "v2@m1"),
        (volume(""), "v2@m0"),
        (volume("{{.Task.ID}}"), "v2@m1"),
        (label("ignore"), "v2@m1"),
    ] {
        let mut world = database(spec.clone());
        world.update("db", &[image("v2")]);
        world.run(3);
        assert_eq!(world.running("db"), expected, "{spec}");
        assert_eq!(notes(&world), "");
    }
}

#[test]
fn a_label_without_an_effect_is_refused() {
    let world = World::new(1);
    for (patch, message) in [
        (label("yes"), "use wait or ignore"),
        (json!({ "UpdateConfig.Order": "start-first" }), "stop-first"),
        (volume(""), "a named local volume"),
        (json!({ "Mode.Global": {} }), "a replicated service"),
        (json!({ "TaskTemplate.ContainerSpec.Labels": label("wait")["Labels"] }), "deploy.labels"),
    ] {
        let spec = patched(json!({ "Name": "db" }), &[image("v1"), volume("data"), label("wait"), patch]);
        let error = services::create(&world.state, "id".into(), spec, String::new(), world.now).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[test]
fn a_replica_returns_to_its_data_after_a_version_with_another_volume() {
    let mut world = database(json!({}));
    for (name, expected) in [("typo", "v1@m1"), ("data", "v1@m0")] {
        world.update("db", &[volume(name)]);
        world.run(10);
        assert_eq!(world.running("db"), expected);
    }
}

#[test]
fn a_replica_outwaits_a_restart_of_the_cluster_and_a_second_replica() {
    let mut world = older_database();
    world.run(60);
    world.disconnect("m0");
    world.elect();
    for count in [2, 1] {
        world.update("db", &[replicas(count)]);
        world.run(200);
    }
    world.connect("m0");
    world.run(5);
    assert_eq!(world.running("db"), "v1@m0");
}

#[test]
fn a_renamed_service_gets_the_volume_once_its_predecessor_has_stopped() {
    for labels in [json!({}), label("wait")] {
        let mut world = database(labels.clone());
        world.disconnect("m0");
        world.remove("db");
        world.create("renamed", &[volume("data"), labels]);
        world.run(2);
        assert!(notes(&world).ends_with("is stopping the task of a removed service"), "{}", notes(&world));
        world.connect("m0");
        world.run(10);
        assert_eq!(world.running("renamed"), "v1@m0");
    }
}
