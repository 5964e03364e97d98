//! No ordinary action gives a service an empty or a split volume.

use serde_json::json;
use swarm_tests::{Lab, Node, eventually};

use super::{in_task, set_aside, swarm};
use crate::data::{CREATE, ERROR, TAG, UPDATE, create_on, wait_until_on};

/// The image and command of a service that adds a line to `/d/starts` whenever it starts.
const COUNTER: &str = "--stop-signal KILL localhost:1/busybox sh -c 'echo >>/d/starts; sleep 999'";
const DEPLOY: &str = "docker stack deploy --resolve-image never -c stack.yml";
/// A stack whose services share a volume. Nothing in it says where they run.
const SHOP: &str = "version: '3.8'
services:
  web: &service
    image: localhost:1/busybox
    command: sleep 999
    stop_signal: KILL
    volumes: [uploads:/d]
    deploy: { replicas: 3 }
  worker:
    <<: *service
    deploy: { replicas: 1 }
volumes:
  uploads: {}
";

fn wait_for_starts(node: &Node, count: usize) {
    node.wait_for(&in_task("db", "wc -l </d/starts"), &count.to_string());
}

/// Waits until a task of the service has this text in its error.
fn wait_for_error(manager: &Node, service: &str, text: &str) {
    let errors = format!("docker service ps {service} --no-trunc --format '{{{{.Error}}}}'");
    eventually(&format!("{service} reports {text:?}"), || {
        let errors = manager.must(&errors);
        if errors.contains(text) { Ok(()) } else { Err(errors) }
    });
}

#[test]
fn services_share_one_volume_through_a_partition_and_a_renamed_stack() {
    let Some(lab) = Lab::new() else { return };
    let nodes: [Node; 3] = swarm(&lab);
    let manager = &nodes[0];
    std::fs::write(manager.dir().join("stack.yml"), SHOP).unwrap();
    manager.must(&format!("docker node update --availability pause node1 && {DEPLOY} shop"));
    let volume = manager.wait_for_volume("shop_uploads", |it| it["origin"] == "marked");
    let holder = nodes.iter().find(|node| volume["hostname"] == node.name).unwrap();
    let wait_for_all = || holder.wait_for("docker ps -q -f name=shop_ | wc -l", "4");
    let assert_no_second_volume = || {
        for other in nodes.iter().filter(|node| node.name != holder.name) {
            assert_eq!(other.must("docker volume ls -q -f name=shop_"), "", "{}", other.name);
        }
    };
    wait_for_all();
    manager.must("docker node update --availability active node1");
    holder.must(&in_task("shop_web", "echo invoice >/d/a.pdf"));
    assert_eq!(holder.must(&in_task("shop_worker", "cat /d/a.pdf")), "invoice");

    holder.disconnect();
    manager.wait_for_volume("shop_uploads", |it| it["condition"] == "unreachable");
    wait_for_error(manager, "shop_worker", &format!("waits for {}", holder.name));
    assert_no_second_volume();
    holder.reconnect();
    wait_until_on(manager, "shop_worker", &holder.name);
    holder.wait_for(&in_task("shop_worker", "cat /d/a.pdf"), "invoice");

    // Under another name the stack starts empty, but its data stays on record and is found again.
    manager.must(&format!("docker stack rm shop && {DEPLOY} store"));
    manager.wait_for_volume("store_uploads", |it| it["users"] == json!(["store_web", "store_worker"]));
    manager.wait_for_volume("shop_uploads", |it| it["users"] == json!([]) && it["id"] == volume["id"]);
    holder.wait_for("docker ps -aq -f name=shop_ | wc -l", "0");
    manager.wait_for("docker network ls -q -f name=shop_ | wc -l", "0");
    manager.must(&format!("{DEPLOY} shop"));
    wait_for_all();
    assert_eq!(holder.must(&in_task("shop_web", "cat /d/a.pdf")), "invoice");
    assert_no_second_volume();
}

#[test]
fn a_replica_keeps_its_anonymous_volumes_and_never_has_two_writers() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = swarm(&lab);
    for node in [&manager, &worker] {
        node.must("docker commit -c 'VOLUME /d' $(docker create busybox) localhost:1/database");
    }
    let database = COUNTER.replace("busybox", "database");
    manager.must("docker swarm update --task-history-limit 1");
    create_on(&manager, &worker, "db", 1, &format!("--mount dst=/e {database}"));
    wait_for_starts(&worker, 1);
    worker.must(&in_task("db", "echo kept >/e/f"));
    for starts in 2..=4 {
        manager.must(&format!("{UPDATE} --env-add ROUND={starts} db"));
        wait_for_starts(&worker, starts);
    }
    worker.must("docker kill $(docker ps -q -f name=db)");
    wait_for_starts(&worker, 5);
    manager.must("docker service scale -d db=0");
    worker.wait_for("docker ps -q | wc -l", "0");
    worker.must("docker system prune -f --volumes");
    manager.must("docker service scale -d db=1");
    wait_for_starts(&worker, 6);
    assert_eq!(worker.must(&in_task("db", "cat /e/f")), "kept");

    let overlapping =
        format!("{CREATE} --name log --update-order start-first --mount src=log,dst=/d {COUNTER}");
    manager.refuses(&overlapping, "start-first");
    manager.must(&overlapping.replace("--name", "--label rmachine.volumes=ignore --name"));
}

