//! Keeps stored timestamps from making a wait longer than configured.
//!
//! A leader measures waits on a monotonic clock, but the times in tasks may have been written by an earlier leader
//! whose clock was ahead. A wait that would last longer than configured is restarted, and the corrected time is stored.

use swarm_api::TaskState;

use super::Pass;
use super::draft::Task;
use crate::defaults;

pub(super) fn limit_waits(pass: &Pass<'_>, task: &mut Task<'_>) {
    let now = pass.now;
    if let Some(trial) = task.trial.filter(|trial| trial.settled_at.is_some_and(|time| time > now)) {
        task.to_mut().trial = Some(crate::Trial { settled_at: Some(now), ..trial });
    }
    if !task.is_live() {
        return;
    }
    let latest =
        if task.desired == TaskState::Ready { now + defaults::restart_delay(&task.spec) } else { now };
    if task.not_before > latest {
        task.to_mut().not_before = latest;
    }
    if task.restarts.iter().any(|time| *time > now) {
        task.to_mut().restarts.iter_mut().for_each(|time| *time = now.min(*time));
    }
}
