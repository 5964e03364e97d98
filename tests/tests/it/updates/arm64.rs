//! An arm64 machine boots from its disk by UEFI, and takes only releases of its architecture.

use anyhow::{Result, ensure};
use system_tests::{Config, Release, Workstation};

use super::{PANICS, Source, console, variant_of, wait_for_line};

#[test]
fn a_machine_refuses_an_amd64_release_updates_itself_and_rolls_back() -> Result<()> {
    let here = Workstation::unprivileged()?;
    let source = Source::start()?;
    here.add_arm64()?;
    std::fs::copy(source.config(Config::default(), 1)?, here.home().join("config.ign"))?;
    here.sh("rmachine create --arch arm64 --qemu-boot uefi --timeout 400 --ignition config.ign m")?;

    // The newest release of the source is for amd64.
    source.publish("91.0.0", "story.amd64")?;
    let apply = format!("! hostos update apply http://10.0.2.2:{}/91.0.0/vm 2>&1", source.port);
    for refusal in [here.as_root("m", &apply)?, here.sh("! rmachine upgrade --image $RMACHINE_IMAGE m 2>&1")?]
    {
        ensure!(refusal.contains("is built for amd64 and cannot run on an arm64 machine"), "{refusal}");
    }

    source.publish_image(&variant_of(&Release::arm64()?, &source.publisher, "90.0.0", "story.good")?)?;
    wait_for_line(&["restarting for the update"], || console(&here, "m"))?;
    wait_for_line(&["release 90.0.0", "in slot B$"], || console(&here, "m"))?;
    let seen = here.as_root("m", "uname -m; cat /proc/cmdline; ls -d /sys/firmware/efi")?;
    ensure!(seen.starts_with("aarch64\n") && seen.contains("story.good"), "{seen}");

    source.publish_image(&variant_of(&Release::arm64()?, &source.publisher, "92.0.0", PANICS)?)?;
    wait_for_line(&["release 90.0.0", "92.0.0", "rolled back on m: it crashed"], || console(&here, "m"))
}
