//! Follows a prefix of the store through outages, compactions and restores.

use std::collections::BTreeMap;

use backoff::Backoff;
use kv_client::pb::RangeResponse;
use kv_client::{Client, Event, EventType, Interruption, KeyValue, WatchOptions, Watcher};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

const RETRIES: Backoff = Backoff::from_millis(250, 1000);

/// A stream that delivers the current contents of a prefix, followed by the changes to it.
pub struct Feed {
    client: Client,
    prefix: String,
    watcher: Option<Watcher>,
    /// The task that reads a snapshot. Reading in a separate task ensures progress even if [`Feed::next`] is cancelled
    /// repeatedly.
    reading: JoinSet<(Batch, Watcher)>,
}

/// The entries that a feed delivers at once. They cover one or more whole revisions.
pub struct Batch {
    /// Whether the entries are the complete contents of the prefix, and so replace all earlier batches.
    pub is_snapshot: bool,
    /// Everything up to this revision has been delivered.
    pub revision: i64,
    pub entries: Vec<Entry>,
}

/// A key that was written or deleted.
pub struct Entry {
    /// The key, without the feed's prefix.
    pub key: String,
    /// The value, or `None` if the key was deleted.
    pub value: Option<Vec<u8>>,
    pub revision: i64,
}

impl Feed {
    /// Creates a feed, which reads nothing until the first [`Feed::next`].
    pub fn new(client: Client, prefix: impl Into<String>) -> Self {
        Self { client, prefix: prefix.into(), watcher: None, reading: JoinSet::new() }
    }

    /// The next batch; waits while the store is unreachable. Cancel safe.
    pub async fn next(&mut self) -> Batch {
        loop {
            let Some(watcher) = &mut self.watcher else {
                if let Some(Ok((batch, watcher))) = self.reading.join_next().await {
                    self.watcher = Some(watcher);
                    return batch;
                }
                self.reading.spawn(snapshot(self.client.clone(), self.prefix.clone(), None));
                continue;
            };
            match watcher.next().await {
                Ok(watched) => return Batch::of_events(&self.prefix, &watched.events),
                Err(error) => {
                    tracing::debug!(prefix = self.prefix, %error, "reading the prefix again");
                    let interruption = Some(self.client.interruption(&error));
                    self.reading.spawn(snapshot(self.client.clone(), self.prefix.clone(), interruption));
                    self.watcher = None;
                }
            }
        }
    }
}

/// Reads the whole prefix, retrying until the store answers.
async fn snapshot(
    client: Client,
    prefix: String,
    mut interruption: Option<Interruption>,
) -> (Batch, Watcher) {
    let mut retries = RETRIES;
    loop {
        if interruption.is_some() {
            tokio::time::sleep(retries.pause()).await;
        }
        match client.read_and_watch(WatchOptions::prefix(prefix.clone())).await {
            Ok((range, watcher)) => return (Batch::of_range(&prefix, &range), watcher),
            Err(error) => {
                tracing::debug!(prefix, %error, "could not read the prefix");
                interruption.get_or_insert_with(|| client.interruption(&error)).update(&error);
            }
        }
    }
}

impl Batch {
    /// The present content of a prefix.
    pub async fn read(client: &Client, prefix: &str) -> kv_client::Result<Self> {
        Ok(Self::of_range(prefix, &client.get_prefix(prefix.to_owned()).await?))
    }

    fn of_range(prefix: &str, range: &RangeResponse) -> Self {
        let entries = range.kvs.iter().map(|pair| Entry::new(prefix, pair, EventType::Put)).collect();
        Self { is_snapshot: true, revision: range.header.unwrap_or_default().revision, entries }
    }

    fn of_events(prefix: &str, events: &[Event]) -> Self {
        let entry = |event: &Event| Some(Entry::new(prefix, event.kv.as_ref()?, event.r#type()));
        let entries: Vec<Entry> = events.iter().filter_map(entry).collect();
        Self { is_snapshot: false, revision: entries.last().map_or(0, |entry| entry.revision), entries }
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

    /// Decodes the value. Returns `None` if the key was deleted or the value is unreadable, and logs the latter.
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
