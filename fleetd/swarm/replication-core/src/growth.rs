//! Decides how a volume grows while its services run.
//!
//! Both machines first reserve the space, and only then does the record get the new size. So a machine without enough
//! room leaves the volume as it was, and the labels can go back to the old size.

use crate::agent::Action;
use crate::leader::View;
use crate::requests::RequestError;
use crate::{Cluster, Disk, Link, Phase, Record, Report};

/// Checks that a volume of `size` bytes, with copies on the `holders`, can get the size `wanted`.
pub fn check<'m>(
    cluster: &Cluster,
    holders: impl IntoIterator<Item = &'m String>,
    size: u64,
    wanted: u64,
) -> Result<(), RequestError> {
    let growth = wanted.checked_sub(size).ok_or(RequestError::Shrinks(size >> 20))?;
    let mut machines = holders.into_iter().filter_map(|holder| cluster.get(holder));
    match machines.find(|machine| machine.free.is_some_and(|free| free < growth)) {
        Some(machine) => Err(RequestError::NoRoom(wanted >> 20, machine.hostname.clone())),
        None => Ok(()),
    }
}

/// Returns the next record if the copies have become larger. DRBD also grows a device by itself when it connects two
/// larger copies, and any later copy must match that.
pub(crate) fn note_size(view: View<'_>) -> Option<Record> {
    let primary = view.primary()?;
    let reserved = view.secondary().map_or(0, |secondary| secondary.capacity.min(primary.capacity));
    let size = reserved.max(primary.device.size);
    (size > view.record.size).then(|| Record { size, has_grown: true, ..view.record.next() })
}

/// Returns a machine's next step of growth, given that its copy needs nothing else.
pub(crate) fn next_action(record: &Record, is_primary: bool, own: &Report) -> Option<Action> {
    let device = &own.device;
    if device.disk == Disk::Failed || device.is_suspended {
        return None;
    }
    let is_writable = is_primary && device.is_primary && record.phase != Phase::Releasing;
    let is_mirroring = record.phase == Phase::Mirrored && device.link == Link::Mirroring;
    let wanted = record.size.max(record.wanted_size);
    if is_writable && is_mirroring && device.size < record.size && own.capacity >= record.size {
        Some(Action::GrowDevice { size: record.size })
    } else if is_writable && record.has_grown && own.filesystem < device.size {
        Some(Action::GrowFilesystem { size: device.size })
    } else {
        (own.capacity < wanted).then_some(Action::Reserve { size: wanted })
    }
}

/// Says why a volume does not have the size that its labels ask for, as a predicate of the volume.
pub(crate) fn obstacle(view: View<'_>) -> Option<String> {
    let record = view.record;
    if !record.has_data() || record.wanted_size == 0 {
        return None;
    }
    if record.wanted_size < record.size {
        return Some(RequestError::Shrinks(record.size >> 20).to_string());
    }
    let is_grown = |it: &Report| it.device.size >= record.size && it.filesystem >= record.size;
    if record.wanted_size == record.size && (!record.has_grown || view.primary().is_some_and(is_grown)) {
        return None;
    }
    [&record.primary, &record.secondary].into_iter().find_map(|member| {
        let error = &Report::of(view.reports, member)?.error;
        let size = record.wanted_size >> 20;
        (!error.is_empty()).then(|| format!("cannot grow to {size}M on {}: {error}", member.hostname))
    })
}
