//! Tests moves and restores. The simulated disks check at every tick that no volume has a second writer.

use rand::prelude::*;
use serde_json::json;
use swarm_api::volumes::{Phase, RestoreRequest};
use swarm_api::{SECOND, TaskState};
use swarm_core::admit::nodes;

use super::{mounts, move_to, on, places, reason, record, report};
use crate::checker::check_converged;
use crate::world::{GIB, World, image, replicas, seeds};

const MACHINES: [&str; 3] = ["m0", "m1", "m2"];

/// Creates a swarm in which `db` and `worker` run on `m0`. Both mount `uploads`, and `db` mounts `data` too.
fn shop() -> World {
    let mut world = World::new(MACHINES.len());
    world.create("db", &[mounts(&["data", "uploads"])]);
    world.create("worker", &[replicas(2), mounts(&["uploads"])]);
    world.run(3);
    assert_eq!(places(&world), "data@m0 uploads@m0");
    world
}

#[track_caller]
fn assert_no_row_is_lost(world: &World) {
    for volume in world.catalog.volumes.values() {
        let rows = world.disks.rows(&volume.machine, &volume.name);
        assert!(*rows == world.disks.acknowledged[&volume.name], "{} has lost rows", volume.name);
    }
}

fn phase(world: &World) -> Option<Phase> {
    record(world, "data").transfer.map(|transfer| transfer.phase)
}

/// Runs the simulation until the transfer of `data` has a phase, and then calls `event` once.
fn at_phase(world: &mut World, wanted: Phase, event: impl FnOnce(&mut World)) {
    let mut event = Some(event);
    world.run_checking(5, |world| {
        if let Some(event) = event.take_if(|_| phase(world) == Some(wanted)) {
            event(world);
        }
    });
    assert!(event.is_none(), "the transfer never reached {wanted:?}");
}

/// Saves a volume in the bucket, and returns the request that restores it.
pub(super) fn back_up(world: &mut World, name: &str) -> RestoreRequest {
    let volume = record(world, name);
    let mut request = RestoreRequest::default();
    request.backup.snapshot = name.replace('/', "");
    let rows = world.disks.rows(&volume.machine, name).clone();
    world.disks.bucket.insert(request.backup.snapshot.clone(), rows);
    request.saved = Some(volume);
    request
}

pub(super) fn restore(world: &mut World, request: &RestoreRequest) -> Result<(), String> {
    let id = &request.saved.as_ref().unwrap().id;
    world.request(|requests| requests.restore_volume(id, request))
}

#[test]
fn no_fault_loses_a_write_of_a_moving_volume() {
    let mut moves = 0;
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = shop();
        // These kinds of service find their volumes only through their homes.
        match seed % 3 {
            0 => world.update("db", &[json!({ "TaskTemplate.Placement.MaxReplicas": 1 })]),
            1 => {
                world.forget_default("db");
                world.set_heartbeat(3600 * SECOND);
            }
            _ => {}
        }
        world.run_checking(120, |world| {
            world.leader_dies_after = random.random_bool(0.3).then(|| random.random_range(0..4));
            disturb(world, &mut random);
        });
        world.stalled.clear();
        world.disks.full.clear();
        for machine in MACHINES {
            world.connect(machine);
        }
        world.run(30);
        let data = record(&world, "data");
        assert!(phase(&world).is_none_or(|phase| phase == Phase::Failed));
        assert_eq!(places(&world), format!("data@{0} uploads@{0}", data.machine));
        assert_no_row_is_lost(&world);
        check_converged(&world, "db", 1);
        check_converged(&world, "worker", 2);
        assert_eq!(report(&world)["notes"]["db.1"], json!(null));
        moves += data.generation - 1;
    }
    assert!(moves > 0);
}