#[test]
fn a_database_gets_neither_a_second_replica_nor_an_empty_directory() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = swarm(&lab);
    for node in [&manager, &worker] {
        node.must("docker commit -c 'VOLUME /d' $(docker create busybox) localhost:1/database");
    }
    let wait_for_note = |text: &str| {
        eventually("the status names the reason", || test_kit::contains(&manager.volume_notes(), text));
    };
    let database = COUNTER.replace("busybox", "database");
    create_on(&manager, &worker, "db", 1, &format!("--mount src=data,dst=/d {database}"));
    wait_for_starts(&worker, 1);
    manager.must("docker service scale -d db=3");
    wait_for_error(&manager, "db", "would get a second writer");
    wait_for_note("rmachine.shared=true");
    manager.must("docker service scale -d db=1");
    eventually("the note is gone", || manager.volume_notes() == "{}");
    assert_eq!(worker.must("wc -l <root/volumes/data/_data/starts"), "1");

    for (change, starts) in [("--mount-rm /d", 2), ("--mount-rm /d --mount-add src=data,dst=/e", 3)] {
        manager.must(&format!("{UPDATE} {change} db"));
        wait_for_note("would start empty, while the data stays in volume data");
        assert_eq!(manager.must("docker volume ls -q") + &worker.must("docker volume ls -q"), "data");
        manager.must("docker service rollback -d db");
        wait_for_starts(&worker, starts);
    }

    // Replicas that start at the same time do not both get the volume, unless they may share it.
    let pair = format!("{CREATE} --constraint node.role==worker --replicas 2");
    manager.must(&format!("{pair} --name twins --mount src=twins,dst=/d {database}"));
    manager.must(&format!("{pair} --name web --mount src=uploads,dst=/d {COUNTER}"));
    worker.wait_for("docker ps -q -f name=web | wc -l", "2");
    wait_for_error(&manager, "twins", "would get a second writer");
    worker.wait_for("wc -l <root/volumes/twins/_data/starts", "1");
    manager.must(&format!("{UPDATE} --label-add rmachine.shared=true twins"));
    worker.wait_for("docker ps -q -f name=twins | wc -l", "2");

    // An image may declare nothing, but the files show that the volume holds a database.
    worker.must("mkdir root/volumes/uploads/_data/pg; touch root/volumes/uploads/_data/pg/PG_VERSION");
    manager.must("docker service scale -d web=3");
    wait_for_error(&manager, "web", "the database in volume uploads would get a second writer");
    manager.must("docker service rm web");

    // A renamed service starts only once the former one is gone.
    manager.must(&format!(
        "{CREATE} --name old --constraint node.role==worker --mount src=rows,dst=/d {database}"
    ));
    worker.wait_for("wc -l <root/volumes/rows/_data/starts", "1");
    manager.must(&format!("{CREATE} --name renamed --mount src=rows,dst=/d {database}"));
    wait_for_error(&manager, "renamed", "remove the former service");
    assert_eq!(worker.must("wc -l <root/volumes/rows/_data/starts"), "1");
    manager.must("docker service rm old");
    worker.wait_for("wc -l <root/volumes/rows/_data/starts", "2");

    // A user who mounts another volume there means it.
    manager.must(&format!("{UPDATE} --mount-add dst=/d db"));
    manager.wait_for_volume("data", |it| it["mount_points"] == json!({}));
}

