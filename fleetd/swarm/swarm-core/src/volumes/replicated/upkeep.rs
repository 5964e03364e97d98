//! Creates the records that services ask for, and takes at most one step for each in a pass.

use std::collections::BTreeSet;

use replication_core::leader::{self, View};
use replication_core::{Record, labels, moves, reset};
use swarm_api::Timestamp;
use swarm_api::volumes::Origin;

use super::wishes::{self, Start};
use super::{cluster, conversion, group, reports, specs, users, with_view};
use crate::State;
use crate::volumes::Records;
use crate::volumes::upkeep::Adoption;

/// Updates the records. `lost` are the machines that have been down for so long that their copies are rebuilt elsewhere.
pub(crate) fn keep_up<'a>(
    state: &'a State,
    records: &mut Records<'a>,
    lost: &BTreeSet<String>,
    new_id: &mut dyn FnMut() -> String,
    date: Timestamp,
) {
    advance(state, records, lost);
    let mut adoption = Adoption { state, records, new_id, date };
    conversion::advance(&mut adoption);
    let templates = state.services.values().map(|service| &service.spec.task_template);
    let has_labels = |name: &&str| wishes::of_local_volume(adoption.records, name).is_some();
    let names = templates.flat_map(|it| specs::labelled(it).chain(specs::names(it).filter(has_labels)));
    for name in BTreeSet::from_iter(names) {
        create(&mut adoption, name);
    }
    for mut record in Vec::from_iter(records.live().cloned()) {
        describe(state, records, &mut record);
        record.stale_since = (!record.is_secondary_current).then(|| record.stale_since.unwrap_or(date));
        records.put_replicated(record);
    }
}

fn advance(state: &State, records: &mut Records<'_>, lost: &BTreeSet<String>) {
    let stored = &records.catalog.replicated;
    let mut resetting = BTreeSet::new();
    for record in stored.values().filter(|record| record.reset.is_some()) {
        resetting.extend(with_view(state, records, record, |view| reset::resetting(view).map(str::to_owned)));
    }
    for (id, record) in stored {
        let mut cluster = cluster(state, records, &record.name);
        cluster.iter_mut().for_each(|(id, machine)| machine.is_lost = lost.contains(id));
        let reports = reports(records, record);
        let view = View::new(record, reports, &cluster);
        let follow = || {
            let anchor =
                group(state, &record.name).into_iter().find_map(|name| records.replicated_named(name))?;
            moves::follow(view, anchor)
        };
        if leader::is_gone(view) {
            records.replicated.remove(id);
        } else if let Some(next) =
            leader::advance(view).or_else(|| reset::allow(view, &resetting)).or_else(follow)
        {
            resetting.extend(reset::resetting(View::new(&next, reports, &cluster)).map(str::to_owned));
            records.put_replicated(next);
        }
    }
}

/// If the volume cannot be created, its tasks report the reason.
fn create(adoption: &mut Adoption<'_, '_>, name: &str) {
    let state = adoption.state;
    if adoption.records.replicated_named(name).is_some() {
        return;
    }
    let Some(wish) = wishes::of(state, adoption.records, name) else { return };
    match wishes::start(state, adoption.records, name, &wish) {
        Ok(Start::Create(mut record)) => {
            record.id = (adoption.new_id)();
            if record.source.is_none() {
                record.volume.id.clone_from(&record.id);
                record.volume.generation = 1;
                record.volume.created_at = adoption.date;
            }
            record.wanted_size = wish.size;
            record.volume.labels = wish.labels;
            adoption.records.put_replicated(*record);
        }
        Ok(Start::Adopt(machine)) => adoption.adopt(&machine, name, Origin::Adopted),
        Err(_) => {}
    }
}

/// Notes what the services ask for, and what the primary's machine has backed up.
fn describe(state: &State, records: &Records<'_>, record: &mut Record) {
    let name = &record.name.clone();
    if let Some(wish) = wishes::of(state, records, name) {
        record.wanted_size = wish.size;
        record.volume.labels = wish.labels;
    }
    // A restored volume gets these labels, and must be large enough for the backup.
    if record.size > record.wanted_size {
        record.volume.labels.insert(labels::SIZE.to_owned(), format!("{}M", record.size >> 20));
    }
    record.volume.users.clear();
    for service in users(state, name) {
        let template = &service.spec.task_template;
        let targets =
            specs::all_mounts(template).filter(|mount| mount.source == *name).map(|it| it.target.clone());
        record.volume.users.insert(service.spec.name.clone());
        record.volume.last_mounts.insert(service.spec.name.clone(), targets.collect());
        record.askers.extend(specs::wish(template, name).map(|_| service.spec.name.clone()));
    }
    let volume = &mut record.volume;
    if !volume.users.is_empty() {
        volume.last_mounts.retain(|service, _| volume.users.contains(service));
    }
    let report = records.catalog.backups.get(&(record.primary.machine.clone(), volume.id.clone()));
    if let Some(backup) = report.and_then(|report| report.last.as_ref())
        && volume.last_backup.as_ref().is_none_or(|known| known.time < backup.time)
    {
        volume.last_backup = Some(backup.clone());
    }
}
