//! Compares Kubernetes on the image's daemons with Kubernetes on containerd, kube-proxy and etcd. `kube-lab` of
//! kube-tests takes the measurements.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{cargo, fetch, setup};

pub(super) fn figures() -> Result<Value> {
    setup::run(&setup::Args { references: true })?;
    let packages = ["rmachine", "hostos-units", "kube-tests"];
    let built = images::programs::build(&cargo::root(), &packages, &|what| eprintln!("    {what}"))?;
    // The daemons are one executable, as on a machine, so they share its pages.
    let dir = cargo::target_dir().join("bench/kubernetes");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
    for name in ["engined", "fleetd", "kubed", "kvctl", "kvd"] {
        fs::hard_link(&built.hostbox, dir.join(name))?;
    }
    for name in ["engine-shim", "hostos-units"] {
        fs::hard_link(built.hostbox.with_file_name(name), dir.join(name))?;
    }
    let userland = dir.join("hostos-userland");
    fs::write(&userland, format!("#!/bin/sh\nexec '{}' \"$@\"\n", built.hostbox.display()))?;
    fetch::make_executable(&userland)?;

    let mut lab = Command::new(built.hostbox.with_file_name("kube-lab"));
    lab.arg("bench").env("SWARM_TESTS_PROGRAMS", dir).env("PATH", setup::path_with_references());
    serde_json::from_str(&cargo::output(&mut lab)?).context("kube-lab printed no JSON")
}
