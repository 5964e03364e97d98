//! The routing mesh of the image's daemons after a machine is killed. The example `failover` of swarm-tests measures.

use std::fs;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{cargo, setup};

pub(super) fn figures() -> Result<Value> {
    setup::run(&setup::Args { references: true })?;
    let built = images::programs::build(&cargo::root(), &["rmachine"], &|what| eprintln!("    {what}"))?;
    let dir = cargo::target_dir().join("bench/mesh");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
    for name in ["engined", "fleetd", "kvd"] {
        fs::hard_link(&built.hostbox, dir.join(name))?;
    }
    fs::hard_link(built.hostbox.with_file_name("engine-shim"), dir.join("engine-shim"))?;
    let mut failover = cargo::cargo(["run", "--quiet", "-p", "swarm-tests", "--example", "failover"]);
    failover.env("SWARM_TESTS_PROGRAMS", dir).env("PATH", setup::path_with_references());
    serde_json::from_str(&cargo::output(&mut failover)?).context("the example printed no JSON")
}
