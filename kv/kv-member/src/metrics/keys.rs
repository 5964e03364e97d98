//! The metric for the number of keys. The store keeps no count, so keys are counted during a scrape. If counting is
//! slow, the result is cached.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use kv_api::etcdserverpb::RangeRequest;
use kv_core::View;

/// Counting keys may use at most 1/`SHARE` of the elapsed time.
const SHARE: u32 = 50;

#[derive(Default)]
pub(super) struct Count {
    cached: Mutex<Option<Counted>>,
}

struct Counted {
    keys: i64,
    revision: i64,
    at: Instant,
    took: Duration,
}

impl Count {
    /// Returns the number of keys. Reuses a recent count if counting was slow.
    pub(super) fn of(&self, view: &View) -> i64 {
        let mut last = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = &*last
            && (last.revision == view.revision() || last.at.elapsed() < last.took * SHARE)
        {
            return last.keys;
        }
        let at = Instant::now();
        let zero = Bytes::from_static(&[0]);
        let all = RangeRequest { key: zero.clone(), range_end: zero, count_only: true, ..Default::default() };
        let keys = view.range(&all).map_or(0, |reply| reply.count);
        *last = Some(Counted { keys, revision: view.revision(), at, took: at.elapsed() });
        keys
    }
}
