//! Tests that machines and a cluster created by earlier releases boot the current image with all their data.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use system_tests::{Cluster, Workstation, eventually, ran};
use test_kit::released;

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn the_store_of_099d3b7_opens_whole_and_its_machines_upgrade() -> Result<()> {
    opens_whole_and_upgrades("099d3b7")
}

#[test]
fn the_store_of_8b7df3c8_opens_whole_and_its_machines_upgrade() -> Result<()> {
    opens_whole_and_upgrades("8b7df3c8")
}

#[test]
fn the_store_of_b5a5d753_opens_whole_and_its_machines_upgrade() -> Result<()> {
    opens_whole_and_upgrades("b5a5d753")
}

#[test]
fn the_store_of_25b80520_opens_whole_and_its_machines_upgrade() -> Result<()> {
    opens_whole_and_upgrades("25b80520")
}

#[test]
fn the_store_of_2ee22a2e_opens_whole_and_its_machines_upgrade() -> Result<()> {
    opens_whole_and_upgrades("2ee22a2e")
}

#[test]
fn a_cluster_of_the_previous_release_takes_new_members() -> Result<()> {
    let previous = std::env::var_os("PREVIOUS_RELEASE").map(std::path::PathBuf::from);
    let previous = previous.context("needs the previous release: `cargo xtask test takes_new_members`")?;
    let cluster = Cluster { here: Workstation::new()?, name: "mixed" };
    let here = &cluster.here;
    let create = ["create", "--cluster", cluster.name, "--cpus=1", "--timeout=300"];
    let mut old = Command::new(previous.join("rmachine"));
    old.env("RMACHINE_IMAGE", previous.join("image/vm")).arg("-s").arg(here.store());
    ran(old.args(create).arg("a"))?.stdout_if_ok("the previous rmachine's create")?;
    cluster.kvctl(&["put", "/kept", "before"])?;

    here.rmachine(&[&create[..], &["--managers=1", "b", "w"]].concat())?;
    let nodes = ["node", "ls", "--format", "{{.Hostname}} {{.Status}}{{if .ManagerStatus}} manager{{end}}"];
    for manager in ["a", "b"] {
        prints(&"a Ready manager\nb Ready manager\nw Ready\n".into(), || here.docker(manager, &nodes))?;
    }
    prints(&"/kept\nbefore\n".into(), || here.rmachine(&["ssh", "w", "etcdctl get /kept"]))?;
    here.rmachine(&["regenerate-certs", "-f", "a"])?;
    here.rmachine(&["rm", "-y", "w"])?;
    eventually("the cluster is healthy", TIMEOUT, || cluster.is_healthy())
}

fn opens_whole_and_upgrades(release: &str) -> Result<()> {
    let expected: Value =
        serde_json::from_slice(&std::fs::read(released::file(release, "machine-store.expected.json"))?)?;
    let here = Workstation::new()?;
    let mut tar = Command::new("tar");
    // Exclude the machine `elsewhere`. It points to Docker's default port on this workstation, which a test must not
    // contact.
    tar.args(["--zstd", "--strip-components=1", "--exclude=elsewhere", "-xpf"]);
    ran(tar.arg(released::file(release, "machine-store.tar.zst")).current_dir(here.store()))?
        .stdout_if_ok("tar")?;
    released::restore_busybox(release, "machine-store", here.store())?;

    for name in ["keeper", "a", "b", "c"] {
        let store = here.store().display().to_string();
        let inspected =
            here.rmachine(&["inspect", name])?.replace(&format!("{store}/"), "").replace(&store, "");
        contains(&serde_json::from_str(&inspected)?, &expected["seen"]["machines"][name]["inspect"], name)?;
    }

    let shared = tempfile::tempdir()?;
    if let Some(recorded) = expected["shared"]["folder"].as_str() {
        let snapshots = here.rmachine(&["snapshot", "ls", "--format=json"])?;
        contains(
            &serde_json::from_str::<Value>(&snapshots)?[0],
            &expected["seen"]["snapshots"][0],
            "snapshot",
        )?;
        // The shared directory is recreated in a place of the test's own.
        let page = expected["shared"]["files"]["index.html"].as_str().context("a page")?;
        std::fs::write(shared.path().join("index.html"), page)?;
        let record = here.machine_dir("keeper").join("config.json");
        std::fs::write(
            &record,
            std::fs::read_to_string(&record)?.replace(recorded, &shared.path().to_string_lossy()),
        )?;
    }

    here.rmachine(&["upgrade", "keeper"])?;
    let script = expected["inside"]["ask"].as_str().context("a script")?;
    prints(&expected["inside"]["told"], || here.rmachine(&["ssh", "keeper", script]))?;
    here.rmachine(&["rm", "-f", "keeper"])?;

    here.rmachine(&["upgrade", "a", "b", "c"])?;
    let cluster = Cluster { here, name: "trio" };
    prints(&expected["cluster"]["keys"], || cluster.kvctl(&["get", "--prefix", "/kept/"]))?;
    let units = ["list-unit-files", "--no-legend", "--fields=unit,dstate,hash"];
    prints(&expected["cluster"]["units"], || cluster.fleetctl(&units))?;
    eventually("the units run", TIMEOUT, || {
        cluster.is_healthy() && cluster.machine_of("stay@2.service").is_some()
    })?;
    expected["cluster"].get("swarm").map_or(Ok(()), |swarm| swarm_is_whole(&cluster.here, swarm))
}

fn swarm_is_whole(here: &Workstation, expected: &Value) -> Result<()> {
    for kind in ["config", "network", "node", "secret", "service"] {
        let name = if kind == "node" { "Hostname" } else { "Name" };
        let listed = here.docker("a", &[kind, "ls", "--format", &format!("{{{{.ID}}}} {{{{.{name}}}}}")])?;
        for line in expected[kind].as_array().context("a list")? {
            ensure!(listed.lines().any(|it| line == it), "no {kind} {line} in {listed}");
        }
    }
    let read =
        "for task in $(docker ps -q -f name=kept); do docker exec $task cat /run/secrets/word /setting; done";
    prints(&expected["task reads"], || {
        ["a", "b", "c"].iter().map(|it| here.rmachine(&["ssh", it, read])).collect()
    })
}

fn prints(expected: &Value, command: impl Fn() -> Result<String>) -> Result<()> {
    eventually("the recorded output", TIMEOUT, || {
        test_kit::equal!(command().unwrap_or_else(|error| format!("{error:#}")), *expected)
    })
}

/// Checks that `actual` contains all of `expected`. A later release may add fields.
fn contains(actual: &Value, expected: &Value, path: &str) -> Result<()> {
    if let Some(fields) = expected.as_object() {
        return fields
            .iter()
            .try_for_each(|(key, value)| contains(&actual[key], value, &format!("{path}.{key}")));
    }
    ensure!(actual == expected, "{path} is {actual}, and was {expected}");
    Ok(())
}
