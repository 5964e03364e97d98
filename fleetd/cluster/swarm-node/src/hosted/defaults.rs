//! The settings that every machine of a new or hardened cluster gives itself: rotated container logs, and a watchdog.
//!
//! One key in the store turns them on. So they also reach machines that were off, that join by themselves, or that are
//! upgraded later, and no workstation has to log in to any of them. The user's own settings take precedence.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kv_client::{Client, WatchOptions};

use crate::rules::write;

/// The key whose existence turns the settings on. Workers can read it.
pub(crate) const KEY: &str = "/_rmachine/cluster/public/machine-defaults";
/// While this file exists, the engine limits the logs of new containers.
const LIMIT_LOGS: &str = "etc/docker/limit-logs";
const WATCHDOG: &str = "etc/systemd/system.conf.d/00-cluster.conf";
/// A file that only our image has. Another Linux may have a daemon of its own that needs the watchdog's device.
const OF_OUR_IMAGE: &str = "usr/lib/systemd/system/hostos-update.service";
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Waits until the cluster has these settings, and writes them on this machine.
pub async fn follow(client: &Client) {
    while let Err(error) = wait_for_key(client).await {
        tracing::debug!(%error, "the cluster's settings for machines are not known; trying again");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    if let Ok(Err(error)) = tokio::task::spawn_blocking(|| apply(Path::new("/"))).await {
        tracing::warn!(error = %format!("{error:#}"), "this machine lacks the cluster's settings");
    }
}

async fn wait_for_key(client: &Client) -> Result<()> {
    let (_, mut changes) = client.read_and_watch(WatchOptions::key(KEY)).await?;
    while client.get(KEY).await?.is_none() {
        changes.next().await?;
    }
    Ok(())
}

fn apply(root: &Path) -> Result<()> {
    create(&root.join(LIMIT_LOGS), "")?;
    if root.join(OF_OUR_IMAGE).exists() && has_watchdog(root) && !is_watchdog_configured(root) {
        create(&root.join(WATCHDOG), "[Manager]\nRuntimeWatchdogSec=60\n")?;
    }
    Ok(())
}

fn create(path: &Path, text: &str) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    directory.with_context(|| format!("could not create the directory of {}", path.display()))?;
    write(path, text)
}

/// Returns whether the machine has a hardware watchdog. It does not open the device, which would start it.
fn has_watchdog(root: &Path) -> bool {
    let mut devices = fs::read_dir(root.join("sys/class/watchdog")).into_iter().flatten().flatten();
    devices.any(|device| {
        fs::read_to_string(device.path().join("identity"))
            .is_ok_and(|name| name.trim() != "Software Watchdog")
    })
}

/// Returns whether `system.conf` decides on the watchdog. Our drop-in would override that file, but not other drop-ins.
fn is_watchdog_configured(root: &Path) -> bool {
    let text = text_input::read(root.join("etc/systemd/system.conf")).unwrap_or_default();
    text.lines().any(|line| line.trim_start().starts_with("RuntimeWatchdogSec"))
}

#[test]
fn only_our_image_with_a_device_and_without_a_choice_gets_the_watchdog() {
    let device = "sys/class/watchdog/watchdog0/identity";
    let conf = "etc/systemd/system.conf";
    for (files, is_on) in [
        (vec![(OF_OUR_IMAGE, ""), (device, "iTCO_wdt\n"), (conf, "#RuntimeWatchdogSec=off")], true),
        (vec![(OF_OUR_IMAGE, ""), (device, "iTCO_wdt\n"), (conf, "RuntimeWatchdogSec=off")], false),
        (vec![(OF_OUR_IMAGE, ""), (device, "Software Watchdog\n")], false),
        (vec![(device, "iTCO_wdt\n")], false),
    ] {
        let root = tempfile::tempdir().unwrap();
        files.iter().for_each(|(path, text)| create(&root.path().join(path), text).unwrap());
        apply(root.path()).unwrap();
        assert!(root.path().join(LIMIT_LOGS).exists());
        assert_eq!(root.path().join(WATCHDOG).exists(), is_on, "{files:?}");
    }
}
