//! Uses curl to try a machine's former certificates on the ports of its cluster.

use swarm_tests::machines::cluster;
use swarm_tests::{Lab, Node, built};

use crate::membership::STATE;

const TLS: &str = "/var/lib/fleet/tls";
/// The requests to try: fleet's API, the dashboard, a node's route, the Docker endpoint, and the tunnel to the engine.
const REQUESTS: [&str; 5] = [
    "/fleet/v1/machines",
    "/dashboard/",
    "/swarm-node/ready",
    "/containers/json",
    " -X CONNECT --request-target engine:0",
];

fn curl(to: &Node, port: u16, identity: &str, request: &str) -> String {
    format!(
        "curl -s -m 10 --http1.1 --cacert {TLS}/ca.pem --cert {identity} https://{}:{port}{request}",
        to.address
    )
}

fn is_refused_by_fleetd(holder: &Node, identity: &str, nodes: [&Node; 2]) {
    for node in nodes {
        for request in REQUESTS {
            holder.wait_for(&format!("{} | grep -c 'is revoked'", curl(node, 49153, identity, request)), "1");
        }
    }
}

#[test]
fn a_managers_certificate_ends_with_its_demotion_and_stays_revoked_after_a_promotion() {
    let Some(lab) = Lab::new() else { return };
    let [first, second, worker] = cluster(&lab);
    let voters = "set -a; . /etc/environment; etcdctl member list | grep -c 'started.*false'";
    first.wait_for("docker node promote node2 >/dev/null", "");
    first.wait_for(voters, "2");
    first.must(&format!("cp {TLS}/identity.pem former.pem"));
    let at_store = |port| {
        format!("{} >/dev/null && echo open || echo closed", curl(&second, port, "former.pem", "/version"))
    };
    first.wait_for(&curl(&second, 49153, "former.pem", "/_ping"), "OK");
    for port in [2379, 2380] {
        first.wait_for(&at_store(port), "open");
    }

    second.wait_for("docker node demote node1 >/dev/null", "");
    first.wait_for(STATE, "active false");
    is_refused_by_fleetd(&first, "former.pem", [&second, &worker]);
    for port in [2379, 2380] {
        first.wait_for(&at_store(port), "closed");
    }

    second.must("docker node promote node1");
    second.wait_for(voters, "2");
    first.wait_for(&curl(&second, 49153, &format!("{TLS}/identity.pem"), "/_ping"), "OK");
    is_refused_by_fleetd(&first, "former.pem", [&second, &worker]);
}

#[test]
fn a_certificate_stays_revoked_after_its_machine_has_joined_again() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = cluster(&lab);
    let fleetctl = built("fleetctl");
    let join = |directory: &str| {
        let token = manager.must("docker swarm join-token -q worker");
        manager.must(&format!(
            "{fleetctl:?} join --dir {directory} --id guest --token {token} {}:49153",
            manager.address
        ));
        let list = curl(&worker, 49153, &format!("{directory}/identity.pem"), REQUESTS[0]);
        manager.wait_for(&format!("{list} | grep -c primaryIP"), "1");
    };
    join("former");
    manager.must(&format!("{fleetctl:?} remove guest"));
    join("present");
    is_refused_by_fleetd(&manager, "former/identity.pem", [&manager, &worker]);

    // A worker's token must not lead to the revocation of a manager that is down.
    let join_as = |role| {
        let token = format!("$(docker swarm join-token -q {role})");
        format!("{fleetctl:?} join --dir {role} --id absent --token {token} {}:49153", manager.address)
    };
    manager.must(&join_as("manager"));
    manager.refuses(&join_as("worker"), "machine absent is a manager");
}

#[test]
fn a_standalone_managers_certificate_ends_with_its_demotion() {
    let Some(lab) = Lab::new() else { return };
    let [first, second] = lab.swarm_with_managers(2);
    second.must("cp /run/docker/swarm/tls/identity.pem former.pem");
    let ping = format!("curl -sk -m 10 --http1.1 --cert former.pem https://{}:2377/_ping", first.address);
    second.wait_for(&ping, "OK");
    first.wait_for("docker node demote node2 >/dev/null", "");
    second.wait_for(&format!("{ping} | grep -c 'is revoked'"), "1");
    second.wait_for(STATE, "active false");
}
