//! Decides when a machine that has lost its volume may reset itself.
//!
//! The kernel of a deposed primary holds back writes that must never complete. Their processes cannot end, and the
//! filesystem cannot be unmounted, so only a reset frees the copy. A reset is never urgent, because those writes do no
//! harm while they wait.

use std::collections::BTreeSet;

use cluster_core::quorum::is_majority;

use crate::Record;
use crate::leader::View;

/// Returns the machine that the record allows to reset itself, until that machine is back.
pub fn resetting(view: View<'_>) -> Option<&str> {
    let attachment = view.record.reset.as_ref()?;
    let (machine, _) = view.reports.iter().find(|(_, report)| report.attachment == *attachment)?;
    view.cluster.contains_key(machine).then_some(machine)
}

/// Returns the next record, if a reset can be allowed now. `others` are the machines that are [`resetting`] for any
/// volume.
pub fn allow(view: View<'_>, others: &BTreeSet<String>) -> Option<Record> {
    let record = view.record;
    if resetting(view).is_some() || view.is_rolled_back() {
        return None;
    }
    let (_, report) = view.reports.iter().find(|(machine, report)| {
        let is_deposed = **machine != record.primary.machine && report.device.is_primary;
        is_deposed && report.device.is_suspended && keeps_quorum(view, machine, others)
    })?;
    Some(Record { reset: Some(report.attachment.clone()), ..record.next() })
}

fn keeps_quorum(view: View<'_>, machine: &str, others: &BTreeSet<String>) -> bool {
    let Some(own) = view.cluster.get(machine).filter(|own| !own.is_down) else { return false };
    let managers = || view.cluster.iter().filter(|(_, it)| it.is_manager);
    let staying = managers().filter(|(id, it)| *id != machine && !it.is_down && !others.contains(*id));
    !own.is_manager || is_majority(staying.count(), managers().count())
}
