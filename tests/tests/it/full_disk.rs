//! Tests that a machine with a full state disk reports the problem, stays reachable and can restart.

use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Plain, Running};

#[test]
fn a_machine_with_a_full_state_disk_says_so_and_can_be_helped() -> Result<()> {
    let machine = Plain::new()?.disk(256)?;
    let config = machine.open_config()?.text();
    let machine = machine.config(&config)?;
    let mut running = machine.start()?;
    running.reached("ready")?;
    // At the first restart, the machine can use the space that it frees by itself. At the second, no space is left.
    for _ in 0..2 {
        fill(&running)?;
        tells_and_serves(&running)?;
        running.as_root("systemctl poweroff")?;
        running.ended(Duration::from_secs(30))?;
        running = machine.start()?;
        running.reached("ready")?;
        tells_and_serves(&running)?;
    }
    let helped = running.as_root("rm /var/filler* && echo room > /root/note && cat /root/note")?;
    ensure!(helped.stdout == "room\n", "{helped:?}");
    Ok(())
}

/// Fills the disk several times, since the machine may free space meanwhile.
fn fill(running: &Running<'_>) -> Result<()> {
    let filled = running.as_root(
        "for n in 1 2 3; do dd if=/dev/zero bs=64K >> /var/filler$n; dd if=/dev/zero bs=1K >> /var/filler$n; sleep 2; done",
    )?;
    ensure!(filled.stderr.contains("No space left"), "{filled:?}");
    Ok(())
}

/// Checks that the machine warns of the full disk, and that the engine and ssh still answer.
fn tells_and_serves(running: &Running<'_>) -> Result<()> {
    system_tests::eventually("it warns of its full disk", Duration::from_secs(90), || {
        let is_warning = |report: &serde_json::Value| {
            report["message"].as_str().is_some_and(|text| text.starts_with("the state disk is full"))
        };
        running.reports().iter().any(is_warning) && running.console().contains("the state disk is full")
    })?;
    ensure!(running.ssh("docker ps")?.contains("CONTAINER"));
    Ok(())
}
