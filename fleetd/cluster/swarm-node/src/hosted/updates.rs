//! Copies the cluster's settings for automatic updates from the store into a file, which `hostos update` reads.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use kv_client::{Client, WatchOptions};

use crate::rules::write;
use crate::state::remove;

/// The key with the JSON object of the two texts `settings` and `keys`. Workers can read it. While updates are off, it
/// is empty rather than deleted, so that a restore does not turn them on again.
pub const KEY: &str = "/_rmachine/cluster/public/updates";
/// The copy of the value. It is beside the cluster's keys, so that a machine that leaves the cluster loses it too.
pub const FILE: &str = "/var/lib/fleet/tls/updates.json";
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Keeps the file up to date. Never returns.
pub async fn follow(client: &Client) {
    while let Err(error) = copy_changes(client).await {
        tracing::debug!(%error, "the cluster's settings for updates are not known; trying again");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn copy_changes(client: &Client) -> Result<()> {
    let (_, mut changes) = client.read_and_watch(WatchOptions::key(KEY)).await?;
    loop {
        let stored = client.get(KEY).await?;
        let text = stored.map(|pair| String::from_utf8_lossy(&pair.value).into_owned()).unwrap_or_default();
        tokio::task::spawn_blocking(move || copy(Path::new(FILE), &text)).await??;
        changes.next().await?;
    }
}

fn copy(path: &Path, text: &str) -> Result<()> {
    if std::fs::read_to_string(path).unwrap_or_default() == text {
        return Ok(());
    }
    if text.is_empty() { remove(path) } else { write(path, text) }
}
