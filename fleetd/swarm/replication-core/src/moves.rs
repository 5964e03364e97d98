//! Decides how a volume moves to another machine, and keeps volumes together that a service mounts together.
//!
//! DRBD links only two copies. A move to a third machine therefore gives up the secondary, builds a new one there, and
//! then hands over. The former secondary is deleted only when its successor is complete.

use crate::leader::View;
use crate::requests::RequestError;
use crate::{Destination, Phase, Record};

/// Begins to make `machine` the primary's machine. Returns `None` if it is that already, or is about to be.
pub fn begin(view: View<'_>, machine: &str) -> Result<Option<Record>, RequestError> {
    let record = view.record;
    if record.primary.machine == machine {
        return Ok(cancel(record));
    }
    if let Some(wait) = crate::status::wait(view)
        && record.phase != Phase::Releasing
    {
        return Err(RequestError::Waits(wait.to_string()));
    }
    if let Some(obstacle) = obstacle(view, machine, record.size) {
        let hostname = view.cluster.get(machine).map_or(machine, |it| &it.hostname);
        return Err(RequestError::Unsuitable(hostname.to_owned(), obstacle));
    }
    let destination = Some(Destination { machine: machine.to_owned(), is_primary: true });
    Ok((record.destination != destination).then(|| Record { destination, ..record.next() }))
}

/// Ends the move that is under way, if there is one. A new secondary stays.
pub fn cancel(record: &Record) -> Option<Record> {
    record.destination.as_ref().map(|_| Record { destination: None, ..record.next() })
}

/// Begins a move if the volume's copies are not where those of its companion `anchor` are.
pub fn follow(view: View<'_>, anchor: &Record) -> Option<Record> {
    let record = view.record;
    let is_settled = |it: &Record| {
        it.has_data() && it.destination.is_none() && !matches!(it.phase, Phase::Releasing | Phase::Splitting)
    };
    if !is_settled(record) || !is_settled(anchor) || view.is_rolled_back() {
        return None;
    }
    let is_primary = record.primary.machine != anchor.primary.machine;
    let machine = if is_primary { &anchor.primary.machine } else { &anchor.secondary.machine };
    let is_due = is_primary || anchor.phase == Phase::Mirrored && record.secondary.machine != *machine;
    if !is_due || obstacle(view, machine, record.size).is_some() {
        return None;
    }
    Some(Record { destination: Some(Destination { machine: machine.clone(), is_primary }), ..record.next() })
}

/// Ends a move that has arrived, or that cannot go on.
pub(crate) fn finish(view: View<'_>) -> Option<Record> {
    let record = view.record;
    let Destination { machine, is_primary } = record.destination.as_ref()?;
    let has_arrived =
        record.primary.machine == *machine || !is_primary && record.secondary.machine == *machine;
    if has_arrived || obstacle(view, machine, 0).is_some() { cancel(record) } else { None }
}

/// Returns the machine that should get a copy in place of the secondary.
pub(crate) fn newcomer(record: &Record) -> Option<&String> {
    record.destination.as_ref().map(|it| &it.machine).filter(|machine| record.member(machine).is_none())
}

/// Whether the secondary should become the primary.
pub(crate) fn awaits_handover(record: &Record) -> bool {
    record.destination.as_ref().is_some_and(|it| it.is_primary && it.machine == record.secondary.machine)
}

fn obstacle(view: View<'_>, machine: &str, size: u64) -> Option<&'static str> {
    let Some(described) = view.cluster.get(machine) else { return Some("was removed") };
    let needed = if view.record.member(machine).is_some() { 0 } else { size };
    described.obstacle(needed).or(view.has_failed_copy(machine).then_some("has a copy that has failed"))
}
