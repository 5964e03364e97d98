//! Tests that a replicated volume keeps every acknowledged write through the loss of either machine, and heals.

use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::eventually;

use super::{MACHINES, Shop, TIMEOUT};
use crate::swarm::encryption::Capture;

/// Prints the flushes that the state disk has completed.
const FLUSHES: &str = "set -- $(cat /sys/block/vda/stat); echo ${16}";
/// Syncs a file that has no changes 60,000 times. With barriers, each call would send an empty flush to DRBD.
const KEEP_SYNCING: &str = "touch /data/idle; sync; for copy in 1 2 3; do \
    (for round in $(seq 20); do sync $(yes /data/idle | head -n 1000); done) </dev/null >/dev/null 2>&1 & done";

#[test]
fn no_acknowledged_write_is_lost_with_either_machine() -> Result<()> {
    let shop = Shop::open()?;
    let cluster = &shop.cluster;
    let here = &cluster.here;
    let [first, second] = shop.mirrored()?;
    let capture = Capture::start(here, &first)?;
    shop.serves("the start")?;
    ensure!(capture.packets()?.iter().any(|it| it[9] == 17 && it[22..24] == 4793_u16.to_be_bytes()));
    ensure!(!capture.contains("confidential-")?, "the traffic between the copies is readable");

    flushes_reach_both_disks(&shop, [&first, &second])?;

    cluster.pull_the_plug(&first)?;
    shop.serves("a power cut of the primary")?;
    here.rmachine(&["start", &first])?;
    ensure!(shop.mirrored()? == [second.as_str(), &first]);

    // The primary keeps running with its task, and must reset itself when it learns of the failover.
    let boot_id = || here.as_root(&second, "cat /proc/sys/kernel/random/boot_id");
    let boot = boot_id()?;
    cluster.link(&second, false)?;
    shop.serves("a cut link of the primary")?;
    let request = "curl -sS -m 10 http://127.0.0.1:7000 2>&1; true";
    eventually("the cut-off primary refuses connections", Duration::from_secs(60), || {
        let answer = here.as_root(&second, request)?;
        ensure!(answer.contains("(7)"), "{answer}");
        Ok(())
    })?;
    cluster.link(&second, true)?;
    ensure!(shop.mirrored()? == [first.as_str(), &second]);
    ensure!(boot_id()? != boot, "the deposed primary was not reset");

    // DRBD would never complete a flush that is under way when it loses its peer, and could then not connect again.
    shop.in_task(KEEP_SYNCING)?;
    cluster.pull_the_plug(&second)?;
    shop.serves("a power cut of the secondary")?;
    here.rmachine(&["start", &second])?;
    shop.mirrored()?;
    eventually("the cluster is healthy", TIMEOUT, || cluster.is_healthy())?;

    let acknowledged = shop.acknowledged()?;
    MACHINES.iter().try_for_each(|machine| cluster.pull_the_plug(machine))?;
    here.rmachine(&[&["start"], &MACHINES[..]].concat())?;
    shop.mirrored()?;
    shop.has_rows(&acknowledged)
}

/// Killing QEMU keeps the host's cache, so no power cut here would reveal a flush that is left out. The store flushes the
/// state disks too, and the machine without a copy shows that this alone does not reach the count.
fn flushes_reach_both_disks(shop: &Shop, [primary, secondary]: [&str; 2]) -> Result<()> {
    const SYNCS: usize = 200;
    let count = |machine| anyhow::Ok(shop.cluster.here.as_root(machine, FLUSHES)?.trim().parse::<usize>()?);
    let counts = || anyhow::Ok([count(primary)?, count(secondary)?, count(shop.witness)?]);
    let before = counts()?;
    shop.in_task(&format!("for row in $(seq {SYNCS}); do echo $row >>/data/burst; sync /data/burst; done"))?;
    let after = counts()?;
    let flushes = [0, 1, 2].map(|index| after[index] - before[index]);
    eprintln!("{SYNCS} syncs caused {flushes:?} flushes");
    ensure!(flushes.map(|count| count >= SYNCS) == [true, true, false], "{flushes:?} for {SYNCS} syncs");
    Ok(())
}
