//! Tests that a machine keeps a good release, and rolls back from releases that panic, hang or lose a container.

use anyhow::{Result, ensure};
use system_tests::{Config, Workstation};

use super::{PANICS, Source, console, wait_for_line};

/// The drop-in for the updater's unit. It kills the updater for good if it uses more than 20 MB. With the kernel
/// argument `story.hang` the updater never starts, which leaves a trial boot hanging.
const UPDATER: &str =
    "[Unit]\nConditionKernelCommandLine=!story.hang\n[Service]\nMemoryMax=20M\nRestart=no\n";

struct Story {
    here: Workstation,
    source: Source,
}

#[test]
fn a_good_update_is_kept_and_bad_ones_are_rolled_back() -> Result<()> {
    let story = Story::begin()?;
    story.a_good_release_is_kept()?;
    story.a_panic_is_rolled_back()?;
    story.a_hang_is_rolled_back()?;
    story.a_lost_container_is_rolled_back()?;
    story.the_status_is_the_same_everywhere()
}

impl Story {
    fn begin() -> Result<Self> {
        let here = Workstation::new()?;
        let source = Source::start()?;
        let config =
            Config::default().file("/etc/systemd/system/hostos-update.service.d/story.conf", 0o644, UPDATER);
        let config = source.config(config, 1)?;
        here.rmachine(&["create", "--qemu-boot", "bios", "--timeout", "300", "--ignition", &config, "m"])?;
        here.rmachine(&["scp", "/bin/busybox", "m:/tmp/busybox"])?;
        here.as_root(
            "m",
            "chmod +x /tmp/busybox && tar -C /tmp -c busybox | docker import - box && \
             docker run -d --name web --restart always --network none --stop-signal KILL box \
             /busybox sh -c 'grep -qv story.lost /proc/cmdline && sleep 1d'",
        )?;
        Ok(Self { here, source })
    }

    fn a_good_release_is_kept(&self) -> Result<()> {
        self.source.publish("90.0.0", "story.good")?;
        self.shows(&["restarting for the update"])?;
        self.shows(&["release 90.0.0", "in slot B$"])?;
        let seen = self.here.as_root(
            "m",
            "cat /sys/class/watchdog/watchdog0/state /sys/fs/cgroup/system.slice/hostos-update.service/memory.max",
        )?;
        ensure!(seen == format!("inactive\n{}\n", 20 << 20), "{seen}");
        Ok(())
    }

    fn a_panic_is_rolled_back(&self) -> Result<()> {
        self.source.publish("91.0.0", PANICS)?;
        self.shows(&["Kernel panic"])?;
        self.shows(&["release 90.0.0", "91.0.0", "rolled back on m: it crashed"])
    }

    fn a_hang_is_rolled_back(&self) -> Result<()> {
        self.set("HEALTH_TIMEOUT=1s")?;
        self.source.publish("92.0.0", "story.hang")?;
        self.shows(&["Software Watchdog"])?;
        self.shows(&["release 90.0.0", "slot B; 92.0.0", "rolled back on m: it crashed, hung"])
    }

    fn a_lost_container_is_rolled_back(&self) -> Result<()> {
        wait_for_line(&["Up "], || self.here.as_root("m", "docker ps").unwrap_or_default())?;
        // Long enough for the engine to start beside another test's machine.
        self.set("HEALTH_TIMEOUT=15s\nHEALTH_SETTLE=5min")?;
        self.source.publish("93.0.0", "story.lost")?;
        self.shows(&["release 90.0.0", "93.0.0", "rolled back on m: ", "container web", "is skipped"])
    }

    fn the_status_is_the_same_everywhere(&self) -> Result<()> {
        let status = self.run("hostos update status")?;
        let seen = self.run("cat /proc/cmdline; systemctl status -n0 hostos-update")?;
        ensure!(seen.contains("story.good") && seen.contains(status.trim()), "{seen}");
        self.shows(&[status.trim()])
    }

    fn set(&self, settings: &str) -> Result<()> {
        self.run(&format!("echo '{settings}' >> /etc/rmachine/update.conf")).map(drop)
    }

    fn run(&self, command: &str) -> Result<String> {
        self.here.as_root("m", command)
    }

    fn shows(&self, parts: &[&str]) -> Result<()> {
        wait_for_line(parts, || console(&self.here, "m"))
    }
}
