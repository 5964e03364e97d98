//! Follows a prefix of the store through outages and compactions.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_client::{Client, EventType, KeyValue, WatchOptions, Watcher};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

const RETRY: Duration = Duration::from_millis(250);

/// The content of a prefix, then its changes.
pub struct Feed {
    client: Client,
    prefix: String,
    watcher: Option<Watcher>,
    retry_at: Instant,
}

/// One or more whole revisions.
pub struct Batch {
    /// The entries are the whole content: forget what came before.
    pub is_snapshot: bool,
    /// Everything up to this revision has been delivered.
    pub revision: i64,
    pub entries: Vec<Entry>,
}

/// A key that was written or deleted.
pub struct Entry {
    /// Without the prefix.
    pub key: String,
    /// None when it was deleted.
    pub value: Option<Vec<u8>>,
    pub revision: i64,
}

impl Feed {
    /// Reads nothing before the first [`Feed::next`].
    pub fn new(client: Client, prefix: impl Into<String>) -> Self {
        Self { client, prefix: prefix.into(), watcher: None, retry_at: Instant::now() }
    }

    /// The next batch; waits while the store is unreachable. Cancel safe.
    pub async fn next(&mut self) -> Batch {
        loop {
            match self.try_next().await {
                Ok(batch) => return batch,
                Err(error) => tracing::debug!(prefix = self.prefix, %error, "reading the prefix again"),
            }
            self.watcher = None;
            self.retry_at = Instant::now() + RETRY;
        }
    }

    async fn try_next(&mut self) -> kv_client::Result<Batch> {
        let Some(watcher) = &mut self.watcher else { return self.snapshot().await };
        let events = watcher.next().await?.events;
        let entries: Vec<Entry> = events
            .iter()
            .filter_map(|event| Some(Entry::new(&self.prefix, event.kv.as_ref()?, event.r#type())))
            .collect();
        Ok(Batch { is_snapshot: false, revision: entries.last().map_or(0, |entry| entry.revision), entries })
    }

    async fn snapshot(&mut self) -> kv_client::Result<Batch> {
        tokio::time::sleep_until(self.retry_at).await;
        let batch = Batch::read(&self.client, &self.prefix).await?;
        let options = WatchOptions::prefix(self.prefix.clone()).from_revision(batch.revision + 1);
        self.watcher = Some(self.client.watch(options).await?);
        Ok(batch)
    }
}

impl Batch {
    /// The present content of a prefix.
    pub async fn read(client: &Client, prefix: &str) -> kv_client::Result<Self> {
        let range = client.get_prefix(prefix.to_owned()).await?;
        let entries = range.kvs.iter().map(|pair| Entry::new(prefix, pair, EventType::Put)).collect();
        Ok(Self { is_snapshot: true, revision: range.header.unwrap_or_default().revision, entries })
    }
}

impl Entry {
    pub(crate) fn new(prefix: &str, pair: &KeyValue, event: EventType) -> Self {
        Self {
            key: String::from_utf8_lossy(pair.key.get(prefix.len()..).unwrap_or_default()).into_owned(),
            value: (event == EventType::Put).then(|| pair.value.to_vec()),
            revision: pair.mod_revision,
        }
    }

    /// The value; none when it was deleted or is unreadable, which is logged.
    pub fn record<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(self.value.as_ref()?)
            .inspect_err(|error| tracing::warn!(key = self.key, %error, "unreadable record skipped"))
            .ok()
    }

    /// Mirrors the change in a map. An unreadable value changes nothing.
    pub fn apply_to<K: Ord, T: DeserializeOwned>(&self, map: &mut BTreeMap<K, T>, key: impl Into<K>) {
        if let Some(record) = self.record() {
            map.insert(key.into(), record);
        } else if self.value.is_none() {
            map.remove(&key.into());
        }
    }
}
