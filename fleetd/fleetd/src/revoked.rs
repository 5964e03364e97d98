//! The serial numbers of the revoked certificates, which this daemon refuses. They are kept in memory, so they stay
//! refused while the store is down.
//!
//! The store's access rules do not let workers read the registry's list. Managers therefore copy the list to a prefix
//! that workers may read under the rules of every release.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use kv_client::{Client, KeyValue, WatchOptions};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::api::Api;

/// The store prefix of the published revocations. Each key maps a revoked certificate's serial number to its expiry, in
/// seconds since 1970.
const PUBLISHED: &str = "/_rmachine/cluster/public/revoked/";
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a request waits for the first read of the revocation list after the daemon starts.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The revoked serial numbers, which are unknown until the store has answered once. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Revoked {
    serials: watch::Sender<Option<BTreeSet<String>>>,
}

impl Revoked {
    /// Checks a certificate's serial number. Fails if the certificate is revoked, or if the revocation list has never
    /// been read and does not arrive within `FIRST_READ_TIMEOUT`.
    pub(crate) async fn check(&self, serial: &str) -> Result<(), String> {
        let mut list = self.serials.subscribe();
        if timeout(FIRST_READ_TIMEOUT, list.wait_for(Option::is_some)).await.is_err() {
            return Err("this certificate cannot be checked: the store does not answer".into());
        }
        if list.borrow().as_ref().is_some_and(|all| all.contains(serial)) {
            return Err(format!("this certificate is revoked (serial number {serial})"));
        }
        Ok(())
    }

    /// Waits until the certificate is revoked.
    pub(crate) async fn until_listed(&self, serial: &str) {
        // `self` holds the sender, so the channel cannot close.
        let _ = self
            .serials
            .subscribe()
            .wait_for(|all| all.as_ref().is_some_and(|all| all.contains(serial)))
            .await;
    }
}

/// Keeps the in-memory list of revoked serial numbers in sync with the store, until cancelled.
pub(crate) async fn keep(api: Api, client: Client) {
    loop {
        let followed = if api.signer().is_worker() {
            follow_copy(&api, &client).await
        } else {
            follow_registry(&api, &client).await
        };
        if let Err(error) = followed {
            tracing::debug!(error = %format!("{error:#}"), "revoked certificates are not known; trying again");
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn follow_copy(api: &Api, client: &Client) -> Result<()> {
    let (_, mut watcher) = client.read_and_watch(WatchOptions::prefix(PUBLISHED)).await?;
    loop {
        let published = client.get_prefix(PUBLISHED).await?.kvs;
        api.revoked.serials.send_replace(Some(published.iter().map(serial_of).collect()));
        watcher.next().await?;
    }
}

async fn follow_registry(api: &Api, client: &Client) -> Result<()> {
    let (mut revoked, revision) = api.registry.revoked().await?;
    let mut watcher = api.registry.watch_revoked(revision).await?;
    loop {
        api.revoked.serials.send_replace(Some(revoked.iter().map(|it| it.serial.clone()).collect()));
        if !revoked.is_empty() {
            let published: BTreeSet<_> =
                client.get_prefix(PUBLISHED).await?.kvs.iter().map(serial_of).collect();
            for new in revoked.iter().filter(|it| !published.contains(&it.serial)) {
                client.put(format!("{PUBLISHED}{}", new.serial), new.valid_until.to_string()).await?;
            }
        }
        watcher.next().await?;
        revoked = api.registry.revoked().await?.0;
    }
}

fn serial_of(pair: &KeyValue) -> String {
    String::from_utf8_lossy(&pair.key).trim_start_matches(PUBLISHED).to_owned()
}
