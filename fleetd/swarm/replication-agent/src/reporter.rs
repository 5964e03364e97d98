//! Keeps the latest report about one copy in the store.

use backoff::Backoff;
use kv_client::{Client, Txn, compare, op};
use replication_core::Report;
use swarm_store::encode;
use tokio::sync::watch;

const RETRIES: Backoff = Backoff::from_millis(250, 1000);

/// Stores each new value of `reports`, and deletes the key for `None`. Returns when the sender is dropped.
pub(crate) async fn publish(client: &Client, key: &str, mut reports: watch::Receiver<Option<Report>>) {
    let mut resumed = client.resumed();
    if reports.changed().await.is_err() {
        return;
    }
    let mut retries = RETRIES;
    loop {
        let value = reports.borrow_and_update().as_ref().map(encode);
        if !matches!(store(client, key, value).await, Ok(true)) {
            tokio::time::sleep(retries.pause()).await;
            continue;
        }
        retries.reset();
        tokio::select! {
            changed = reports.changed() => if changed.is_err() { return },
            // The store may have been restored.
            _ = resumed.changed() => {}
        }
    }
}

/// Returns whether the key has the value now. The write is conditional, so that an earlier write which is still under
/// way cannot take effect after it.
async fn store(client: &Client, key: &str, value: Option<Vec<u8>>) -> kv_client::Result<bool> {
    let stored = client.get(key.to_owned()).await?;
    let revision = stored.map_or(0, |pair| pair.mod_revision);
    let write = match value {
        Some(value) => op::put(key.to_owned(), value),
        None => op::delete(key.to_owned()),
    };
    let txn = Txn::new().when([compare::modified_at(key.to_owned(), revision)]).then([write]);
    Ok(client.txn(txn).await?.succeeded)
}
