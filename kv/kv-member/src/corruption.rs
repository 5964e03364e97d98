//! Detects corruption by comparing the hashes of the members' histories, at startup and periodically on the leader.
//!
//! Two hashes are comparable only if they were computed at the same revision and with the same compacted revision, so a
//! member that is behind is left out. While the alarm `CORRUPT` is raised, keys are neither read nor written.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use http::{Response, StatusCode};
use kv_api::{
    ErrorKind,
    etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction},
    internal::op,
};
use kv_bootstrap::dial;
use kv_config::Config;
use kv_core::View;
use kv_listener::{Body, reply};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::Core;

/// The path on the peer port that serves the hash. The query string is the revision.
pub const PATH: &str = "/members/hash";
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
struct Digest {
    hash: u32,
    compacted: i64,
}

async fn digest(view: View, revision: i64) -> Option<Digest> {
    let hash = move || Some(Digest { hash: view.hash(revision).ok()?.0, compacted: view.compacted() });
    tokio::task::spawn_blocking(hash).await.ok()?
}

/// Returns this member's hash to another member, or `null` if the requested revision is unavailable.
pub async fn respond(core: &Core, query: Option<&str>) -> Response<Body> {
    let digest = digest(core.node.view(), query.and_then(|text| text.parse().ok()).unwrap_or(0)).await;
    reply(StatusCode::OK, "application/json", serde_json::to_vec(&digest).unwrap_or_default())
}

/// Returns the members that are likely to be corrupt. Normally, a member is suspect if its hash differs from the local
/// hash. But if some members differ and none confirms the local hash, the local member is the only suspect.
pub async fn suspects(config: &Config, view: View, own_id: u64) -> Vec<u64> {
    let revision = view.revision();
    let members = view.members().unwrap_or_default();
    let Some(own) = digest(view, revision).await else { return Vec::new() };
    let Ok(client) = dial::to_peers(config) else { return Vec::new() };
    let mut is_confirmed = false;
    let mut different = Vec::new();
    for member in members.iter().filter(|member| member.id != own_id) {
        let Some(url) = member.peer_ur_ls.first() else { continue };
        let response = dial::get(&format!("{url}{PATH}?{revision}"), &client, TIMEOUT).await;
        let theirs = response.ok().and_then(|(_, text)| serde_json::from_str::<Digest>(&text).ok());
        match theirs.filter(|theirs| theirs.compacted == own.compacted) {
            Some(theirs) if theirs.hash == own.hash => is_confirmed = true,
            Some(_) => different.push(member.id),
            None => tracing::info!(url, revision, "no comparable hash from this member"),
        }
    }
    if is_confirmed || different.is_empty() { different } else { vec![own_id] }
}

/// Tracks whether the `CORRUPT` alarm is raised and, on the leader, runs the corruption checks that the flags enable.
pub(crate) async fn run(core: Arc<Core>) {
    let flags = &core.config.tuning;
    let mut checked_at = Instant::now();
    let mut compacted = core.node.compacted();
    let has_checks = flags.compact_hash_check_enabled || !flags.corrupt_check_time.is_zero();
    let mut pace = kv_raft::Pace::new(&core.node);
    loop {
        core.corrupt.store(is_raised(&core.node.view()), Ordering::Relaxed);
        pace.next_turn(POLL_INTERVAL, !has_checks).await;
        let is_due = |interval: Duration| !interval.is_zero() && checked_at.elapsed() >= interval;
        let after_compaction = flags.compact_hash_check_enabled
            && core.node.compacted() != compacted
            && is_due(flags.compact_hash_check_time);
        if !core.node.is_leader() || !(after_compaction || is_due(flags.corrupt_check_time)) {
            continue;
        }
        let view = core.node.view();
        compacted = view.compacted();
        // Lets the followers reach the view's revision.
        sleep(POLL_INTERVAL).await;
        for member_id in suspects(&core.config, view, core.node.id()).await {
            tracing::error!(member = format!("{member_id:x}"), "found data inconsistency with peers");
            let alarm = AlarmRequest {
                action: AlarmAction::Activate.into(),
                member_id,
                alarm: AlarmType::Corrupt.into(),
            };
            let _ = core.propose(op::Op::Alarm(alarm)).await;
        }
        checked_at = Instant::now();
    }
}

/// Fails while the `CORRUPT` alarm is raised.
pub(crate) fn check(core: &Core) -> Result<(), ErrorKind> {
    if core.corrupt.load(Ordering::Relaxed) && is_raised(&core.node.view()) {
        Err(ErrorKind::Corrupt)
    } else {
        Ok(())
    }
}

fn is_raised(view: &View) -> bool {
    view.alarms().is_ok_and(|alarms| alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt))
}
