//! Runs the examples of swarm-tests against the image's daemons. They measure how the routing mesh and a floating
//! address recover after a machine is killed, and the speed of moves, backups and deployments, and the cost of an idle
//! cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::{cargo, setup};

pub(super) fn mesh_figures() -> Result<Value> {
    let programs = programs()?;
    setup::on_demand("keepalived")?;
    let mut figures = figures_of(&mut example("failover", &programs))?;
    figures["floating"] = figures_of(&mut example("floating", &programs))?;
    Ok(figures)
}

pub(super) fn move_figures() -> Result<Value> {
    figures_on_new_disk(example("moves", &programs()?))
}

pub(super) fn backup_figures() -> Result<Value> {
    let programs = programs()?;
    crate::kube_suites::install_backup_tools()?;
    figures_on_new_disk(example("backups", &programs))
}

fn figures_on_new_disk(mut bench: Command) -> Result<Value> {
    let runner = json!([cargo::root().join("xtask/projects/on-new-disk"), cargo::target_dir()]);
    bench.arg("--config").arg(format!("target.'cfg(unix)'.runner = {runner}"));
    // The usual mount point is below `/run`, which each node replaces with its own.
    figures_of(bench.env("MOUNT_POINT", "/var/tmp/swarm-bench"))
}

pub(super) fn deploy_figures() -> Result<Value> {
    let mut bench = example("deploy", &programs()?);
    figures_of(bench.arg("--").arg(crate::current_docker::dockerd()?))
}

pub(super) fn idle_figures() -> Result<Value> {
    figures_of(&mut example("idle", &programs()?))
}

/// Builds the daemons, and returns a directory that has each under its own name.
fn programs() -> Result<PathBuf> {
    setup::run(&setup::Args { references: true })?;
    let built = images::programs::build(&cargo::root(), &["rmachine", "hostos-units"], &|what| {
        eprintln!("    {what}")
    })?;
    let dir = cargo::target_dir().join("bench/swarm");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
    for name in ["engined", "fleetd", "kvd"] {
        fs::hard_link(&built.hostbox, dir.join(name))?;
    }
    for name in ["engine-shim", "hostos-units", "rmachine"] {
        fs::hard_link(built.hostbox.with_file_name(name), dir.join(name))?;
    }
    Ok(dir)
}

fn example(name: &str, programs: &Path) -> Command {
    let mut example = cargo::cargo(["run", "--quiet", "-p", "swarm-tests", "--example", name]);
    example.env("SWARM_TESTS_PROGRAMS", programs).env("PATH", setup::path_with_references());
    example
}

fn figures_of(example: &mut Command) -> Result<Value> {
    serde_json::from_str(&cargo::output(example)?).context("the example printed no JSON")
}
