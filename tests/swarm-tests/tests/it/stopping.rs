//! A container that holds data gets its stop signal and grace period, and exits before its replacement starts.

use swarm_tests::machines::cluster;
use swarm_tests::{Lab, Node};

/// Returns the arguments for a container that logs its start and end to the file `writers` in the node's directory. On
/// SIGINT, its stop signal, the container takes `seconds` to shut down.
fn database(node: &Node, seconds: u32) -> String {
    let script = format!(
        "trap 'sleep {seconds}; echo stop >>/data/writers; exit' INT; echo start >>/data/writers; while :; do sleep 0.2; done"
    );
    format!(
        "--stop-signal INT --mount type=bind,src={},dst=/data busybox sh -c \"{script}\"",
        node.dir().display()
    )
}

const CREATE: &str = "docker service create -d --no-resolve-image --name db --stop-grace-period 60s";
const WRITERS: &str = "echo $(cat writers)";

#[test]
fn the_tasks_of_a_stopped_engine_end_before_they_are_replaced() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must("docker node update --availability pause node1");
    // The task takes 7 seconds to stop, which is longer than the swarm takes to declare a node lost.
    manager.must(&format!("{CREATE} --restart-condition on-failure {}", database(&manager, 7)));
    manager.wait_for(WRITERS, "start");
    manager.must("docker node update --availability active node1");
    worker.stop_engine();
    manager.wait_for(WRITERS, "start stop start");

    // The only manager's tasks keep running when its engine stops, because nothing could replace them.
    let container = manager.must("docker ps -q");
    manager.stop_engine();
    manager.start_engine();
    manager.wait_for("docker node inspect -f '{{.Status.State}}' self", "ready");
    assert_eq!(manager.must("docker ps -q"), container);
}

#[test]
fn a_service_and_its_network_are_created_again_once_the_old_tasks_have_ended() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let deploy =
        format!("docker network create -d overlay net && {CREATE} --network net {}", database(&node, 2));
    node.must(&deploy);
    node.wait_for(WRITERS, "start");
    let old = node.must("docker ps -q");
    let watch = "while ip -o address | grep -q ' 10.0.'; do sleep 0.1; done; echo cut >>/data/writers";
    node.must(&format!("docker exec -d {old} sh -c \"{watch}\""));
    node.must(&format!("docker service rm db && docker network rm net && {deploy}"));
    node.wait_for(WRITERS, "start stop start");
}

#[test]
fn a_cluster_machines_tasks_outlive_a_restart_of_fleetd_but_not_its_stop() {
    let Some(lab) = Lab::new() else { return };
    let [node] = cluster(&lab);
    node.must(&format!("{CREATE} {}", database(&node, 0)));
    node.wait_for(WRITERS, "start");
    node.must("systemctl restart fleet");
    node.wait_for("docker node inspect -f '{{.Status.State}}' self", "ready");
    assert_eq!(node.must(&format!("{WRITERS}; systemctl stop fleet; {WRITERS}")), "start\nstart stop");
    node.must("systemctl start fleet");
    node.wait_for(WRITERS, "start stop start");
}

#[test]
fn the_only_manager_stops_its_containers_when_its_machine_goes_down() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    node.must(&format!("{CREATE} {}", database(&node, 1)));
    node.must(&format!("docker run -d --restart unless-stopped --stop-timeout 60 {}", database(&node, 1)));
    node.wait_for(WRITERS, "start start");
    node.must("mkdir bin; printf '#!/bin/sh\necho stopping' >bin/systemctl; chmod +x bin/systemctl");
    node.stop_engine();
    assert_eq!(node.must(WRITERS), "start start stop stop");
    node.start_engine();
    node.wait_for(WRITERS, "start start stop stop start start");
}

#[test]
fn a_clusters_machine_waits_for_its_containers_when_it_goes_down() {
    const UNIT: &str = include_str!("../../../../images/rootfs/usr/lib/systemd/system/docker.service");
    let Some(lab) = Lab::new() else { return };
    let [node] = cluster(&lab);
    let engine = node.must("tr '\\0' ' ' </proc/$(cat /run/docker.pid)/cmdline");
    let dir = node.dir().display();
    // `TimeoutStopSec` is too short for the containers, so the engine must request an extension.
    let settings = format!(
        "[Service]\nExecStart=\nExecStart={engine}\nEnvironment=PATH={dir}/bin\nStandardOutput=append:{dir}/log\nTimeoutStopSec=3"
    );
    std::fs::write(node.dir().join("host/units/docker.service"), format!("{UNIT}{settings}")).unwrap();
    node.stop_engine();
    node.must("systemctl daemon-reload && systemctl start docker");
    // The containers take longer to stop than the shutdown deadline that the units share.
    node.must(&format!("{CREATE} {}", database(&node, 9)));
    node.must(&format!("docker run -d --stop-timeout 60 {}", database(&node, 11)));
    node.wait_for(WRITERS, "start start");
    node.must(&format!("kill {}", node.pids("hostos-units").concat()));
    node.wait_for("cat /proc/[0-9]*/comm | grep -cxE 'hostos-units|engined'", "0");
    assert_eq!(node.must(WRITERS), "start start stop stop");
    assert!(node.log().contains("stopping this node's tasks"), "fleetd takes them out of service first");
}
