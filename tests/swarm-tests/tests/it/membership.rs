//! Tests creating, joining and leaving a swarm, and the roles of its nodes.

use swarm_tests::{Lab, built};

pub(crate) const STATE: &str = "docker info --format '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'";
/// The arguments of an idle service that stops without delay.
pub(crate) const IDLE: &str = "--no-resolve-image --stop-grace-period 0s busybox sleep 1000";
pub(crate) const ROLES: &str =
    "docker node ls --format '{{.Hostname}} {{.Status}}{{if .ManagerStatus}} manager{{end}}' | sort";

#[test]
fn leaving_leaves_nothing_behind_again_and_again() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    let traces = "ls root/swarm /run/docker/swarm 2>&1; docker ps -aq; docker network ls -qf scope=swarm; ss -Htln; \
                  grep -sxE 'fleetd|kvd' /proc/[0-9]*/comm; true";
    let before = node.must(traces);
    node.refuses("docker node ls", "This node is not a swarm manager. Use \"docker swarm init\"");
    node.refuses("docker swarm leave", "This node is not part of a swarm");
    node.refuses("docker swarm init --advertise-addr eth7", "advertise address must be");
    node.refuses("docker swarm init --listen-addr 192.168.77.9", "could not listen on 192.168.77.9:2377");
    node.refuses("docker swarm init --data-path-port 80", "not in valid range");
    node.refuses("docker swarm init --default-addr-pool 10.0.0.0/28", "Subnet size is too small");
    assert_eq!(node.must(traces), before);
    for (flags, address) in
        [("", "192.168.77.1:2377"), ("--listen-addr lo:4000", "127.0.0.1:4000"), ("", ":2377")]
    {
        assert!(node.must(&format!("docker swarm init {flags}")).contains(address));
        assert_eq!(node.must("docker node ls --format '{{.Status}} {{.ManagerStatus}}'"), "Ready Leader");
        node.must(&format!("docker service create -d --name idle {IDLE}"));
        node.wait_for("docker ps -q | wc -l", "1");
        node.refuses("docker swarm init", "This node is already part of a swarm");
        node.refuses("docker swarm leave", "Removing the last manager erases all current state");
        node.must("docker swarm leave --force");
        assert_eq!(node.must(traces), before);
    }
    let events = "docker events --since 0 --until 0s -f service=idle -f event=create --format '{{.Scope}}'";
    assert_eq!(node.must(events), "swarm\nswarm\nswarm");
}

#[test]
fn nodes_join_change_their_roles_and_are_removed() {
    let Some(lab) = Lab::new() else { return };
    let [first] = lab.swarm();
    let second = lab.node();
    let old = first.must("docker swarm join-token -q worker");
    first.must("docker swarm join-token --rotate worker");
    let join = |token: &str, port: u16| format!("docker swarm join --token {token} {}:{port}", first.address);
    second.refuses(&join(&old, 2377), "A valid join token is necessary to join this cluster");
    second.refuses(&join(&old[..40], 2377), "invalid join token");
    second.refuses(
        &join(&format!("SWMTKN-1-{:050}-{:025}", 1, 1), 2377),
        "remote CA does not match fingerprint",
    );
    second.refuses(&join(&old, 2378), "could not reach a manager");
    second.join(&first, "worker");
    assert_eq!(first.must(ROLES), "node1 Ready manager\nnode2 Ready");
    second.refuses("docker node ls", "Worker nodes can't be used");
    first.must(&format!("docker service create -d --name idle --mode global {IDLE}"));
    first.wait_for("docker service ls --format '{{.Replicas}}'", "2/2");

    first.must("docker node promote node2");
    second.wait_for(ROLES, "node1 Ready manager\nnode2 Ready manager");
    swarm_tests::eventually("node1 can be demoted", || {
        second.shell("docker node demote node1").status.success()
    });
    first.wait_for(STATE, "active false");
    second.wait_for(ROLES, "node1 Ready\nnode2 Ready manager");
    assert_eq!(first.must("ls root/swarm; ls /run/docker/swarm/tls | grep key; true"), "node.json");

    second.must("docker node rm --force node1");
    first.wait_for("docker ps -q", "");
    first.wait_for(STATE, "error false");
    first.must("docker swarm leave");
    first.join(&second, "manager");
    // One of two managers leaves, and the other keeps its quorum.
    second.must("docker swarm leave --force");
    first.wait_for(ROLES, "node1 Ready manager\nnode2 Down");
    first.must("docker node rm node2");
}

