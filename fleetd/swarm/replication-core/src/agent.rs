//! Decides what a machine does next with its copy of a volume.
//!
//! The caller performs one action, observes the copy again, and repeats. It reports once no action is left, or when an
//! action has failed. It never passes a record that is older than one it has passed before.

use crate::{Disk, Link, Phase, Record, Report, growth};

/// One step on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Creates the copy with this number.
    Create {
        copy: u64,
        content: Content,
    },
    /// Attaches the copy to DRBD as an unconnected secondary, under a new attachment.
    Attach,
    /// Notes the record's link as joined, and then connects. A secondary gives up any writes that only it has.
    Connect,
    /// Disconnects without asking the peer, flushes the copy, and then notes the record's link as cut.
    Cut,
    /// Makes the copy writable.
    Promote,
    /// Lets the kernel complete the writes that it has held back.
    Resume,
    /// Makes the copy read-only. This fails while the filesystem is mounted.
    Demote,
    /// Resets the machine, after stopping its other tasks. The suspended writes must never complete.
    Reset,
    /// Detaches and deletes the copy.
    Delete,
    /// Enlarges the copy's file.
    Reserve {
        size: u64,
    },
    /// Makes DRBD use the space that both copies have reserved.
    GrowDevice {
        size: u64,
    },
    GrowFilesystem {
        size: u64,
    },
}

/// What a new copy holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Content {
    /// Nothing that DRBD could rely on, so that all blocks are copied.
    Unknown,
    /// Only zeros, as the first copy once did. Only the blocks that have been written since are copied.
    Zeros,
    /// A new filesystem, with the files of the record's source if it has one.
    Filesystem,
}

/// Returns the next action. `own` describes the machine's copy: its number is 0 if there is no file, and its attachment
/// is empty if the file is not attached.
pub fn next_action(record: &Record, machine: &str, own: &Report) -> Option<Action> {
    if own.generation > record.generation && !record.is_removed {
        return None;
    }
    let is_primary = record.primary.machine == machine;
    let member = if record.is_removed { None } else { record.member(machine) };
    let Some(member) = member.filter(|member| member.copy == own.copy) else {
        if own.copy == 0 {
            return Some(Action::Create { copy: member?.copy, content: content(record, is_primary)? });
        }
        // A copy that was replaced by one on another machine stays until its successor is complete.
        let is_needless = member.is_some() || record.is_removed || record.is_secondary_current;
        let is_former = record.former.as_ref().is_some_and(|it| it.machine == machine && it.copy == own.copy);
        if is_former && !is_needless && own.attachment.is_empty() {
            return Some(Action::Attach);
        }
        return step_down(record, own).or(can_delete(own, is_needless));
    };
    if own.attachment.is_empty() {
        return Some(Action::Attach);
    }
    let is_admitted = own.attachment == member.attachment;
    if record.phase == Phase::Syncing && is_admitted && own.joined != record.link && own.cut != record.link {
        return Some(Action::Connect);
    }
    if must_cut(record, own, is_admitted, is_primary) {
        return Some(Action::Cut);
    }
    let action = match record.phase {
        Phase::Alone if !is_primary => step_down(record, own),
        Phase::Alone if is_admitted => continue_alone(own),
        Phase::Releasing if own.device.is_primary && own.cut != record.link => Some(Action::Demote),
        _ => None,
    };
    action.or_else(|| growth::next_action(record, is_primary, own))
}

/// Returns what a missing copy is created with. An empty copy must never take the place of one that the record relies on.
fn content(record: &Record, is_primary: bool) -> Option<Content> {
    if is_primary {
        let is_ready = record.is_new && record.source.as_ref().is_none_or(|source| source.is_idle);
        return is_ready.then_some(Content::Filesystem);
    }
    // The first resynchronisation makes DRBD forget which blocks differ from zeros.
    let content = if record.link == 0 { Content::Zeros } else { Content::Unknown };
    (record.phase == Phase::Alone).then_some(content)
}

fn must_cut(record: &Record, own: &Report, is_admitted: bool, is_primary: bool) -> bool {
    let device = &own.device;
    if own.cut == record.link {
        return false;
    }
    let is_over = matches!(record.phase, Phase::Alone | Phase::Splitting);
    let is_broken = device.is_suspended || matches!(device.link, Link::StandAlone | Link::Degraded);
    let has_stepped_down = is_primary && !device.is_primary;
    !is_admitted || is_over || is_broken || has_stepped_down || device.disk == Disk::Failed
}

fn continue_alone(own: &Report) -> Option<Action> {
    let device = &own.device;
    match device.disk {
        Disk::Consistent if !device.is_primary => Some(Action::Promote),
        Disk::Consistent if device.is_suspended => Some(Action::Resume),
        _ => None,
    }
}

/// Returns the step that takes a copy out of use.
fn step_down(record: &Record, own: &Report) -> Option<Action> {
    let device = &own.device;
    if device.link != Link::StandAlone {
        Some(Action::Cut)
    } else if !device.is_primary {
        None
    } else if device.is_suspended && !record.is_removed {
        (record.reset.as_ref() == Some(&own.attachment)).then_some(Action::Reset)
    } else if device.is_suspended {
        // No task uses a removed volume, so nobody is misled by writes that only this copy gets.
        Some(Action::Resume)
    } else {
        Some(Action::Demote)
    }
}

fn can_delete(own: &Report, is_needless: bool) -> Option<Action> {
    (is_needless && !own.device.is_primary).then_some(Action::Delete)
}