fn disturb(world: &mut World, random: &mut StdRng) {
    let machine = *MACHINES.choose(random).unwrap();
    let id = record(world, "data").id;
    match random.random_range(0..60) {
        0 => world.disconnect(machine),
        1 => {
            let own =
                world.containers.iter_mut().filter(|(key, state)| key.0 == machine && !state.is_terminal());
            own.for_each(|(_, state)| *state = TaskState::Failed);
            world.disconnect(machine);
        }
        2..12 => world.connect(machine),
        12 => drop(world.stalled.insert(machine.to_owned())),
        13..16 => world.stalled.clear(),
        16 => drop(world.disks.full.insert(machine.to_owned())),
        17..20 => world.disks.full.clear(),
        // A request may be refused, because a machine is down or another transfer runs.
        20..28 => drop(move_to(world, ["data", "uploads"].choose(random).unwrap(), machine)),
        28 => drop(world.request(|requests| requests.cancel_transfer(&id))),
        29 => world.update("db", &[image(["v1", "v2"].choose(random).unwrap())]),
        30 => world.create_again("worker"),
        31 => world.elect(),
        _ => {}
    }
}

#[test]
fn volumes_move_together_while_their_users_run() {
    let mut world = shop();
    world.stalled.insert("m2".into());
    move_to(&mut world, "data", "m2").unwrap();
    move_to(&mut world, "data", "m2").unwrap();
    assert!(move_to(&mut world, "data", "m1").unwrap_err().contains("is being moved"));
    world.run(700);
    assert_eq!((phase(&world), world.running("db").as_str()), (Some(Phase::Copying), "v1@m0"));
    world.stalled.clear();
    world.run(5);
    assert_eq!((phase(&world), places(&world).as_str()), (None, "data@m2 uploads@m2"));
    assert_eq!([world.running("db"), world.running("worker")], ["v1@m2", "v1@m2 v1@m2"]);
    assert_no_row_is_lost(&world);
    assert_eq!(report(&world)["notes"], json!({}));
    assert_eq!(report(&world)["drains"].as_object().unwrap().len(), 1);
}

#[test]
fn a_spread_replica_follows_its_volumes_also_while_it_is_scaled_away() {
    let mut world = World::new(3);
    let spread = json!({ "TaskTemplate.Placement.MaxReplicas": 1 });
    world.create("db", &[image("declares"), mounts(&["data"]), spread]);
    world.run(3);
    world.update("db", &[replicas(0)]);
    world.run(3);
    move_to(&mut world, "data", "m2").unwrap();
    world.run(5);
    world.update("db", &[replicas(1)]);
    world.run(3);
    assert_eq!(world.running("db"), "declares@m2");
    assert_eq!(world.disks.acknowledged.len(), 2);
    assert_no_row_is_lost(&world);
}

#[test]
fn an_older_service_follows_its_named_or_anonymous_volume() {
    for fields in [mounts(&["data"]), image("declares")] {
        let mut world = World::new(3);
        world.create("db", &[fields]);
        world.forget_default("db");
        world.run(3);
        let name = world.catalog.volumes.values().next().unwrap().name.clone();
        move_to(&mut world, &name, "m2").unwrap();
        world.run(5);
        assert!(world.running("db").ends_with("@m2"));
        assert_eq!(places(&world), format!("{name}@m2"));
        assert_no_row_is_lost(&world);
    }
}

#[test]
fn a_move_that_cannot_work_is_refused() {
    let mut world = shop();
    world.disks.create("m1", "uploads");
    world.edit_node("m2", json!({ "Availability": "drain" }));
    world.run(1);
    assert_eq!(
        move_to(&mut world, "data", "").unwrap_err(),
        "data has nowhere to go: m1 has another volume uploads; remove that one first; m2 has availability drain"
    );
    world.edit_node("m2", json!({ "Availability": "active" }));
    world.create("big", &[on("m2"), json!({ "TaskTemplate.Resources.Reservations.MemoryBytes": 3 * GIB })]);
    world.update("db", &[json!({ "TaskTemplate.Resources.Reservations.MemoryBytes": 2 * GIB })]);
    world.run(5);
    assert!(move_to(&mut world, "data", "m2").unwrap_err().contains("m2 cannot run db: it has 1024 MiB"));
    world.update("worker", &[on("m0")]);
    assert!(move_to(&mut world, "data", "m2").unwrap_err().contains("node.hostname==m0 of worker"));
    assert!(move_to(&mut world, "data", "m9").unwrap_err().contains("not found"));
    world.disconnect("m0");
    assert!(move_to(&mut world, "data", "m2").unwrap_err().contains("is not in contact"));
}

