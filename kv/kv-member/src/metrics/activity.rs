//! Composite metrics for long-running work, health checks and v2 requests.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use http::{Method, StatusCode};
use kv_raft::timing::Timing;

use super::Page;

/// The upper bounds of the histogram buckets for long-running operations, in seconds.
const BOUNDS: [f64; 13] = [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 51.2, 102.4, 204.8, 409.6];

/// Tracks how many operations of one kind are running and how long they take.
pub(crate) struct Activity {
    running: AtomicU64,
    pub(super) took: Timing,
}

impl Default for Activity {
    fn default() -> Self {
        Self { running: AtomicU64::new(0), took: Timing::new(&BOUNDS) }
    }
}

/// A guard that counts an activity as running until it is dropped.
pub(crate) struct Running<'a> {
    activity: &'a Activity,
    started: Instant,
}

impl Activity {
    pub(crate) fn begin(&self) -> Running<'_> {
        self.running.fetch_add(1, Ordering::Relaxed);
        Running { activity: self, started: Instant::now() }
    }

    pub(super) fn running(&self) -> u64 {
        self.running.load(Ordering::Relaxed)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.activity.running.fetch_sub(1, Ordering::Relaxed);
        self.activity.took.add(self.started.elapsed());
    }
}

/// The results of the `/livez` and `/readyz` checks, by name and endpoint. Each entry holds the check's last result,
/// and its numbers of failures and successes.
#[derive(Default)]
pub struct Checks {
    results: Mutex<BTreeMap<(&'static str, &'static str), (bool, [u64; 2])>>,
}

impl Checks {
    pub fn count(&self, endpoint: &'static str, name: &'static str, good: bool) {
        let mut all = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, counts) = all.entry((name, endpoint)).or_default();
        *last = good;
        counts[usize::from(good)] += 1;
    }

    pub(super) fn render(&self, page: &mut Page) {
        let all = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        let family = "etcd_server_healthcheck";
        page.family(family, "gauge", "The last result of each health check.");
        for ((name, endpoint), (last, _)) in all.iter() {
            page.line(family, &format!("name=\"{name}\",type=\"{endpoint}\""), u8::from(*last));
        }
        let family = "etcd_server_healthchecks_total";
        page.family(family, "counter", "Health checks by result.");
        for ((name, endpoint), (_, counts)) in all.iter() {
            for (status, count) in ["error", "success"].iter().zip(counts) {
                page.line(family, &format!("name=\"{name}\",status=\"{status}\",type=\"{endpoint}\""), count);
            }
        }
    }
}

/// The metrics of v2 key requests by method: durations of successful requests, and failure counts by status.
#[derive(Default)]
pub struct HttpRequests {
    by_method: Mutex<BTreeMap<String, (Timing, BTreeMap<u16, u64>)>>,
}

impl HttpRequests {
    pub fn count(&self, method: &Method, status: StatusCode, took: Duration) {
        let mut all = self.by_method.lock().unwrap_or_else(PoisonError::into_inner);
        let (succeeded, failed) = all.entry(format!("method=\"{method}\"")).or_default();
        if status.is_success() {
            succeeded.add(took)
        } else {
            *failed.entry(status.as_u16()).or_default() += 1
        }
    }

    pub(super) fn render(&self, page: &mut Page) {
        let all = self.by_method.lock().unwrap_or_else(PoisonError::into_inner);
        let family = "etcd_http_received_total";
        page.family(family, "counter", "Requests to the keys of the first API.");
        for (method, (succeeded, failed)) in all.iter() {
            page.line(family, method, succeeded.count() + failed.values().sum::<u64>());
        }
        let family = "etcd_http_failed_total";
        page.family(family, "counter", "Those that failed.");
        for (method, (_, failed)) in all.iter() {
            failed
                .iter()
                .for_each(|(code, count)| page.line(family, &format!("code=\"{code}\",{method}"), count));
        }
        let family = "etcd_http_successful_duration_seconds";
        page.family(family, "histogram", "How long the others took.");
        all.iter().for_each(|(method, (succeeded, _))| page.histogram(family, method, succeeded));
    }
}
