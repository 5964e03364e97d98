//! Tests that two x86 machines and one arm64 machine share services and units, and survive the loss of one machine.

use anyhow::{Context as _, Result, ensure};
use system_tests::{Cluster, Registry, eventually};

use super::{TIMEOUT, on, workstation};

#[test]
fn a_mixed_cluster_places_by_architecture_and_survives_a_loss() -> Result<()> {
    let cluster = Cluster { here: workstation()?, name: "mixed" };
    let registry = Registry::start()?;
    let here = &cluster.here;
    let remote = registry.from_machine();
    here.add_cluster_clients()?;
    let create = format!(
        "rmachine create --cluster mixed --memory 512M --timeout 400 --engine-insecure-registry {remote}"
    );
    here.sh(&format!("{create} --arch amd64 a b; {create} --arch arm64 c"))?;
    eventually("the cluster is healthy", TIMEOUT, || cluster.is_healthy())?;

    for (machine, root, tag) in [("a", "root.tar", "amd64"), ("c", "arm64/root.tar", "arm64")] {
        let image = format!("{remote}/app:{tag}");
        on(here, machine, &format!("docker import {root} {image}; docker push {image}; docker rmi {image}"))?;
    }
    here.sh(&format!(
        "app=127.0.0.1:{}/app; docker manifest create --insecure $app:both $app:amd64 $app:arm64
         docker manifest push --insecure $app:both",
        registry.port()
    ))?;
    for (name, flags, tag) in [
        ("both", "--mode global", "both"),
        ("arm", "--replicas 2", "arm64"),
        ("x86", "--replicas 3 --no-resolve-image", "amd64"),
        ("each", "--mode global --no-resolve-image", "amd64"),
    ] {
        let flags = format!("--name {name} {flags} --stop-grace-period 0s");
        on(here, "a", &format!("docker service create -d {flags} {remote}/app:{tag} sleep 1d"))?;
    }
    for (name, condition) in [("arm.service", "arm64"), ("x86.service", "x86-64")] {
        let text = format!("[Unit]\nConditionArchitecture={condition}\n[Service]\nExecStart=/bin/sleep 1d\n");
        std::fs::write(here.home().join(name), text)?;
        cluster.fleetctl(&["start", "--no-block", name])?;
    }

    runs_on(&cluster, "both", &["abc"])?;
    runs_on(&cluster, "arm", &["cc"])?;
    runs_on(&cluster, "x86", &["aab", "abb"])?;
    runs_on(&cluster, "each", &["ab"])?;
    let refusal = "no new task: c is linux/aarch64, which the image does not support";
    eventually(refusal, TIMEOUT, || {
        cluster.fleetctl(&["why", "each"]).is_ok_and(|why| why.contains(refusal))
    })?;
    eventually("the units run", TIMEOUT, || {
        cluster.machine_of("arm.service").as_deref() == Some("c")
            && cluster.machine_of("x86.service").is_some()
    })?;
    let why = cluster.fleetctl(&["why", "arm.service"])?;
    ensure!(why.contains("2 lack arch=arm64"), "{why}");

    // Once this machine is lost, the store needs the arm64 member for its quorum.
    let lost = cluster.machine_of("x86.service").context("the unit has no machine")?;
    let left = if lost == "a" { "b" } else { "a" };
    cluster.kvctl(&["put", "/before", "kept"])?;
    cluster.pull_the_plug(&lost)?;
    eventually("the unit moves", TIMEOUT, || cluster.machine_of("x86.service").as_deref() == Some(left))?;
    runs_on(&cluster, "x86", &[&left.repeat(3)])?;
    runs_on(&cluster, "arm", &["cc"])?;
    ensure!(cluster.kvctl(&["get", "/before", "--print-value-only"])?.trim() == "kept");
    let tried = on(here, "c", "docker service ps --filter node=c -q each")?;
    ensure!(tried.lines().count() == 1, "the arm64 node was tried again: {tried}");
    Ok(())
}

/// Waits until a service's tasks run on the expected machines. Each entry of `expected` is one acceptable result,
/// written as the machines' names sorted and concatenated.
fn runs_on(cluster: &Cluster, service: &str, expected: &[&str]) -> Result<()> {
    let list = format!(
        "docker service ps --no-trunc --format '{{{{.DesiredState}}}} {{{{.CurrentState}}}} {{{{.Error}}}} {{{{.Node}}}}' {service}"
    );
    eventually(&format!("{service} runs on {expected:?}"), TIMEOUT, || {
        let tasks = on(&cluster.here, "c", &list).map_err(|error| format!("{error:#}"))?;
        let running = tasks.lines().filter(|task| task.starts_with("Running Running"));
        let mut machines: Vec<_> = running.filter_map(|task| task.rsplit(' ').next()).collect();
        machines.sort_unstable();
        if expected.contains(&machines.concat().as_str()) { Ok(()) } else { Err(tasks) }
    })
}
