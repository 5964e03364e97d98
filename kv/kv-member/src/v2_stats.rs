//! The v2 API's statistics about this member, its followers, and operations on keys.
//!
//! Only the member that receives a request counts it.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Instant, SystemTime},
};

use serde_json::{Map, Value, json};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::Core;

/// A kind of v2 operation on keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    Get,
    Set,
    Create,
    Update,
    CompareAndSwap,
    Delete,
    CompareAndDelete,
}

const NAMES: [(Operation, &str); 7] = [
    (Operation::Get, "gets"),
    (Operation::Set, "sets"),
    (Operation::Delete, "delete"),
    (Operation::Update, "update"),
    (Operation::Create, "create"),
    (Operation::CompareAndSwap, "compareAndSwap"),
    (Operation::CompareAndDelete, "compareAndDelete"),
];

/// The counters of one member since it started.
pub struct Stats {
    began: SystemTime,
    /// The success and failure counts of each operation.
    done: [[AtomicU64; 2]; NAMES.len()],
    pub(crate) expired: AtomicU64,
    /// The number of watches that are currently waiting.
    pub(crate) watchers: AtomicU64,
    pub watches: AtomicU64,
    /// The leader's ID, and the time at which this member learned of that leader.
    leader: std::sync::Mutex<(u64, SystemTime, Instant)>,
}

impl Default for Stats {
    fn default() -> Self {
        let began = SystemTime::now();
        Self {
            began,
            done: Default::default(),
            expired: AtomicU64::new(0),
            watchers: AtomicU64::new(0),
            watches: AtomicU64::new(0),
            leader: std::sync::Mutex::new((0, began, Instant::now())),
        }
    }
}

/// A guard that counts a watcher as waiting until it is dropped.
pub struct Waits<'s> {
    gauge: &'s AtomicU64,
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.gauge.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Stats {
    pub fn count(&self, operation: Operation, good: bool) {
        if let Some(at) = NAMES.iter().position(|(known, _)| *known == operation) {
            self.done[at][usize::from(!good)].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn expired(&self) {
        self.expired.fetch_add(1, Ordering::Relaxed);
    }

    pub fn waits(&self) -> Waits<'_> {
        self.watchers.fetch_add(1, Ordering::Relaxed);
        Waits { gauge: &self.watchers }
    }

    /// Records a new leader.
    pub(crate) fn leads(&self, leader: u64) {
        let mut known = self.leader.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        *known = (leader, SystemTime::now(), Instant::now());
    }

    /// Returns the number of requests for each action, labelled as in the metrics.
    pub(crate) fn by_action(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        NAMES.iter().zip(&self.done).map(|((_, name), counts)| {
            (name.trim_end_matches('s'), counts.iter().map(|count| count.load(Ordering::Relaxed)).sum())
        })
    }

    /// Returns the body of `/v2/stats/store`.
    pub fn store(&self) -> Value {
        let load = |count: &AtomicU64| json!(count.load(Ordering::Relaxed));
        let mut out = Map::new();
        for ((_, name), [good, bad]) in NAMES.iter().zip(&self.done) {
            out.insert(format!("{name}Success"), load(good));
            out.insert(format!("{name}Fail"), load(bad));
        }
        out.insert("expireCount".into(), load(&self.expired));
        out.insert("watchers".into(), load(&self.watchers));
        Value::Object(out)
    }

    /// Returns the body of `/v2/stats/self`.
    pub fn own(&self, core: &Core) -> Value {
        let status = core.node.status();
        let leads = status.leader == Some(status.id);
        let (_, since, at) = *self.leader.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let (received, sent) = core.peers.appends();
        json!({
            "name": core.config.name,
            "id": format!("{:x}", status.id),
            "state": if leads { "StateLeader" } else { "StateFollower" },
            "startTime": timestamp(self.began),
            "leaderInfo": {
                "leader": format!("{:x}", status.leader.unwrap_or(0)),
                "uptime": format!("{:?}", at.elapsed()),
                "startTime": timestamp(since),
            },
            "recvAppendRequestCnt": received,
            "sendAppendRequestCnt": sent,
        })
    }
}

fn timestamp(moment: SystemTime) -> String {
    OffsetDateTime::from(moment).format(&Rfc3339).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_done_is_reported_by_etcds_names() {
        let stats = Stats::default();
        stats.count(Operation::CompareAndSwap, false);
        stats.count(Operation::Get, true);
        stats.count(Operation::Get, true);
        let _waits = stats.waits();
        drop(stats.waits());
        let reported = stats.store();
        assert_eq!(reported["compareAndSwapFail"], 1);
        assert_eq!(reported["getsSuccess"], 2);
        assert_eq!(reported["watchers"], 1);
        assert_eq!(reported.as_object().map(Map::len), Some(16));
    }
}