#[test]
fn the_users_run_again_if_the_receiver_fails_before_it_has_taken_over() {
    for wanted in [Phase::Stopping, Phase::Finishing, Phase::Installing] {
        for is_removed in [false, true] {
            let mut world = shop();
            move_to(&mut world, "data", "m1").unwrap();
            world.disks.stops_at = Some(wanted);
            at_phase(&mut world, wanted, |world| {
                world.disconnect("m1");
                if is_removed {
                    world.write(nodes::removal("m1"));
                }
            });
            world.run(30);
            let waits = wanted == Phase::Installing && !is_removed;
            assert_eq!(world.running("db"), if waits { "" } else { "v1@m0" }, "{wanted:?} {is_removed}");
            world.disks.stops_at = None;
            world.connect("m1");
            world.run(10);
            assert_eq!(world.running("db"), if is_removed { "v1@m0" } else { "v1@m1" });
            assert_no_row_is_lost(&world);
        }
    }
}

#[test]
fn a_restore_replaces_the_data_unless_it_fails_or_has_another_name() {
    let mut world = shop();
    let mut request = back_up(&mut world, "data");
    world.run(3);
    let later = *world.disks.rows("m0", "data").last().unwrap();
    let id = record(&world, "data").id;

    request.new_name = "copy".into();
    restore(&mut world, &request).unwrap();
    world.run(3);
    assert_eq!(*world.disks.rows("m0", "copy"), world.disks.bucket["data"]);
    assert!(restore(&mut world, &request).unwrap_err().contains("exists already"));

    request.new_name.clear();
    request.backup.snapshot = "damaged".into();
    restore(&mut world, &request).unwrap();
    world.run(3);
    assert_eq!(record(&world, "data").transfer.unwrap().error, "the backup is damaged");
    assert_eq!(world.tasks("db", TaskState::Shutdown).len(), 0);
    assert!(world.disks.rows("m0", "data").contains(&later));

    request.backup.snapshot = "data".into();
    restore(&mut world, &request).unwrap();
    world.run(5);
    let rows = world.disks.rows("m0", "data");
    assert!(rows.is_superset(&world.disks.bucket["data"]) && !rows.contains(&later));
    assert_eq!((world.running("db").as_str(), record(&world, "data").id), ("v1@m0", id));
}

#[test]
fn the_volumes_of_a_lost_machine_come_back_together_and_only_after_its_removal() {
    for has_records in [true, false] {
        let mut world = shop();
        let requests = ["data", "uploads"].map(|name| back_up(&mut world, name));
        world.end_containers(TaskState::Failed);
        world.disconnect("m0");
        world.run(1000);
        assert!(restore(&mut world, &requests[0]).unwrap_err().contains("`rmachine rm m0`"));
        world.write(nodes::removal("m0"));
        world.run(5);
        if !has_records {
            world.catalog.volumes.retain(|_, volume| volume.name != "data");
        }
        restore(&mut world, &requests[0]).unwrap();
        world.run(5);
        assert!(reason(&world, "db.1").contains("uploads"), "{}", reason(&world, "db.1"));
        restore(&mut world, &requests[1]).unwrap();
        world.run(5);
        assert_eq!(places(&world), "data@m1 uploads@m1");
        assert_eq!([world.running("db"), world.running("worker")], ["v1@m1", "v1@m1 v1@m1"]);
        assert!(world.disks.rows("m1", "data").is_superset(&world.disks.bucket["data"]));
    }
}

