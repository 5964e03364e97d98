//! Measures how the routing mesh and a floating address recover after a machine is killed. It runs the `failover` and
//! `floating` examples of swarm-tests against the image's daemons.

use std::fs;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{cargo, setup};

pub(super) fn figures() -> Result<Value> {
    setup::run(&setup::Args { references: true })?;
    setup::on_demand("keepalived")?;
    let built = images::programs::build(&cargo::root(), &["rmachine", "hostos-units"], &|what| {
        eprintln!("    {what}")
    })?;
    let dir = cargo::target_dir().join("bench/mesh");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
    for name in ["engined", "fleetd", "kvd"] {
        fs::hard_link(&built.hostbox, dir.join(name))?;
    }
    for name in ["engine-shim", "hostos-units", "rmachine"] {
        fs::hard_link(built.hostbox.with_file_name(name), dir.join(name))?;
    }
    let run = |name: &str| -> Result<Value> {
        let mut example = cargo::cargo(["run", "--quiet", "-p", "swarm-tests", "--example", name]);
        example.env("SWARM_TESTS_PROGRAMS", &dir).env("PATH", setup::path_with_references());
        serde_json::from_str(&cargo::output(&mut example)?).context("the example printed no JSON")
    };
    let mut figures = run("failover")?;
    figures["floating"] = run("floating")?;
    Ok(figures)
}
