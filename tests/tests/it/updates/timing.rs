//! Compares the time of a disk boot with a direct kernel boot, and the time of an update with an ordinary restart.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use system_tests::{Config, Workstation};

use super::{Source, TIMEOUT, console, read_log, wait_for_line};

#[test]
#[ignore = "needs a quiet machine"]
fn a_boot_disk_is_nearly_as_fast_as_a_direct_boot() -> Result<()> {
    let here = Workstation::new()?;
    let mut seconds = [("kernel", Vec::new()), ("bios", Vec::new())];
    for (boot, _) in &seconds {
        here.rmachine(&["create", "--qemu-boot", boot, boot])?;
        here.rmachine(&["stop", boot])?;
    }
    for _ in 0..7 {
        for (boot, seconds) in &mut seconds {
            let start = Instant::now();
            here.rmachine(&["start", boot])?;
            seconds.push(start.elapsed().as_secs_f64());
            here.rmachine(&["stop", boot])?;
        }
    }
    let [direct, disk] = seconds.map(|(_, seconds)| median(seconds));
    println!("ready after {direct:.2} s directly, {disk:.2} s from a BIOS disk: {:.2} times", disk / direct);
    ensure!(disk <= 1.3 * direct);
    Ok(())
}

#[test]
#[ignore = "needs a quiet machine"]
fn an_update_costs_little_more_than_a_restart() -> Result<()> {
    let here = Workstation::new()?;
    let source = Source::start()?;
    here.rmachine(&[
        "create",
        "--qemu-boot",
        "bios",
        "--ignition",
        &source.config(Config::default(), 1)?,
        "m",
    ])?;
    let mut restarts = Vec::new();
    let mut updates = Vec::new();
    for (version, slot) in [("90.0.0", "in slot B$"), ("91.0.0", "in slot A$"), ("92.0.0", "in slot B$")] {
        restarts
            .push(downtime(&here, || here.as_root("m", "systemd-run sh -c 'sleep 1; reboot'").map(drop))?);
        updates.push(downtime(&here, || source.publish(version, ""))?);
        wait_for_line(&[&format!("release {version}"), slot], || console(&here, "m"))?;
    }
    let restart = median(restarts);
    let update = median(updates);
    println!("down for {restart:.2} s in a restart, {update:.2} s in an update");
    ensure!(update <= restart + 5.0);
    Ok(())
}

/// Runs `cause`, and returns the seconds between the machine's report that it is stopping and its next report that it
/// is ready.
fn downtime(here: &Workstation, cause: impl FnOnce() -> Result<()>) -> Result<f64> {
    let reports = || read_log(&here.machine_dir("m").join("report.log"));
    let old = reports().len();
    let start = Instant::now();
    let time_of = |kind: &str| {
        while !reports()[old..].contains(&format!(r#""type":"{kind}""#)) {
            ensure!(start.elapsed() < TIMEOUT, "no report `{kind}`");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(start.elapsed().as_secs_f64())
    };
    cause()?;
    let stopping = time_of("stopping")?;
    Ok(time_of("ready")? - stopping)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
