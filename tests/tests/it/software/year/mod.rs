//! Simulates a year of operation in an hour. A cluster created by the previous release goes through the [`events`] of
//! docs/start/bad-day.md and of the guides on upgrades, keys and backups while running a workload.

mod events;
mod expiry;
mod small;
mod stacks;

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result};
use system_tests::{Cluster, Workstation, ran};

use super::{Machines, NODES, until};

const CLUSTER: &str = "site";
/// The factor by which clients and health checks are slowed down. It is high because running two stacks leaves little
/// CPU time for their clients.
const SLOWDOWN: u32 = 20;

#[test]
fn with_small_services() -> Result<()> {
    run(&small::Small)
}

#[test]
fn with_database_and_web() -> Result<()> {
    run(&stacks::Stacks)
}

/// A workload that runs on the cluster during the events.
trait Workload {
    /// Flags of `create`.
    fn flags(&self) -> &'static [&'static str];

    fn deploy(&self, site: &Machines) -> Result<()>;

    /// The name of the volume that a global service keeps on each machine.
    fn global_volume(&self) -> &'static str;

    /// Gives a new machine the images.
    fn import_images(&self, site: &Machines, node: &str) -> Result<()>;

    /// Gets new certificates for the workload from the cluster's current CA.
    fn renew_certificates(&self, _site: &Machines) -> Result<()> {
        Ok(())
    }

    /// Runs clients during an event, and waits until the workload has recovered. Fails if an acknowledged write is
    /// lost.
    fn survive(&self, site: &Machines, event: &dyn Fn() -> Result<()>) -> Result<()>;
}

type Event = fn(&Machines, &dyn Workload) -> Result<()>;

const EVENTS: [(&str, Event); 7] = [
    ("upgrade", events::upgrade),
    ("expired certificates", events::expire_certificates),
    ("rotated CA", events::rotate_ca),
    ("replaced machine", events::replace_machine),
    ("full disk", events::fill_disk),
    ("power cut", events::cut_power),
    ("lost workstation", events::lose_workstation),
];

fn run(workload: &dyn Workload) -> Result<()> {
    let site = timed("previous release", || create_with_previous_release(workload))?;
    timed("deployment", || workload.deploy(&site))?;
    let kvctl = |words: &[&str]| {
        site.cluster.kvctl(&[&["--dial-timeout=30s", "--command-timeout=30s"], words].concat())
    };
    for (done, (name, event)) in EVENTS.into_iter().enumerate() {
        timed(name, || {
            kvctl(&["put", &format!("/year/{done}"), name])?;
            workload.survive(&site, &|| event(&site, workload).and_then(|()| until_healthy(&site)))?;
            let stored = kvctl(&["get", "--prefix", "--print-value-only", "/year/"])?;
            anyhow::ensure!(stored.lines().eq(EVENTS[..=done].iter().map(|it| it.0)), "kv has {stored:?}");
            Ok(())
        })?;
    }
    Ok(())
}

fn create_with_previous_release(workload: &dyn Workload) -> Result<Machines> {
    let previous = std::env::var_os("PREVIOUS_RELEASE").map(PathBuf::from);
    let previous = previous.context("needs the previous release: `cargo xtask test --system year`")?;
    let cluster = Cluster { here: Workstation::new()?, name: CLUSTER };
    let mut rmachine = Command::new(previous.join("rmachine"));
    rmachine.env("RMACHINE_IMAGE", previous.join("image/vm")).arg("-s").arg(cluster.here.store());
    ran(rmachine.args(create(workload, &NODES)))?.stdout_if_ok("the previous rmachine's create")?;
    Machines::of(cluster, SLOWDOWN)
}

fn create<'a>(workload: &dyn Workload, nodes: &[&'a str]) -> Vec<&'a str> {
    [&["create", "--cluster", CLUSTER, "--cpus=1", "--timeout=300"][..], workload.flags(), nodes].concat()
}

fn until_healthy(site: &Machines) -> Result<()> {
    until("the cluster is healthy", || {
        site.cluster.here.rmachine(&["status", "--cluster", CLUSTER]).map(drop)
    })
}

fn timed<T>(name: &str, step: impl FnOnce() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    let outcome = step();
    println!("{name}: {} after {:.0?}", if outcome.is_ok() { "done" } else { "FAILED" }, start.elapsed());
    outcome.with_context(|| format!("in the step `{name}`"))
}
