//! Tests private images on workers, which never get a client's registry login.

use swarm_tests::{Lab, installed};

use super::Client;
use crate::tasks::REGISTRY;

/// The registry is on the manager's loopback, so an image on the worker can only be a copy.
#[test]
fn a_worker_gets_copies_of_private_images() {
    let Some(lab) = Lab::new() else { return };
    if installed("docker-registry").is_none() {
        return must_run::skip("no docker-registry in PATH");
    }
    let [manager, worker] = lab.swarm();
    let image = "127.0.0.1:5000/private";
    manager.must(REGISTRY);
    manager.wait_for("echo secret | docker login -u me --password-stdin 127.0.0.1:5000", "Login Succeeded");
    let push = |tag: &str, flags: &str| {
        manager.must(&format!(
            "set -e; docker export $(docker create busybox) | docker import {flags} -c 'ENV TAG={tag}' - {image}:{tag} >&2
             docker push -q {image}:{tag} >&2
             docker inspect -f '{{{{index .RepoDigests 0}}}}' {image}:{tag}; docker rmi {image}:{tag} >&2"
        ))
    };
    let [pulled, created, tagged] = ["pulled", "created", "tagged"].map(|tag| push(tag, ""));
    push("other", "--platform linux/riscv64");
    let client = Client::new(&manager, &manager);
    client.set("timeout", "60s");
    client.wait_until_healthy(2);
    let field = |name: &str, field: &str| worker.must(&format!("docker inspect -f '{{{{{field}}}}}' {name}"));

    client.must(&format!("docker pull {pulled}"));
    assert_eq!(field(&pulled, ".Config.Env"), "[TAG=pulled]");
    client.must(&format!("docker pull {image}:tagged"));
    assert_eq!(field(&tagged, ".Config.Env"), "[TAG=tagged]");
    client.refuses(&format!("docker pull {image}:mistyped"), "manifest unknown");
    let run = format!("docker run --rm -e constraint:node==node2 {created} sh -c 'echo $TAG'");
    assert_eq!(client.must(&run), "created");
    client.must(&format!(
        "docker create --platform linux/riscv64 -e constraint:node==node2 {image}:other true"
    ));
    assert_eq!(field(&format!("{image}:other"), ".Architecture"), "riscv64");
    client.must(&format!("docker pull --all-tags {image}"));
    assert_eq!(field(&format!("{image}:created"), ".Config.Env"), "[TAG=created]");
}