#[test]
fn local_machines_form_a_swarm_at_the_address_that_rmachine_prints() {
    let Some(lab) = Lab::new() else { return };
    let [other, manager, worker] = [10, 11, 12].map(|host| {
        let node = lab.node();
        node.must(&format!(
            "ip address add 10.67.0.{host}/24 dev eth0 && ip address add 10.0.2.15/32 dev eth0"
        ));
        node
    });
    other.must("docker swarm init --advertise-addr 127.0.0.1");
    assert!(manager.must("docker swarm init --advertise-addr 127.0.0.1").contains(" 10.67.0.11:2377"));
    let token = manager.must("docker swarm join-token -q worker");
    worker.must(&format!("docker swarm join --token {token} 127.0.0.1:2377"));
    assert_eq!(manager.must(ROLES), "node2 Ready manager\nnode3 Ready");
}

#[test]
fn an_engine_that_was_copied_alone_names_what_is_missing() {
    let Some(lab) = Lab::new() else { return };
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("engined");
    let script = directory.path().join("start");
    std::fs::copy(built("engined"), &program).unwrap();
    std::fs::write(&script, format!("#!/bin/sh\nPATH=/nowhere exec {} \"$@\"\n", program.display())).unwrap();
    std::fs::set_permissions(&script, program.metadata().unwrap().permissions()).unwrap();
    lab.node_of(&script).refuses("docker swarm init", "swarm mode needs the program `fleetd`");
}

#[test]
fn the_state_of_a_newer_release_is_refused_untouched() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    node.must(r#"mkdir root/swarm; echo '{"format":2}' > root/swarm/node.json"#);
    node.refuses("docker node ls", "has format 2, this release knows up to 1");
    node.refuses("docker swarm init", "has format 2");
    assert_eq!(node.must("cat root/swarm/*"), r#"{"format":2}"#);
    node.must("docker swarm leave --force");
    assert_eq!(node.must(STATE), "inactive false");
}

#[test]
fn the_hosts_own_client_forms_a_swarm() {
    let Some(lab) = Lab::new() else { return };
    let manager = lab.node();
    let worker = lab.node();
    let client = built("engine-cli");
    if !client.exists() {
        return must_run::skip("engine-cli is not built");
    }
    let own = |line: &str| format!("'{}' {line}", client.display());
    let printed = manager.must(&own("swarm init"));
    let join = printed.lines().find_map(|line| line.trim().strip_prefix("docker ")).unwrap();
    assert_eq!(worker.must(&own(join)), "This node joined a swarm as a worker.");
    for line in ["node ls", "node ls -q -f role=worker", "swarm join-token manager"] {
        assert_eq!(manager.must(&own(line)), manager.must(&format!("docker {line}")));
    }
    assert!(!join.contains(&manager.must(&own("swarm join-token -q --rotate worker"))));
    assert_eq!(worker.must(&own("swarm leave")), "Node left the swarm.");
    manager.refuses(&own("node promote x"), "rmachine env");
}

#[test]
fn a_manager_leaves_right_after_its_successor_joined() {
    let Some(lab) = Lab::new() else { return };
    let [mut old] = lab.swarm();
    let mut new = lab.node();
    for round in 0..10 {
        new.join(&old, "manager");
        old.must("docker swarm leave --force");
        new.wait_for("docker node ls -q -f role=manager | wc -l", "1");
        new.must(&format!("echo data | docker config create round{round} -"));
        std::mem::swap(&mut old, &mut new);
    }
}
