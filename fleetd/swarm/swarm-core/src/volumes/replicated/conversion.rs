//! Turns a local volume into a replicated one, and back. Meanwhile the volume has both kinds of record, with one id.
//!
//! On the way in, the volume's tasks stop, and its machine fills the first copy. On the way out, an ordinary transfer
//! fills a directory from the primary, or from a backup. A restored volume is then converted again.
//!
//! The generations say which record has the data: the [`Volume`] while the copies are new, or once its generation is the
//! higher one. Either side stays untouched until the other is complete, so a conversion can be given up at any time.

use std::collections::BTreeMap;

use replication_core::{Record, labels, requests, status};
use swarm_api::volumes::{Phase, Transfer, Volume};

use super::{tasks, users, wishes, with_view};
use crate::State;
use crate::volumes::upkeep::Adoption;
use crate::volumes::{Records, mounts};

/// Takes at most one step of each conversion.
pub(super) fn advance(adoption: &mut Adoption<'_, '_>) {
    let state = adoption.state;
    // The volumes of one machine share a transfer, so that a service with several of them stops once.
    let mut transfers = BTreeMap::new();
    for record in Vec::from_iter(adoption.records.live().cloned()) {
        let records = &mut *adoption.records;
        let size = wishes::of(state, records, &record.name).map(|wish| wish.size);
        match records.get(&record.volume.id).cloned() {
            Some(local) if local.transfer.is_some() && !is_source(&record, &local) => {
                follow_transfer(records, record, local)
            }
            Some(local) if local.generation > record.volume.generation => remove(records, &record),
            // Nothing has used new copies yet, so they can be ordered again in another size.
            _ if record.is_new && size != Some(record.size) => remove(records, &record),
            local if record.is_new && record.source.is_some() => follow_source(state, records, record, local),
            // The two records are not written together, so the copies must be on record as complete first.
            Some(local) if records.catalog.replicated.get(&record.id).is_some_and(Record::has_data) => {
                records.forget(&local.id);
            }
            None if size.is_none() && can_leave(state, records, &record) => {
                let mut transfer = Transfer::default();
                transfer.to.clone_from(&record.primary.machine);
                transfer
                    .id
                    .clone_from(transfers.entry(transfer.to.clone()).or_insert_with(&mut *adoption.new_id));
                transfer.started_at = adoption.date;
                let mut local = record.as_volume();
                local.labels.retain(|key, _| ![labels::COPIES, labels::SIZE].contains(&key.as_str()));
                local.transfer = Some(transfer);
                records.forgotten.remove(&local.id);
                records.put(local);
            }
            _ => {}
        }
    }
}

/// Whether a local volume is on its way in. Any transfer that it has is one that had failed before.
fn is_source(record: &Record, local: &Volume) -> bool {
    record.is_new && record.source.as_ref().is_some_and(|source| source.mark == local.mark())
}

fn follow_source(state: &State, records: &mut Records<'_>, mut record: Record, local: Option<Volume>) {
    let is_needed = users(state, &record.name).next().is_some();
    let Some(local) = local.filter(|local| is_source(&record, local) && !wishes::is_lost(records, local))
    else {
        return remove(records, &record);
    };
    if !is_needed {
        return remove(records, &record);
    }
    let is_idle = !state.tasks.values().any(|task| mounts::may_write(state, records, task, &local));
    record.source.iter_mut().for_each(|source| source.is_idle |= is_idle);
    records.put_replicated(record);
}

/// Ends a transfer out of the copies that has failed. The failure stays in their record until an operator clears it.
fn follow_transfer(records: &mut Records<'_>, mut record: Record, mut local: Volume) {
    let Some(transfer) = local.transfer.take() else { return };
    if transfer.phase == Phase::Failed {
        record.volume.generation = record.volume.generation.max(local.generation);
        record.volume.transfer = Some(transfer);
    } else if transfer.phase == Phase::Installing || local.machine == record.primary.machine {
        record.volume.transfer = None;
        return records.put_replicated(record);
    } else if transfer.backup.is_some() {
        let mut transfer = transfer;
        transfer.phase = Phase::Failed;
        transfer.error = format!("the volume switched to its copy on {}", record.primary.hostname);
        record.volume.transfer = Some(transfer);
    }
    records.forget(&local.id);
    records.put_replicated(record);
}

fn can_leave(state: &State, records: &Records<'_>, record: &Record) -> bool {
    record.volume.transfer.is_none()
        && with_view(state, records, record, status::wait).is_none()
        && !tasks::hides_local_volume(records, record)
}

fn remove(records: &mut Records<'_>, record: &Record) {
    records.put_replicated(requests::remove(record));
}
