//! Tests Docker's membership commands on the machines of an rmachine cluster.

use swarm_tests::machines::{boot, cluster};
use swarm_tests::{Lab, Node};

use crate::membership::{IDLE, ROLES, STATE};

const VOTERS: &str = "set -a; . /etc/environment; etcdctl member list | grep -c 'started.*false'";
const MANAGER_FILES: &str = "ls /var/lib /var/lib/fleet/tls | grep -cxE 'kv|ca-key.pem'";

fn reboot(node: &Node) {
    node.power_off();
    node.power_on();
    boot(node);
}

/// Repeats a command until it succeeds. The swarm may refuse the command at first if a node has only just started.
fn once_accepted(node: &Node, line: &str) {
    node.wait_for(&format!("{line} >/dev/null"), "");
}

#[test]
fn machines_change_their_roles_leave_and_join_again() {
    let Some(lab) = Lab::new() else { return };
    let [first, second] = cluster(&lab);
    first.refuses("docker node demote node1", "the last manager");
    once_accepted(&first, "docker node promote node2");
    first.wait_for(VOTERS, "2");
    once_accepted(&second, "docker node demote node1");
    first.wait_for(MANAGER_FILES, "0");
    // The first machine must find the cluster after a reboot, although it was created with itself as the only known
    // member.
    reboot(&first);
    first.wait_for(STATE, "active false");
    second.wait_for(ROLES, "node1 Ready\nnode2 Ready manager");
    second.must(&format!("docker service create -d --mode global {IDLE}"));
    first.wait_for("docker ps -q | wc -l", "1");

    second.must("docker node promote node1");
    second.wait_for(VOTERS, "2");
    second.refuses("docker swarm leave", "Demote it first");
    second.must("docker swarm leave --force");
    assert_eq!(second.must(&format!("{STATE}; docker ps -aq; find /var/lib -type f")), "inactive false");
    second.wait_for("cat /proc/[0-9]*/comm | grep -cxE 'fleetd|kvd'", "0");
    first.wait_for(ROLES, "node1 Ready manager\nnode2 Down");
    first.must("docker node rm node2");

    second.join(&first, "manager");
    first.wait_for(VOTERS, "2");
    second.wait_for("docker service ls --format '{{.Replicas}}'", "2/2");
}

#[test]
fn a_cluster_with_a_plain_host_locks_and_rotates_its_keys() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = cluster(&lab);
    let plain = lab.node();
    manager.wait_for("ss -Htln | grep -c :2377", "1");
    plain.join(&manager, "worker");
    manager.must("printf hunter2 | docker secret create password -");
    let keys_on_disk = "grep -rl 'PRIVATE KEY' /var/lib /etc | wc -l";
    once_accepted(&manager, "docker swarm update --autolock");
    manager.wait_for(keys_on_disk, "0");
    let key = manager.must("docker swarm unlock-key -q");
    let old_root = manager.must("docker swarm ca");

    let root = manager.must("docker swarm ca --rotate --quiet && docker swarm ca");
    assert_ne!(root, old_root);
    for node in [&manager, &worker] {
        node.wait_for("cat /var/lib/fleet/tls/ca.pem", &root);
    }
    manager.wait_for(
        "cd /var/lib/fleet/tls; openssl verify -crl_check -CRLfile crl.pem -CAfile ca.pem cert.pem",
        "cert.pem: OK",
    );

    reboot(&manager);
    manager.wait_for(STATE, "locked false");
    assert_eq!(manager.must(keys_on_disk), "0");
    manager
        .refuses(&format!("echo SWMKEY-1-{} | docker swarm unlock", "A".repeat(43)), "invalid key provided");
    manager.must(&format!("echo {key} | docker swarm unlock"));
    once_accepted(&manager, "docker swarm update --autolock=false");
    manager.wait_for(keys_on_disk, "3");
    manager.must(&format!("docker service create -d --mode global --secret password {IDLE}"));
    for node in [&worker, &plain] {
        node.wait_for("docker exec $(docker ps -q) cat /run/secrets/password", "hunter2");
    }
}

#[test]
fn a_manager_that_leaves_waits_for_a_slow_successor() {
    let Some(lab) = Lab::new() else { return };
    let [first, second] = cluster(&lab);
    once_accepted(&first, "docker node promote node2");
    first.wait_for(VOTERS, "2");
    second.must("systemctl stop fleet");
    std::thread::scope(|scope| {
        scope.spawn(|| second.must("sleep 14; systemctl start fleet"));
        first.must("docker swarm leave --force");
    });
    second.wait_for(ROLES, "node1 Down\nnode2 Ready manager");
}
