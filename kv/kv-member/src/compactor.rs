//! Runs automatic compaction on the leader, and clears the space alarm once space is available again.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use kv_api::{
    etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest, alarm_request::AlarmAction},
    internal::op,
};
use kv_config::Retention;
use tokio::time::Instant;

use crate::Core;

/// The fraction of the quota below which the space alarm is cleared.
const ENOUGH: f64 = 0.9;
/// How long space must be available before the space alarm is cleared. The delay lets an operator who is working on the
/// problem still see the alarm.
const ROOM_FOR: Duration = Duration::from_secs(5);

pub(crate) async fn run(core: Arc<Core>) {
    let turn = match core.config.retention {
        Retention::Period(period) => {
            // etcd keeps all history by default, so the difference is logged.
            tracing::info!(older_than = ?period, "history is compacted; --auto-compaction-retention=0 keeps it");
            (period / 10).clamp(Duration::from_secs(1), Duration::from_secs(300))
        }
        _ => Duration::from_secs(30),
    };
    let mut turned = Instant::now();
    let mut marks = Marks { revisions: VecDeque::from([(turned, core.node.view().revision())]) };
    let mut full_at = turned;
    let mut pace = kv_raft::Pace::new(&core.node);
    loop {
        let has_alarm = crate::space::has_stored_alarm(&core.node.view());
        let limit = if has_alarm { Duration::ZERO } else { turn.saturating_sub(turned.elapsed()) };
        pace.next_turn_within(Duration::from_secs(1), limit).await;
        if !has_alarm {
            full_at = Instant::now();
        } else if core.node.is_leader() {
            clear_alarm(&core, &mut full_at).await;
        }
        if turned.elapsed() < turn {
            continue;
        }
        turned = Instant::now();
        let view = core.node.view();
        let target = match core.config.retention {
            Retention::All => continue,
            Retention::Revisions(keep) => view.revision() - keep,
            Retention::Period(period) => marks.add(turned, view.revision(), period),
        };
        if core.node.is_leader() && target > view.compacted() {
            tracing::info!(revision = target, "compacting history");
            let _ =
                core.propose(op::Op::Compact(CompactionRequest { revision: target, physical: false })).await;
        }
    }
}

/// Samples of the newest revision over time. Followers take samples too. Otherwise the cluster would never compact if
/// no leader lasted a whole retention period.
struct Marks {
    revisions: VecDeque<(Instant, i64)>,
}

impl Marks {
    /// Adds a sample, and returns the newest revision that is at least `period` old, or 0.
    fn add(&mut self, now: Instant, revision: i64, period: Duration) -> i64 {
        self.revisions.push_back((now, revision));
        let old = self.revisions.partition_point(|(at, _)| now - *at >= period);
        self.revisions.drain(..old.saturating_sub(1));
        if old == 0 { 0 } else { self.revisions[0].1 }
    }
}

async fn clear_alarm(core: &Core, full_at: &mut Instant) {
    let view = core.node.view();
    let quota = core.config.quota_bytes;
    let room = quota < 0 || (view.live_bytes() as f64) < quota as f64 * ENOUGH;
    if !room || !crate::space::has_stored_alarm(&view) {
        *full_at = Instant::now();
    }
    if full_at.elapsed() >= ROOM_FOR {
        tracing::info!("there is space again, clearing the alarm");
        let alarm = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: 0,
            alarm: AlarmType::Nospace.into(),
        };
        let _ = core.propose(op::Op::Alarm(alarm)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_mark_stays_until_a_newer_one_is_old_enough() {
        let start = Instant::now();
        let mut marks = Marks { revisions: VecDeque::new() };
        let targets = [(0, 5), (4, 6), (10, 7), (12, 8), (14, 9), (99, 10)].map(|(second, revision)| {
            marks.add(start + Duration::from_secs(second), revision, Duration::from_secs(10))
        });
        assert_eq!(targets, [0, 0, 5, 5, 6, 9]);
        assert_eq!(marks.revisions.len(), 2);
    }
}
