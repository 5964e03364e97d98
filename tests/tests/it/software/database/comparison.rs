//! The measurements of `cargo xtask bench --only replication`. PostgreSQL on a replicated volume is compared with
//! Patroni, with DRBD that was configured by hand, and with a local volume.
//!
//! Each test prints its figures as JSON, in a line that begins with `figures:`.

use anyhow::{Context as _, Result};
use serde_json::json;

use super::operator::{KVD_PORT, move_leader};
use super::{Load, PREFIX, replicated, stack};
use crate::software::{Machines, NODES, Site, until};

const ROUNDS: usize = 3;
const PGBENCH: &str = "/usr/lib/postgresql/17/bin/pgbench -h /tmp";
/// The services with a replicated volume, with DRBD by hand, and with a local volume.
const SERVERS: [&str; 3] = ["db_postgres", "db_by_hand", "db_local"];
/// Defines `tool`, which runs one of DRBD's programs on a machine.
const TOOL: &str = r#"set -e
    tool() { name=$1; shift; /usr/lib/drbd/ld.so --library-path /usr/lib/drbd /usr/lib/drbd/$name "$@"; }"#;
/// Attaches a file to DRBD with its defaults. The device's number is above those of replicated volumes.
const ATTACH: &str = "fallocate -l 256M /var/lib/by-hand; disk=$(losetup -f --show /var/lib/by-hand)
    tool drbdmeta 250 v08 $disk internal create-md --force; tool drbdmeta 250 v08 $disk internal apply-al
    tool drbdsetup new-resource hand; tool drbdsetup new-minor hand 250 0
    tool drbdsetup attach 250 $disk $disk internal";
const MOUNT: &str = "tool drbdsetup new-current-uuid 250 --clear-bitmap; tool drbdsetup primary 250
    mkfs.ext4 /dev/drbd250; mkdir /run/by-hand; mount /dev/drbd250 /run/by-hand; chmod 777 /run/by-hand";

#[test]
#[ignore = "is a benchmark"]
fn replicated_volume() -> Result<()> {
    let site = Machines::new(&[])?.without_slowdown();
    replicated::deploy(&site, "256M", "")?;
    let [ours, by_hand, local] = transaction_rates(&site)?;
    let failover = failover_seconds(&site, || replicated::mirrored(&site).map(|[primary, _]| primary))?;
    let figures = json!({ "tps": ours, "by_hand_tps": by_hand, "local_tps": local, "failover_s": failover });
    println!("figures: {figures}");
    Ok(())
}

/// The example keeps its synchronous replication, because Patroni could otherwise lose acknowledged rows.
#[test]
#[ignore = "is a benchmark"]
fn patroni_with_its_default_timeouts() -> Result<()> {
    let site = Machines::new(&[])?.without_slowdown();
    let issue = ["cluster", "cert", "issue", "--cluster", site.cluster.name, "db", "--prefix", PREFIX];
    site.copy_example("database")?;
    site.sh(NODES[0], "sed -Ei '/^ *(ttl|loop_wait|retry_timeout):/d' database/patroni.yml")?;
    stack::deploy_copy(&site, &site.cluster.here.rmachine(&issue)?)?;
    let failover = failover_seconds(&site, || stack::check(&site).and_then(|()| stack::primary(&site)))?;
    println!("figures: {}", json!({ "failover_s": failover }));
    Ok(())
}

/// Returns the median time without a commit after a power cut of the machine that is also the store's leader.
/// `settled_primary` waits until the database can survive that.
fn failover_seconds(site: &Machines, settled_primary: impl Fn() -> Result<String>) -> Result<f64> {
    let mut load = Load::start(site)?;
    let mut seconds = Vec::new();
    for _ in 0..ROUNDS {
        let primary = settled_primary()?;
        move_leader(site, KVD_PORT, &primary)?;
        load.pause()?;
        site.cluster.pull_the_plug(&primary)?;
        seconds.push(load.pause()?.as_secs_f64());
        site.power_on(&primary)?;
    }
    load.finish(site)?;
    println!("seconds without a commit: {seconds:.1?}");
    Ok(median(seconds))
}

/// Returns pgbench's median rate for each of the [`SERVERS`]. They run on the same machine, and are used in turns.
fn transaction_rates(site: &Machines) -> Result<[f64; 3]> {
    let [primary, secondary] = replicated::mirrored(site)?;
    mirror_by_hand(site, &primary, &secondary)?;
    for (name, source) in [(SERVERS[1], "type=bind,src=/run/by-hand"), (SERVERS[2], "src=local")] {
        let flags = format!("--constraint node.hostname=={primary} --mount {source},dst=/var/lib/postgresql");
        replicated::create_server(site, name, &flags)?;
    }
    let pgbench = |server: &str, flags: &str| {
        site.sh(&primary, &format!("docker exec $(docker ps -qf name={server}) {PGBENCH} {flags}"))
    };
    for server in SERVERS {
        until("pgbench has its tables", || pgbench(server, "--initialize").map(drop))?;
    }
    let mut rates = <[Vec<f64>; 3]>::default();
    for _ in 0..ROUNDS {
        for (server, rates) in SERVERS.into_iter().zip(&mut rates) {
            let report = pgbench(server, "--client 4 --time 20")?;
            let rate = report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
            rates.push(rate.with_context(|| format!("pgbench printed no rate: {report}"))?.parse()?);
        }
    }
    println!("transactions per second of {SERVERS:?}: {rates:.1?}");
    site.sh(&primary, &format!("docker service rm {} {}", SERVERS[1], SERVERS[2]))?;
    Ok(rates.map(median))
}

/// Mirrors `/run/by-hand` with protocol C over plain TCP, without encryption or fencing.
fn mirror_by_hand(site: &Machines, primary: &str, secondary: &str) -> Result<()> {
    for (own, peer) in [(primary, secondary), (secondary, primary)] {
        let ends = format!("ipv4:{}:7700 ipv4:{}:7700", site.address(own)?, site.address(peer)?);
        site.as_root(own, &format!("{TOOL}\n{ATTACH}\ntool drbdsetup connect hand {ends} --protocol=C"))?;
    }
    until("DRBD connects", || site.as_root(primary, "grep '250: cs:Connected' /proc/drbd").map(drop))?;
    site.as_root(primary, &format!("{TOOL}\n{MOUNT}")).map(drop)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
