//! One machine with good and bad releases.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::{Config, Workstation};

use super::{PANICS, Source, UNHEALTHY, console, variant, wait_for_line};

fn create(source: &Source, boot: &str, config: Config) -> Result<Workstation> {
    let (here, config) = (Workstation::new()?, source.config(config)?);
    here.rmachine(&[
        "create",
        "-d",
        "qemu",
        "--qemu-boot",
        boot,
        "--timeout",
        "300",
        "--ignition",
        &config,
        "m",
    ])?;
    Ok(here)
}

#[test]
fn a_good_update_is_kept_and_bad_ones_are_rolled_back() -> Result<()> {
    let source = Source::start()?;
    let here = create(&source, "bios", Config::default())?;
    let shows = |parts: &[&str]| wait_for_line(parts, || console(&here, "m"));
    here.as_root("m", "echo kept > /etc/note")?;

    source.publish("90.0.0", "story.good")?;
    shows(&["release 90.0.0", "in slot B$"])?;
    ensure!(here.as_root("m", "cat /sys/class/watchdog/watchdog0/state")? == "inactive\n");

    source.publish("91.0.0", UNHEALTHY)?;
    shows(&["release 90.0.0", "91.0.0", "rolled back on m: check.service failed"])?;

    source.publish("92.0.0", PANICS)?;
    shows(&["Kernel panic"])?;
    shows(&["release 90.0.0", "92.0.0", "rolled back on m: it crashed", "is skipped"])?;

    let status = here.rmachine(&["ssh", "m", "hostos update status"])?;
    let seen = here.as_root("m", "cat /etc/note /proc/cmdline; systemctl status -n0 hostos-update")?;
    ensure!(
        seen.starts_with("kept") && seen.contains("story.good") && seen.contains(status.trim()),
        "{seen}"
    );
    ensure!(console(&here, "m").contains(status.trim()));
    Ok(())
}

#[test]
#[ignore = "ten boots from a disk take minutes under emulation"]
fn a_lost_container_a_hang_and_power_cuts_are_survived() -> Result<()> {
    let source = Source::start()?;
    let config = Config::default()
        .set(
            "",
            "kernelArguments",
            json!({ "shouldExist": ["story.own"], "shouldNotExist": ["story.removed"] }),
        )
        .file(
            "/etc/systemd/system/hostos-update.service.d/hang.conf",
            0o644,
            "[Unit]\nConditionKernelCommandLine=!story.hang\n",
        );
    let here = create(&source, "uefi", config)?;
    let shows = |parts: &[&str]| wait_for_line(parts, || console(&here, "m"));
    let set =
        |setting: &str| here.as_root("m", &format!("echo {setting} >> /etc/rmachine/update.conf; sync"));
    let cut =
        || here.rmachine(&["kill", "m"]).and_then(|_| here.rmachine(&["start", "--timeout", "300", "m"]));

    here.rmachine(&["scp", "/bin/busybox", "m:/tmp/busybox"])?;
    here.as_root(
        "m",
        "chmod +x /tmp/busybox && tar -C /tmp -c busybox | docker import - box && \
         docker run -d --name web --restart always box /busybox sh -c 'grep -qv story.lost /proc/cmdline && sleep 1d'",
    )?;
    set("HEALTH_TIMEOUT=45s").and_then(|_| set("HEALTH_SETTLE=8s"))?;
    let refused =
        here.try_rmachine(&["upgrade", "--image", &variant(&here, "90.0.0", "story.lost")?, "m"])?;
    ensure!(
        refused.code == Some(1) && refused.stderr.contains("rolled back on m: container web"),
        "{refused:?}"
    );

    set("HEALTH_TIMEOUT=2s")?;
    source.publish("91.0.0", "story.hang")?;
    shows(&["Software Watchdog"])?;
    shows(&["91.0.0", "rolled back on m: it crashed, hung"])?;

    set("HEALTH_TIMEOUT=2min").and_then(|_| set("TRIES=3"))?;
    source.publish("92.0.0", "story.removed")?;
    std::thread::sleep(Duration::from_secs(4));
    cut()?;
    shows(&["release 92.0.0", "on trial"])?;
    cut()?;
    shows(&["release 92.0.0", "in slot B$"])?;
    let line = here.as_root("m", "cat /proc/cmdline")?;
    ensure!(line.contains("story.own") && !line.contains("story.removed"), "{line}");
    Ok(())
}