#[test]
fn a_volume_that_was_created_again_takes_the_place_of_its_lost_predecessor() {
    let mut world = World::new(2);
    world.create("db", &[mounts(&["data"])]);
    world.run(3);
    let mut request = back_up(&mut world, "data");
    let newer = request.saved.as_mut().unwrap();
    newer.id = "newer".into();
    newer.created_at = newer.created_at + SECOND;
    assert!(restore(&mut world, &request).is_err());
    world.end_containers(TaskState::Failed);
    world.disconnect("m0");
    world.write(nodes::removal("m0"));
    world.run(30);
    restore(&mut world, &request).unwrap();
    world.run(10);
    assert_eq!((record(&world, "data").id.as_str(), world.running("db").as_str()), ("newer", "v1@m1"));
    assert!(world.disks.rows("m1", "data").is_superset(&world.disks.bucket["data"]));
}

#[test]
fn a_store_from_before_a_move_finds_the_moved_volumes() {
    let mut world = shop();
    let volumes = world.catalog.volumes.clone();
    let homes = world.homes.clone();
    move_to(&mut world, "data", "m2").unwrap();
    world.run(5);
    let update = |world: &mut World, count| {
        world.update("db", &[replicas(count)]);
        world.update("worker", &[replicas(count)]);
        world.run(3);
    };
    update(&mut world, 0);
    world.catalog.volumes = volumes;
    world.homes = homes;
    update(&mut world, 1);
    assert_eq!(report(&world)["volumes"][0]["found_on"], json!(["m2"]));
    move_to(&mut world, "data", "m2").unwrap();
    world.run(3);
    assert_eq!((places(&world).as_str(), world.running("db").as_str()), ("data@m2 uploads@m2", "v1@m2"));
    assert_no_row_is_lost(&world);
}

#[test]
fn a_plain_container_ends_a_move_or_a_restore_before_any_task_stops() {
    let mut world = shop();
    let request = back_up(&mut world, "data");
    world.disks.visited.insert("data".into());
    for is_restore in [false, true] {
        if is_restore { restore(&mut world, &request) } else { move_to(&mut world, "data", "m1") }.unwrap();
        world.run(5);
        assert_eq!(record(&world, "data").transfer.unwrap().error, "a container uses it");
        assert_eq!(world.tasks("db", TaskState::Shutdown).len(), 0);
    }
}

#[test]
fn a_global_service_waits_for_its_backup_on_the_machine_that_replaces_a_lost_one() {
    for (source, name) in [("data", "data"), ("data{{.Node.Hostname}}", "datam0")] {
        let mut world = World::new(2);
        world.create("agent", &[mounts(&[source]), json!({ "Mode.Global": {} }), on("m0")]);
        world.run(3);
        let request = back_up(&mut world, name);
        world
            .catalog
            .volumes
            .values_mut()
            .for_each(|volume| volume.last_backup = Some(request.backup.clone()));
        // In a restored store, the lost machine still seems to be up when its successor appears.
        let mut presence = world.state.presences["m1"].clone();
        presence.description.hostname = "m0".into();
        world.write([swarm_core::Change::Presence("new".into(), Some(presence))]);
        world.run(3);
        world.shut_down("m0");
        world.write(nodes::removal("m0"));
        world.run(10);
        assert_eq!((world.running("agent").as_str(), places(&world)), ("", format!("{name}@m0")));
        assert!(report(&world)["notes"].to_string().contains("has replaced a lost machine"));
        restore(&mut world, &request).unwrap();
        world.run(10);
        assert_eq!(world.running("agent"), "v1@new");
        assert!(world.disks.rows("new", name).is_superset(&world.disks.bucket[name]));
    }
}
