//! Machines and a cluster that the previous release created boot today's image with all their data.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use system_tests::{Cluster, Workstation, eventually, ran};

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn a_released_machine_store_opens_whole_and_its_machines_upgrade() -> Result<()> {
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/released");
    let released = std::env::var_os("RELEASED_DATA").map_or(beside, PathBuf::from).join("099d3b7");
    if !released.exists() {
        // Nothing can install it: see tests/released/README.md.
        println!("skipped: {} does not exist", released.display());
        return Ok(());
    }
    let expected: Value =
        serde_json::from_slice(&std::fs::read(released.join("machine-store.expected.json"))?)?;
    let here = Workstation::new()?;
    let mut tar = Command::new("tar");
    // `elsewhere` is Docker's default port on this workstation, which a test must not contact.
    tar.args(["--zstd", "--strip-components=1", "--exclude=elsewhere", "-xpf"]);
    ran(tar.arg(released.join("machine-store.tar.zst")).current_dir(here.store()))?.stdout_if_ok("tar")?;

    for name in ["keeper", "a", "b", "c"] {
        let inspected =
            here.rmachine(&["inspect", name])?.replace(&format!("{}/", here.store().display()), "");
        contains(&serde_json::from_str(&inspected)?, &expected["seen"]["machines"][name]["inspect"], name)?;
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
    })
}

fn prints(expected: &Value, command: impl Fn() -> Result<String>) -> Result<()> {
    let mut last = String::new();
    let outcome = eventually("the recorded output", TIMEOUT, || {
        last = command().unwrap_or_else(|error| format!("{error:#}"));
        *expected == last
    });
    outcome.with_context(|| format!("expected {expected}\n     got {last:?}"))
}

/// Fields that a later release adds are no fault.
fn contains(actual: &Value, expected: &Value, path: &str) -> Result<()> {
    if let Some(fields) = expected.as_object() {
        return fields
            .iter()
            .try_for_each(|(key, value)| contains(&actual[key], value, &format!("{path}.{key}")));
    }
    ensure!(actual == expected, "{path} is {actual}, and was {expected}");
    Ok(())
}