#[test]
fn a_volume_is_neither_pruned_nor_created_again_while_a_service_names_it() {
    const PRUNE: &str = "docker system prune -f && docker volume prune -f --filter all=1";
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = swarm(&lab);
    create_on(&manager, &worker, "db", 1, &format!("--mount src=data,dst=/d {COUNTER}"));
    wait_for_starts(&worker, 1);
    manager.must("docker service scale -d db=0");
    worker.wait_for("docker ps -q | wc -l", "0");
    let assert_protected = || {
        worker.must(PRUNE);
        worker.refuses("docker volume rm data", "volume is in use by the service db");
        assert_eq!(worker.must("docker volume ls -q; docker volume ls -qf dangling=true"), "data");
    };
    assert_protected();
    // The engine needs no cluster for this, not even after a restart.
    worker.disconnect();
    worker.kill_daemons();
    worker.start_engine();
    assert_protected();
    worker.reconnect();
    manager.must("docker service scale -d db=1");
    wait_for_starts(&worker, 2);

    // A directory that is taken away under the running engine is missing until it is put back.
    manager.must("docker service scale db=0");
    worker.wait_for("docker ps -q | wc -l", "0");
    worker.must("mv root/volumes/data elsewhere");
    manager.must("docker service scale -d db=1");
    manager.wait_for_volume("data", |it| it["condition"] == "missing");
    worker.must("mv elsewhere root/volumes/data");
    wait_for_starts(&worker, 3);

    // The directory is lost, and an empty volume of the same name is no substitute.
    worker.power_off();
    std::fs::remove_dir_all(worker.dir().join("root/volumes/data")).unwrap();
    worker.power_on();
    let lost = manager.wait_for_volume("data", |it| it["condition"] == "missing");
    wait_for_error(&manager, "db", "volume data");
    assert_eq!(worker.must("docker volume ls -q; docker ps -q"), "");
    worker.must("docker volume create data");
    manager.must(&format!("{UPDATE} --force db"));
    manager.wait_for(&format!("{ERROR} | grep -c 'volume data'"), "1");
    assert_eq!(worker.must("docker ps -q"), "");

    // Only the user can give the data up.
    worker.wait_for("docker container prune -f >/dev/null; docker volume rm data", "data");
    manager.must("docker node update --availability pause node1");
    manager.forget_volume("data");
    wait_for_starts(&worker, 1);
    let second = manager.wait_for_volume("data", |it| it["origin"] == "marked");
    assert_ne!(second["id"], lost["id"]);

    // A forgotten volume that still exists is set aside.
    worker.must(&in_task("db", "echo forgotten >/d/f"));
    manager.must("docker service scale -d db=0");
    manager.forget_volume("data");
    manager.must("docker service scale -d db=1");
    worker.wait_for(&set_aside("f"), "forgotten");
    worker.wait_for(&in_task("db", "ls /d"), "starts");

    // Without a service, the volume is removed as on any engine, and its record goes too.
    manager.must("docker service rm db");
    worker.wait_for("docker volume rm data", "data");
    eventually("the record is gone", || manager.volume("data").is_null());
}

#[test]
fn changed_driver_options_take_effect_unless_they_would_hide_data() {
    let Some(lab) = Lab::new() else { return };
    let [node] = swarm(&lab);
    node.must("mkdir old new; echo old >old/f; echo new >new/f");
    let deploy = |stack: &str, device: &str| {
        let options = format!("{{ driver_opts: {{ type: none, o: bind, device: '${{PWD}}/{device}' }} }}");
        let file = SHOP.replace("replicas: 3", "replicas: 1");
        let file = if device.is_empty() { file } else { file.replace("{}", &options) };
        std::fs::write(node.dir().join("stack.yml"), file).unwrap();
        node.must(&format!("{DEPLOY} {stack}"));
    };
    for device in ["old", "new"] {
        deploy("shop", device);
        node.wait_for(&in_task("shop_web", "cat /d/f"), device);
        node.wait_for(&in_task("shop_worker", "cat /d/f"), device);
    }
    deploy("shop", "");
    wait_for_error(&node, "shop_web", "was created with driver_opts that the stack no longer has");

    deploy("local", "");
    node.wait_for(&in_task("local_web", "echo local >/d/f"), "");
    deploy("local", "new");
    wait_for_error(&node, "local_web", "holds data on this machine; undo the change");
    deploy("local", "");
    node.wait_for(&in_task("local_web", "cat /d/f"), "local");
}

#[test]
fn a_service_starts_where_its_volume_is_also_after_that_node_has_rejoined() {
    let Some(lab) = Lab::new() else { return };
    let [manager, _other] = swarm(&lab);
    let holder = lab.node();
    holder.must(TAG);
    holder.must("docker run --rm -v data:/d busybox sh -c 'echo >>/d/starts'");
    holder.join(&manager, "worker");
    manager.must(&format!("{CREATE} --name db --mount src=data,dst=/d {COUNTER}"));
    wait_for_starts(&holder, 2);
    let id = manager.wait_for_volume("data", |it| it["origin"] == "marked")["id"].take();

    holder.must("docker swarm leave");
    manager.must("docker node rm -f node3");
    manager.wait_for_volume("data", |it| it["condition"] == "machine_removed");
    assert_eq!(holder.must("docker volume ls -qf dangling=true"), "data");
    holder.join(&manager, "worker");
    wait_for_starts(&holder, 3);
    manager.wait_for_volume("data", |it| it["id"] == id && it["condition"] == "available");
    holder.refuses("docker volume rm data", "in use by the service db");
}
