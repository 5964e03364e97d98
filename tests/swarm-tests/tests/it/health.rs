//! `docker info` names what is wrong with a node, and the node recovers when the cause has ended.

use std::fs;

use fleet_join::{Authority, Identity, Joined, MemberRole, SigningRequest};
use serde_json::Value;
use swarm_tests::machines::cluster;
use swarm_tests::{Lab, Node};
use time::{Duration, OffsetDateTime};

use crate::membership::IDLE;

const ERROR: &str = "docker info --format '{{.Swarm.Error}}'";

fn reports(node: &Node, problem: &str) {
    node.wait_for(&format!("{ERROR} | tee /dev/stderr | grep -c '{problem}'"), "1");
}

fn renumber(node: &Node, address: &str) {
    node.must(&format!("ip address flush dev eth0; ip address add {address}/24 dev eth0"));
}

/// Returns a certificate that expired yesterday, and its key.
fn expired(authority: &Authority, id: &str, node: &Node, role: MemberRole) -> (String, String) {
    let request = SigningRequest::create(id).unwrap();
    let names = [node.address.to_string(), "127.0.0.1".into()];
    let signed = OffsetDateTime::now_utc() - Duration::days(91);
    (authority.sign(&request.request, id, &names, role, signed, Duration::days(90)).unwrap(), request.key)
}

#[test]
fn an_address_is_chosen_again_unless_it_was_given() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must(
        "docker service create -d --name web --no-resolve-image --constraint node.role==worker -p 80:80 \
                  --stop-grace-period 0s busybox sh -c 'echo up; httpd -f -h /etc'",
    );
    manager.wait_for("docker service logs --raw web", "up");
    worker.kill_daemons();
    renumber(&worker, "192.168.77.22");
    worker.start_engine();
    manager.wait_for("docker node inspect -f '{{.Status.Addr}}' node2", "192.168.77.22");
    manager.wait_for(
        "curl -fsm 2 -o /dev/null 127.0.0.1/hostname && docker service logs --raw web | uniq",
        "up",
    );

    renumber(&manager, "192.168.77.11");
    reports(&manager, "no longer has the address 192.168.77.1,");
    reports(&worker, "does not reach the swarm");
    manager.wait_for("docker node inspect -f '{{.Status.Message}}' node1 | grep -c 'no longer has'", "1");
    renumber(&manager, "192.168.77.1");
    [manager, worker].iter().for_each(|node| node.wait_for(ERROR, ""));
}

#[test]
fn after_certificates_expired_a_manager_renews_and_a_worker_reports() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must(&format!("docker service create -d --mode global {IDLE}"));
    worker.wait_for("docker ps -q | wc -l", "1");
    let file = |node: &Node| node.dir().join("root/swarm/node.json");
    let read = |node| serde_json::from_slice::<Value>(&fs::read(file(node)).unwrap()).unwrap();
    let keys = &read(&manager)["node"]["plain"]["credentials"];
    let authority =
        Authority::load(keys["issuer"].as_str().unwrap(), keys["issuer_key"].as_str().unwrap()).unwrap();
    let nodes = [(&manager, MemberRole::Manager), (&worker, MemberRole::Worker)];
    for (node, role) in nodes {
        let (certificate, key) = expired(&authority, &node.id(), node, role);
        let mut state = read(node);
        node.kill_daemons();
        let credentials = &mut state["node"]["plain"]["credentials"];
        credentials["certificate"] = certificate.into();
        credentials["key"] = key.into();
        fs::write(file(node), state.to_string()).unwrap();
        node.start_engine();
        manager.wait_for("docker service ls -q | wc -l", "1");
    }
    manager.wait_for(ERROR, "");
    reports(&worker, "certificate expired on .*docker swarm leave");
    worker.wait_for("docker ps -q", "");
}

#[test]
fn a_clusters_manager_renews_an_expired_certificate() {
    let Some(lab) = Lab::new() else { return };
    let [node] = cluster(&lab);
    node.must("systemctl stop fleet kv");
    let tls = node.dir().join("var/lib/fleet/tls");
    let [root, root_key] = ["ca.pem", "ca-key.pem"].map(|name| fs::read_to_string(tls.join(name)).unwrap());
    let id = node.must("cat /etc/machine-id");
    let role = MemberRole::Manager;
    let (certificate, key) = expired(&Authority::load(&root, &root_key).unwrap(), &id, &node, role);
    Identity::at(tls).save(&Joined { authority: root, certificate, key, role, authority_key: None }).unwrap();
    node.must("systemctl start kv fleet");
    node.wait_for("docker node ls --format '{{.Status}}'", "Ready");
    node.wait_for(ERROR, "");
}

#[test]
fn a_manager_with_a_full_disk_says_so_and_removes_services() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    node.stop_engine();
    node.must("mv root old && mkdir root && mount -t tmpfs -o size=300m disk root && cp -a old/. root");
    node.start_engine();
    node.init();
    node.must(&format!("docker service create -d --name hog {IDLE}"));
    node.wait_for("docker service ls --format '{{.Replicas}}'", "1/1");
    node.must("docker exec $(docker ps -q) sh -c 'cat /dev/zero >/all; true'");
    node.refuses("docker service scale -d hog=0", "disk is full");
    reports(&node, "disk is full");
    node.wait_for("docker info 2>&1 | grep -c 'WARNING: The disk of .* is full'", "1");
    node.must("docker service rm hog");
    node.wait_for("docker ps -aq", "");
    node.wait_for(ERROR, "");
    node.wait_for(&format!("docker service create -d --name hog {IDLE} >/dev/null"), "");
    node.wait_for("docker service ls --format '{{.Replicas}}'", "1/1");
}
