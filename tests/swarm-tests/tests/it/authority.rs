//! Tests rotating the root certificate and locking managers.

use swarm_tests::Lab;

use crate::membership::{IDLE, STATE};

#[test]
fn a_root_rotation_reaches_every_node_and_keeps_secrets() {
    let Some(lab) = Lab::new() else { return };
    let [first, second, worker] = lab.swarm_with_managers(2);
    first.must("printf hunter2 | docker secret create password -");
    let old_root = first.must("docker swarm ca");
    let old_token = first.must("docker swarm join-token -q worker");
    let root = second.must("docker swarm ca --rotate --quiet --cert-expiry 48h && docker swarm ca");
    assert_ne!(root, old_root);
    for node in [&first, &second, &worker] {
        node.wait_for("cat /run/docker/swarm/tls/ca.pem", &root);
        node.must("cd /run/docker/swarm/tls; openssl verify -CAfile ca.pem identity.pem");
        node.fails("openssl x509 -in /run/docker/swarm/tls/identity.pem -checkend 173000");
    }
    worker.must("docker swarm leave");
    worker.refuses(
        &format!("docker swarm join --token {old_token} {}", first.address),
        "does not match fingerprint",
    );
    // The quorum needs both managers, which must now authenticate each other with only the new root CA.
    second.kill("fleetd");
    second.wait_for("docker swarm ca", &root);
    worker.join(&second, "worker");
    second.must(&format!(
        "docker service create -d --secret password --constraint node.id=={} {IDLE}",
        worker.id()
    ));
    worker.wait_for("docker exec $(docker ps -q) cat /run/secrets/password", "hunter2");
}

#[test]
fn a_locked_manager_has_no_key_or_secret_on_its_disk() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    let restart = || {
        node.stop_engine();
        node.start_engine();
    };
    let in_the_clear =
        "grep -rlE 'PRIVATE KEY|hunter2|aHVudGVyMg|SWMKEY' root/swarm /run/docker/swarm | wc -l";
    assert!(node.must("docker swarm init --autolock").contains("SWMKEY-1-"));
    node.must("printf hunter2 | docker secret create password -");
    let id = node.id();
    let old = node.must("docker swarm unlock-key -q");
    let key = node.must("docker swarm unlock-key -q --rotate");
    assert_ne!(node.must(in_the_clear), "0");
    restart();
    node.wait_for(STATE, "locked false");
    assert_eq!(node.must(in_the_clear), "0");
    node.refuses("docker secret ls", "Swarm is encrypted and needs to be unlocked");
    node.refuses("docker swarm leave", "Swarm is encrypted and locked");
    node.refuses(&format!("echo {old} | docker swarm unlock"), "invalid key provided");
    node.must(&format!("echo {key} | docker swarm unlock; docker swarm update --autolock=false"));
    restart();
    node.wait_for("docker secret ls --format '{{.Name}}'", "password");
    assert_eq!(node.id(), id);
}
