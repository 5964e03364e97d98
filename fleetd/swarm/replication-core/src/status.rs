//! Says whether tasks can use a volume, why they wait, and what state each copy is in.

use std::fmt;

use swarm_api::volumes::Condition;

use crate::leader::View;
use crate::{Disk, Link, Member, Phase, Report};

/// Why tasks cannot start with a volume. Each message continues a sentence whose subject is the volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Wait {
    #[error("is being removed")]
    Removed,
    #[error("is being created on {0} and {1}")]
    Creating(String, String),
    #[error("is being converted to a replicated volume on {0} and {1}")]
    Converting(String, String),
    #[error("cannot be created on {0}: {1}")]
    CannotCreate(String, String),
    #[error("is switching to its copy on {0}")]
    Switching(String),
    #[error("is being opened on {0}")]
    Opening(String),
    #[error("has its only current copy on {0}, which {1}")]
    NoCurrentCopy(String, &'static str),
    #[error("may have newer data on {1} than on {0}, which has restarted")]
    Unconfirmed(String, String),
    #[error("has a record that is older than its copies, because the cluster's store was restored")]
    RolledBack,
}

/// The state of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyState {
    Current,
    /// The percentage of the blocks that are up to date.
    Syncing(u8),
    Stale,
    Failed,
    Unreachable,
}

impl Wait {
    /// Whether the wait may never end by itself, so that an operator may choose a copy.
    pub fn allows_choice(&self) -> bool {
        matches!(self, Self::NoCurrentCopy(..) | Self::Unconfirmed(..) | Self::RolledBack)
    }
}

/// Returns why tasks cannot start with the volume, or `None` if they can start on the primary's machine.
pub fn wait(view: View<'_>) -> Option<Wait> {
    let record = view.record;
    let primary = record.primary.hostname.clone();
    let secondary = record.secondary.hostname.clone();
    if record.is_removed {
        return Some(Wait::Removed);
    }
    if view.is_rolled_back() {
        return Some(Wait::RolledBack);
    }
    if record.is_new {
        let failure = [&record.primary, &record.secondary].into_iter().find_map(|member| {
            let report = Report::of(view.reports, member).filter(|report| !report.error.is_empty())?;
            Some(Wait::CannotCreate(member.hostname.clone(), report.error.clone()))
        });
        let progress = if record.source.is_some() { Wait::Converting } else { Wait::Creating };
        return failure.or(Some(progress(primary, secondary)));
    }
    let is_intact = |report: &&Report| report.is_intact(&record.primary);
    let is_open = view.primary().filter(is_intact).is_some_and(|report| report.device.is_primary);
    if is_open && view.is_up(&record.primary) && record.phase != Phase::Releasing {
        return None;
    }
    Some(if view.can_take_over() {
        Wait::Switching(secondary)
    } else if !view.cluster.contains_key(&record.primary.machine) {
        Wait::NoCurrentCopy(primary, "was removed")
    } else if !view.is_up(&record.primary) {
        Wait::NoCurrentCopy(primary, "is down")
    } else if view.has_failed(&record.primary) {
        Wait::NoCurrentCopy(primary, "cannot read it")
    } else if record.phase != Phase::Alone && view.primary().filter(is_intact).is_none() {
        Wait::Unconfirmed(primary, secondary)
    } else {
        Wait::Opening(primary)
    })
}

/// Says whether the volume's data can be reached, in the terms of a local volume.
pub fn condition(view: View<'_>) -> Condition {
    let primary = &view.record.primary;
    match wait(view) {
        None | Some(Wait::Creating(..)) => Condition::Available,
        Some(Wait::NoCurrentCopy(..)) if !view.cluster.contains_key(&primary.machine) => {
            Condition::MachineRemoved
        }
        Some(Wait::NoCurrentCopy(..)) if view.is_up(primary) => Condition::Missing,
        Some(_) => Condition::Unreachable,
    }
}

/// Whether the secondary can be expected to take over from a drained primary, at the latest when it has caught up.
pub fn expects_handover(view: View<'_>) -> bool {
    let secondary = &view.record.secondary;
    let is_fit = view.cluster.get(&secondary.machine).is_some_and(|machine| machine.obstacle(0).is_none());
    is_fit && !view.has_failed(secondary)
}

/// Returns the state of one of the record's copies.
pub fn copy_state(view: View<'_>, member: &Member) -> CopyState {
    let record = view.record;
    let link = view.primary().map(|report| report.device.link);
    if !view.is_up(member) {
        CopyState::Unreachable
    } else if Report::of(view.reports, member).is_some_and(|report| report.device.disk == Disk::Failed) {
        CopyState::Failed
    } else if *member == record.primary || view.can_take_over() {
        CopyState::Current
    } else if *member != record.secondary || !view.is_up(&record.primary) {
        CopyState::Stale
    } else {
        match (record.phase, link) {
            (Phase::Syncing, Some(Link::Syncing(percent))) => CopyState::Syncing(percent),
            // The copy is current only once the record says so.
            (Phase::Syncing, Some(Link::Mirroring)) => CopyState::Syncing(99),
            _ => CopyState::Stale,
        }
    }
}

impl fmt::Display for CopyState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Current => formatter.write_str("current"),
            Self::Syncing(percent) => write!(formatter, "syncing {percent}%"),
            Self::Stale => formatter.write_str("stale"),
            Self::Failed => formatter.write_str("failed"),
            Self::Unreachable => formatter.write_str("unreachable"),
        }
    }
}
