//! Wraps the store's client and counts its requests for Prometheus.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use kv_client::pb::{RangeRequest, RangeResponse, TxnResponse};
use kv_client::{Client, KeyValue, LeaseKeeper, Ownership, Result, Txn, WatchOptions, Watcher};

/// The kinds of operations, as named in metrics.
const KINDS: [&str; 4] = ["get", "set", "lease", "watch"];
const GET: usize = 0;
const SET: usize = 1;
const LEASE: usize = 2;
const WATCH: usize = 3;
/// The number of keys per page. It is large because small pages are expensive: for every page, the store counts all
/// remaining keys in the range.
const PAGE: i64 = 20_000;

/// Requests to the store: their number, failures and total duration.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Operations {
    /// The kind of request: `get`, `set`, `lease` or `watch`.
    pub kind: &'static str,
    /// The number of requests.
    pub count: u64,
    /// The number of failed requests.
    pub failed: u64,
    /// The total duration of the requests, in seconds.
    pub seconds: f64,
}

#[derive(Debug, Default)]
struct Counters {
    count: AtomicU64,
    failed: AtomicU64,
    micros: AtomicU64,
}

/// A client that counts its requests. Clones share connections and counters.
#[derive(Clone)]
pub(crate) struct Store {
    client: Client,
    counters: Arc<[Counters; KINDS.len()]>,
}

impl Store {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, counters: Arc::default() }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn operations(&self) -> Vec<Operations> {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let of = |(kind, it): (&'static str, &Counters)| Operations {
            kind,
            count: read(&it.count),
            failed: read(&it.failed),
            seconds: read(&it.micros) as f64 / 1e6,
        };
        KINDS.into_iter().zip(self.counters.iter()).map(of).collect()
    }

    async fn counted<T>(&self, kind: usize, request: impl Future<Output = Result<T>>) -> Result<T> {
        let began = Instant::now();
        let outcome = request.await;
        let counters = &self.counters[kind];
        counters.count.fetch_add(1, Ordering::Relaxed);
        counters.failed.fetch_add(u64::from(outcome.is_err()), Ordering::Relaxed);
        let took = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        counters.micros.fetch_add(took, Ordering::Relaxed);
        outcome
    }

    pub(crate) async fn get(&self, key: String) -> Result<Option<KeyValue>> {
        self.counted(GET, self.client.get(key)).await
    }

    pub(crate) async fn get_prefix(&self, prefix: String) -> Result<RangeResponse> {
        self.counted(GET, self.client.get_prefix(prefix)).await
    }

    /// Reads a key range in pages, all at the same revision, so that no single request times out in a large fleet.
    pub(crate) async fn get_range(&self, first: String, end: String) -> Result<RangeResponse> {
        let mut request =
            RangeRequest { key: first.into(), range_end: end.into(), limit: PAGE, ..Default::default() };
        let mut all = self.counted(GET, self.client.range(request.clone())).await?;
        request.revision = all.header.map_or(0, |header| header.revision);
        while all.more
            && let Some(last) = all.kvs.last()
        {
            request.key = [&last.key[..], b"\0"].concat().into();
            let page = self.counted(GET, self.client.range(request.clone())).await?;
            all.more = page.more;
            all.kvs.extend(page.kvs);
        }
        Ok(all)
    }

    pub(crate) async fn put(&self, key: String, value: String) -> Result<i64> {
        self.counted(SET, self.client.put(key, value)).await
    }

    pub(crate) async fn delete(&self, key: String) -> Result<i64> {
        self.counted(SET, self.client.delete(key)).await
    }

    /// Runs a transaction. It counts as a write even if it only reads.
    pub(crate) async fn txn(&self, txn: Txn) -> Result<TxnResponse> {
        self.counted(SET, self.client.txn(txn)).await
    }

    pub(crate) async fn lease(&self, ttl: std::time::Duration) -> Result<LeaseKeeper> {
        self.counted(LEASE, self.client.lease(ttl)).await
    }

    pub(crate) async fn watch(&self, options: WatchOptions) -> Result<Watcher> {
        Ok(self.counted(WATCH, self.client.read_and_watch(options)).await?.1)
    }

    /// Campaigns for leadership. The request is left out of the statistics, because it blocks for as long as another
    /// leader is in place.
    pub(crate) async fn campaign(
        &self,
        name: &str,
        ttl: std::time::Duration,
        who: String,
    ) -> Result<(LeaseKeeper, Ownership)> {
        self.client.campaign_when_vacant(name, ttl, who).await
    }

    pub(crate) async fn leader(&self, name: &str) -> Result<Option<KeyValue>> {
        self.counted(GET, self.client.leader(name)).await
    }
}
