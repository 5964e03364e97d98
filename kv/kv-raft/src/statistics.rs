//! Counts a member's operations since startup, for its metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use kv_api::{
    etcdserverpb::{TxnResponse, response_op::Response},
    internal::{Reply, reply},
};
use kv_core::{Change, Space};

use crate::{Applied, Node, timing::Timing};

/// etcd's buckets for leases' times to live, in seconds.
const TTL_BOUNDS: [f64; 24] = {
    let mut bounds = [1.0; 24];
    let mut at = 1;
    while at < bounds.len() {
        bounds[at] = bounds[at - 1] * 2.0;
        at += 1;
    }
    bounds
};

/// The counters that [`Applied`] does not cover.
#[derive(Debug)]
#[non_exhaustive]
pub struct Statistics {
    /// The number of range reads, including those in transactions. The server adds the reads that bypass the log.
    pub ranges: AtomicU64,
    /// Bytes of the keys and values that were put.
    pub put_bytes: AtomicU64,
    pub lease_ttls: Timing,
    /// Leases that were revoked or expired.
    pub ended_leases: AtomicU64,
    pub slow_applies: AtomicU64,
    /// Versions that compactions removed.
    pub swept: AtomicU64,
    /// The duration of each sweep step, during which nothing is applied.
    pub sweep_steps: Timing,
    /// The duration of each compaction, from its first sweep step to its last.
    pub sweeps: Timing,
    /// The end time of the last compaction, in seconds since 1970.
    pub last_sweep: AtomicU64,
}

impl Default for Statistics {
    fn default() -> Self {
        Self {
            ranges: 0.into(),
            put_bytes: 0.into(),
            lease_ttls: Timing::new(&TTL_BOUNDS),
            ended_leases: 0.into(),
            slow_applies: 0.into(),
            swept: 0.into(),
            sweep_steps: Timing::default(),
            sweeps: Timing::default(),
            last_sweep: 0.into(),
        }
    }
}

fn add(counter: &AtomicU64, more: usize) {
    counter.fetch_add(more as u64, Ordering::Relaxed);
}

impl Statistics {
    /// Counts an operation of the log.
    pub(crate) fn count(&self, applied: &Applied, reply: &Reply, changes: &[Change]) {
        let puts = changes.iter().filter(|change| change.space == Space::V3 && !change.is_deletion());
        for pair in puts.filter_map(|change| change.event.kv.as_ref()) {
            add(&applied.puts, 1);
            add(&self.put_bytes, pair.key.len() + pair.value.len());
        }
        match &reply.reply {
            Some(reply::Reply::DeleteRange(_)) => add(&applied.deletes, 1),
            Some(reply::Reply::Txn(txn)) => self.count_txn(applied, txn),
            Some(reply::Reply::LeaseGrant(lease)) => {
                self.lease_ttls.add(std::time::Duration::from_secs(lease.ttl.max(0).unsigned_abs()));
            }
            Some(reply::Reply::LeaseRevoke(_)) => {
                add(&self.ended_leases, 1);
                add(&applied.deletes, changes.len());
            }
            _ => {}
        }
    }

    fn count_txn(&self, applied: &Applied, txn: &TxnResponse) {
        add(&applied.transactions, 1);
        for op in &txn.responses {
            match &op.response {
                Some(Response::ResponseRange(_)) => add(&self.ranges, 1),
                Some(Response::ResponseDeleteRange(_)) => add(&applied.deletes, 1),
                Some(Response::ResponseTxn(nested)) => self.count_txn(applied, nested),
                Some(Response::ResponsePut(_)) | None => {}
            }
        }
    }
}

impl Node {
    /// Returns this member's operation statistics since it started.
    #[must_use]
    pub fn statistics(&self) -> &Statistics {
        &self.inner.machine.shared.statistics
    }

    /// Counts a transaction that was answered from a view.
    pub fn count_read_txn(&self, txn: &TxnResponse) {
        self.statistics().count_txn(self.counts(), txn);
    }

    /// Returns the bytes of entries that were written to the log since this member started.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.inner.log_writes.bytes.load(Ordering::Relaxed)
    }
}
