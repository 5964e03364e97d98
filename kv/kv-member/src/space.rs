//! Handles the two causes of the `NOSPACE` alarm. Exceeding the quota raises a stored, cluster-wide alarm. A nearly
//! full disk raises an alarm that lasts until that member has space again. `kv-raft` defines how a member behaves when
//! its disk is full.

use std::{io, sync::Arc, time::Duration};

use kv_api::{
    ErrorKind,
    etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction},
    internal::{Op, op},
};
use kv_core::View;
use prost::Message as _;
use tonic::Status;

use crate::Core;

const REMEDY: &str = "delete keys, then run `kvctl compact REVISION` and `kvctl defrag`";
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum unused space that justifies an automatic defragmentation.
const MIN_UNUSED: u64 = 8 << 20;

impl Core {
    /// Rejects an operation that would add data beyond the quota, and raises the alarm.
    pub(crate) async fn check_quota(&self, op: &Op) -> Result<(), ErrorKind> {
        let quota = self.config.quota_bytes;
        if quota < 0 || self.node.live_bytes() + op.encoded_len() as i64 <= quota {
            return Ok(());
        }
        let view = self.node.view();
        if !view.would_grow(op) {
            return Ok(());
        }
        if !has_stored_alarm(&view) {
            let alarm = AlarmRequest {
                action: AlarmAction::Activate.into(),
                member_id: self.node.id(),
                alarm: AlarmType::Nospace.into(),
            };
            if let Err(error) = self.node.propose(Op { op: Some(op::Op::Alarm(alarm)) }).await {
                tracing::warn!(%error, "could not raise the alarm NOSPACE");
            }
        }
        Err(ErrorKind::NoSpace)
    }

    /// Rejects an application's operation that would add data to the last tenth of the quota. That space is reserved
    /// for the cluster itself, which so keeps working when an application has filled the rest.
    pub(crate) fn check_reserve(&self, op: &op::Op) -> Result<(), Status> {
        let quota = self.config.quota_bytes;
        let limit = quota / 10 * 9;
        if quota < 0 || self.node.live_bytes() + op.encoded_len() as i64 <= limit {
            return Ok(());
        }
        if self.node.view().would_grow(&Op { op: Some(op.clone()) }) {
            return Err(ErrorKind::NoSpace.into());
        }
        Ok(())
    }

    /// Returns the stored alarms, plus a `NOSPACE` alarm for each member whose disk is nearly full.
    pub(crate) fn alarms(&self, view: &View) -> io::Result<Vec<AlarmMember>> {
        let mut alarms = view.alarms()?;
        for member_id in self.node.full_members() {
            let alarm = AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
            if !alarms.contains(&alarm) {
                alarms.push(alarm);
            }
        }
        Ok(alarms)
    }

    /// Describes how full disks prevent this member from adding data, with a remedy.
    pub fn disk_problem(&self) -> Option<String> {
        if self.node.is_disk_full() {
            let dirs = std::iter::once(&self.config.data_dir).chain(&self.config.wal_dir);
            let dirs: Vec<String> = dirs.map(|dir| format!("`{}`", dir.display())).collect();
            let effect =
                if self.node.is_stalled() { "falls behind the others" } else { "has no room for new data" };
            return Some(format!(
                "the disk of {} is nearly full, so this member {effect}; free space on it, or {REMEDY}",
                dirs.join(" or ")
            ));
        }
        self.node.lacks_space().then(|| {
            let ids: Vec<String> = self.node.full_members().iter().map(|id| format!("{id:x}")).collect();
            format!(
                "too few members have room for new data (nearly full disks: {}); free space there, or {REMEDY}",
                ids.join(", ")
            )
        })
    }

    /// Describes how the quota prevents this member from adding data, with a remedy.
    pub fn quota_problem(&self, view: &View) -> Option<String> {
        let used = view.live_bytes();
        let quota = self.config.quota_bytes;
        let is_close = quota >= 0 && used + self.config.max_request_bytes as i64 > quota / 10 * 9;
        (is_close && has_stored_alarm(view)).then(|| {
            format!("keys and history take {used} of {quota} bytes; raise --quota-backend-bytes, or {REMEDY}")
        })
    }

    /// Gives the space of compacted history back to the file system.
    pub(crate) async fn defragment(&self) -> io::Result<()> {
        let _timed = self.metrics.defrags.begin();
        self.node.defragment().await
    }
}

pub fn has_stored_alarm(view: &View) -> bool {
    view.alarms().is_ok_and(|alarms| alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Nospace))
}

/// Defragments a member whose disk is full, once after each compaction.
pub(crate) async fn run(core: Arc<Core>) {
    let mut defragmented_at = 0;
    let mut pace = kv_raft::Pace::new(&core.node);
    loop {
        pace.next_turn(POLL_INTERVAL, core.node.compacted() <= defragmented_at).await;
        let compacted = core.node.compacted();
        let unused = core.node.stored_bytes().saturating_sub(core.node.live_bytes().unsigned_abs());
        if core.node.is_disk_full() && compacted > defragmented_at && unused >= MIN_UNUSED {
            defragmented_at = compacted;
            if let Err(error) = core.defragment().await {
                tracing::warn!(%error, "could not defragment");
            }
        }
    }
}
