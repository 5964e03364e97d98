//! The maintenance events that the cluster goes through, each using the commands from the manual.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use system_tests::ran;

use super::{CLUSTER, Workload, create, expiry};
use crate::software::{Machines, NODES, Site as _, until};

/// The script that fills a machine's disk. `fallocate` takes most of the free space without using space on the
/// workstation, and `dd` fills the remainder.
const FILL_DISK: &str = "fallocate -l $(df -k /var | awk 'NR == 2 { print $4 - 4096 }')K /var/filler
    dd if=/dev/zero of=/var/filler2 bs=1M; dd if=/dev/zero of=/var/filler3 bs=1K; true";

pub(super) fn upgrade(site: &Machines, _: &dyn Workload) -> Result<()> {
    until("all tasks run", || all_tasks_run(site))?;
    let old = column(site, "Release")?;
    rmachine(site, &[&["upgrade", "--timeout=300"][..], &NODES].concat())?;
    all_tasks_run(site).context("the upgrade did not wait for the tasks")?;
    let new = column(site, "Release")?;
    ensure!(new.iter().all(|release| !old.contains(release)), "{new:?}");
    Ok(())
}

/// Makes the certificates expire. All of them must then be renewed without the operator's help.
pub(super) fn expire_certificates(site: &Machines, _: &dyn Workload) -> Result<()> {
    let here = &site.cluster.here;
    NODES.iter().try_for_each(|node| expiry::of_member(site, node))?;
    expiry::of_workstation(site)?;
    until_certificates_last_90_days(site)?;

    let node = NODES[1];
    expiry::of_engine(site, node)?;
    site.as_root(node, "systemctl restart docker")?;
    let renewal = here.try_rmachine(&["env", "--shell=sh", node])?;
    ensure!(renewal.code == Some(0) && renewal.stderr.contains("has a new certificate"), "{renewal:?}");
    here.rmachine(&["ssh", node, "etcdctl --dial-timeout=30s --command-timeout=30s member list"]).map(drop)
}

pub(super) fn rotate_ca(site: &Machines, workload: &dyn Workload) -> Result<()> {
    let root =
        || std::fs::read_to_string(site.cluster.here.store().join("clusters").join(CLUSTER).join("ca.pem"));
    let old = root()?;
    site.sh(NODES[0], "docker swarm ca --rotate --detach")?;
    site.wait_for(NODES[0], "docker info --format '{{.Swarm.Cluster.RootRotationInProgress}}'", "false")?;
    until("the workstation has the new CA", || status(site).is_ok() && root().is_ok_and(|new| new != old))?;
    until_certificates_last_90_days(site)?;
    workload.renew_certificates(site)
}

pub(super) fn replace_machine(site: &Machines, workload: &dyn Workload) -> Result<()> {
    let node = NODES[2];
    site.cluster.pull_the_plug(node)?;
    rmachine(site, &["rm", "-y", "--destroy-volume", workload.global_volume(), node])?;
    rmachine(site, &create(workload, &[node]))?;
    workload.import_images(site, node)?;
    site.wait_until_ready()
}

/// Fills the disk of kv's leader, which must then hand over the leadership.
pub(super) fn fill_disk(site: &Machines, _: &dyn Workload) -> Result<()> {
    let leader = status(site)?["Leader"].as_str().unwrap_or(NODES[0]).to_owned();
    site.as_root(&leader, FILL_DISK)?;
    until("the full disk is reported, and another member leads", || {
        let status = status(site)?;
        ensure!(status["Problems"].to_string().contains(&format!("`{leader}`: the disk of")), "{status}");
        ensure!(status["Leader"].as_str().is_some_and(|now| now != leader), "{status}");
        Ok(())
    })?;
    let other = if leader == NODES[0] { NODES[1] } else { NODES[0] };
    let put = "ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 etcdctl put /beside-a-full-disk yes";
    until("the others write", || site.cluster.here.rmachine(&["ssh", other, put]).map(drop))?;
    site.as_root(&leader, "rm -f /var/filler*").map(drop)
}

/// Simulates a power cut of all machines that lasts until one engine's certificate has expired.
pub(super) fn cut_power(site: &Machines, _: &dyn Workload) -> Result<()> {
    expiry::of_engine(site, NODES[2])?;
    NODES.iter().try_for_each(|node| site.cluster.pull_the_plug(node))?;
    until("the machines are off", || column(site, "State").is_ok_and(|it| it == ["Stopped"; 3]))?;
    rmachine(site, &["cluster", "start", "--timeout=300", CLUSTER])
}

/// Simulates the loss of the workstation and its local machines, and restores them from a copy of the storage path.
pub(super) fn lose_workstation(site: &Machines, _: &dyn Workload) -> Result<()> {
    let store = site.cluster.here.store();
    let backup = site.dir().join("backup");
    rmachine(site, &["cluster", "stop", CLUSTER])?;
    copy(store, &backup)?;
    rmachine(site, &["cluster", "rm", "-f", CLUSTER])?;
    std::fs::remove_dir_all(store)?;
    copy(&backup, store)?;
    rmachine(site, &["cluster", "start", "--timeout=300", CLUSTER])
}

fn all_tasks_run(site: &Machines) -> Result<()> {
    let services = site.sh(NODES[0], "docker service ls --format '{{.Name}} {{.Replicas}}'")?;
    let counts = Vec::from_iter(services.split_whitespace().filter_map(|word| word.split_once('/')));
    ensure!(!counts.is_empty() && counts.iter().all(|(running, desired)| running == desired), "{services}");
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    ran(Command::new("cp").args(["-a", "--sparse=always"]).args([from, to]))?.stdout_if_ok("cp").map(drop)
}

/// Waits until the machines have 90-day certificates, which come from their swarm and not from rmachine.
fn until_certificates_last_90_days(site: &Machines) -> Result<()> {
    until("all machines have new certificates", || {
        let days = column(site, "CertificateDays")?;
        ensure!(days.iter().all(|days| *days == 89 || *days == 90), "{days:?}");
        Ok(())
    })
}

/// Runs an `rmachine` command, and prints its command line and standard error, as the operator would see them.
fn rmachine(site: &Machines, words: &[&str]) -> Result<()> {
    let outcome = site.cluster.here.try_rmachine(words)?;
    let line = format!("rmachine {}", words.join(" "));
    eprint!("$ {line}\n{}", outcome.stderr);
    outcome.stdout_if_ok(&line).map(drop)
}

fn status(site: &Machines) -> Result<Value> {
    let outcome = site.cluster.here.try_rmachine(&["status", "--cluster", CLUSTER, "--format=json"])?;
    ensure!(!outcome.stdout.is_empty(), "{outcome:?}");
    Ok(serde_json::from_str(&outcome.stdout)?)
}

fn column(site: &Machines, name: &str) -> Result<[Value; 3]> {
    let status = status(site)?;
    Ok(std::array::from_fn(|index| status["Machines"][index][name].clone()))
}
