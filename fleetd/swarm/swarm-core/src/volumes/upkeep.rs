//! Keeps the volumes' records true: adopts the volumes that exist without a record, notes who uses each, and deletes
//! the records that have lost their meaning.
//!
//! Nothing here deletes data. A record goes only when its data is known to be gone, or when nothing can use it again.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest, Sha256};
use swarm_api::volumes::{Holding, KUBERNETES_PREFIX, Origin, Phase, Volume};
use swarm_api::{TaskState, Timestamp};

use super::policy::{self, Sharing};
use super::uses::{self, Uses};
use super::{Records, claims, mounts};
use crate::homes::{self, HomeChanges, Homes, Whereabouts};
use crate::{Mode, ServiceRecord, Slot, State};

/// Returns the writes that make the replicas' homes follow the volumes that have moved or were forgotten.
pub(crate) fn correct_homes(homes: &Homes, records: &Records<'_>) -> HomeChanges {
    homes::corrections(homes, |machine, name| {
        if records.at(machine, name).is_some() {
            return Whereabouts::Unchanged;
        }
        if let Some(volume) = records.named(name).find(|volume| volume.moved_from == machine) {
            return Whereabouts::Moved { machine: volume.machine.clone(), hostname: volume.hostname.clone() };
        }
        let is_forgotten = records.forgotten.values().any(|it| it.machine == machine && it.name == name);
        if is_forgotten { Whereabouts::Gone } else { Whereabouts::Unchanged }
    })
}

/// Updates the records. `homes` must be [corrected](correct_homes) already.
pub(crate) fn keep_up<'a>(
    state: &'a State,
    homes: &Homes,
    records: &mut Records<'a>,
    new_id: &mut dyn FnMut() -> String,
    date: Timestamp,
) {
    expire_forgotten(records);
    let mut adoption = Adoption { state, records, new_id, date };
    adoption.of_tasks();
    adoption.of_homes(homes);
    adoption.of_inventories();
    claims::adopt(&mut adoption);
    let uses = Uses::of(state, records);
    let usage = Usage::of(state, homes, records);
    for mut volume in Vec::from_iter(records.all().cloned()) {
        usage.describe(state, &mut volume);
        uses.describe(state, records, &mut volume);
        claims::describe(records, &mut volume);
        find_directory(records, &mut volume);
        follow_machine(state, records, &mut volume);
        if is_abandoned(state, records, &volume) {
            records.forget(&volume.id);
        } else if is_pointless(state, records, &volume) {
            records.remove(&volume.id);
        } else if records.get(&volume.id) != Some(&volume) {
            records.put(volume);
        }
    }
}

fn expire_forgotten(records: &mut Records<'_>) {
    if records.forgotten.is_empty() {
        return;
    }
    let holdings = records.inventories().flat_map(|(_, inventory)| inventory.volumes.values());
    let marked: BTreeSet<_> = holdings.filter_map(|holding| Some(&holding.mark.as_ref()?.id)).collect();
    records.forgotten.retain(|id, _| marked.contains(id));
}

/// Writes records for the volumes that have none, because an earlier release or a user created them.
pub(super) struct Adoption<'r, 'a> {
    pub(super) state: &'a State,
    pub(super) records: &'r mut Records<'a>,
    pub(super) new_id: &'r mut dyn FnMut() -> String,
    pub(super) date: Timestamp,
}

impl Adoption<'_, '_> {
    /// Returns the record of a machine's volume, which is a new one if there is none. `origin` applies if the machine
    /// has not reported such a directory.
    pub(super) fn record(&mut self, machine: &str, name: &str, origin: Origin) -> Volume {
        if let Some(volume) = self.records.at(machine, name) {
            return volume.clone();
        }
        let holding = self.records.holding(machine, name);
        let mut volume = Volume::default();
        name.clone_into(&mut volume.name);
        machine.clone_into(&mut volume.machine);
        volume.hostname = hostname(self.state, machine);
        volume.created_at = self.date;
        let mark = holding.and_then(|holding| holding.mark.as_ref());
        // A manager's directory keeps its id, and with it its backups, if the store has lost the record.
        if let Some(mark) = mark.filter(|mark| is_id(&mark.id) && self.records.get(&mark.id).is_none())
            && self.records.is_trusted(machine)
        {
            volume.id.clone_from(&mark.id);
            volume.generation = mark.generation;
        } else {
            volume.id = (self.new_id)();
            volume.generation = 1;
            volume.origin = if holding.is_some() { Origin::Adopted } else { origin };
        }
        volume
    }

    pub(super) fn adopt(&mut self, machine: &str, name: &str, origin: Origin) {
        if self.records.at(machine, name).is_none() {
            let volume = self.record(machine, name, origin);
            self.records.put(volume);
        }
    }

    fn of_tasks(&mut self) {
        let state = self.state;
        let strays = uses::strays(state, self.records);
        for task in state.tasks.values().filter(|task| task.is_live() && state.occupies_machine(task)) {
            if strays.iter().any(|stray| stray.id == task.id) {
                continue;
            }
            let Some(machine) = &task.machine else { continue };
            let Some(service) = state.services.get(&task.service_id) else { continue };
            if mounts::sources(&task.spec).next().is_none() || Sharing::of(&service.spec) == Sharing::Cache {
                continue;
            }
            let has_run = state.status(task).state == TaskState::Running;
            for name in mounts::named(state, task) {
                if self.records.at(machine, &name).is_some() {
                    continue;
                }
                // A task that started while its volume was being forgotten keeps that volume.
                let holding = self.records.inventory(machine).and_then(|it| it.volumes.get(&name));
                if let Some(mark) = holding.and_then(|holding| holding.mark.as_ref()) {
                    self.records.forgotten.retain(|id, it| *id != mark.id || it.machine != *machine);
                }
                self.adopt(machine, &name, if has_run { Origin::Adopted } else { Origin::New });
            }
        }
    }

    /// Adopts the volumes on which replicas have run. If an existing service still names one, it is adopted even
    /// without a directory, so that the service does not start empty.
    fn of_homes(&mut self, homes: &Homes) {
        for stay in homes::stays(homes) {
            if self.records.at(stay.machine, stay.name).is_some() {
                continue;
            }
            let service = self.state.services.get(stay.service_id);
            let is_needed = stay.is_present && service.is_some_and(|service| waits_for(service, stay.source));
            if is_needed || self.records.holding(stay.machine, stay.name).is_some() {
                let mut volume = self.record(stay.machine, stay.name, Origin::Adopted);
                stay.hostname.clone_into(&mut volume.hostname);
                self.records.put(volume);
            }
        }
    }

    fn of_inventories(&mut self) {
        for (machine, inventory) in self.records.inventories() {
            for name in inventory.volumes.keys().filter(|name| !name.starts_with(KUBERNETES_PREFIX)) {
                if self.records.at(machine, name).is_some() {
                    continue;
                }
                let Some(holding) = self.records.holding(machine, name) else { continue };
                if self.is_wanted_by_replica(machine, holding) {
                    let mut volume = self.record(machine, name, Origin::Adopted);
                    volume.replica.clone_from(&holding.replica);
                    self.records.put(volume);
                } else if self.records.is_trusted(machine)
                    && holding.mark.as_ref().is_some_and(|mark| is_id(&mark.id))
                {
                    self.adopt(machine, name, Origin::Adopted);
                }
            }
        }
    }

    /// Whether an anonymous volume holds the latest data of a replica that should keep it.
    fn is_wanted_by_replica(&self, machine: &str, holding: &Holding) -> bool {
        let state = self.state;
        let Some(replica) = &holding.replica else { return false };
        let Some(task) = state.tasks.get(&holding.task_id) else { return false };
        let Some(service) = state.services.get(&replica.service_id) else { return false };
        let is_own = task.machine.as_deref() == Some(machine)
            && task.service_id == replica.service_id
            && task.slot.to_string() == replica.slot;
        let has_started =
            matches!(state.status(task).state, TaskState::Starting | TaskState::Running) && task.is_live();
        let is_recorded = self.records.anonymous_of(&service.id).any(|it| it.replica == holding.replica);
        is_own
            && has_started
            && !is_recorded
            && policy::keeps_anonymous_volumes(&service.spec)
            && mounts::is_anonymous_at(&task.spec, &replica.target)
    }
}

fn waits_for(service: &ServiceRecord, source: &str) -> bool {
    policy::Policy::of(&service.spec).waits()
        && mounts::sources(&service.spec.task_template).any(|own| own == source)
}

/// Whether a machine's text is fit to be a volume's id, which becomes part of keys and paths.
pub(super) fn is_id(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

pub(super) fn hostname(state: &State, machine: &str) -> String {
    state.presence(machine).map_or(machine, |presence| &presence.description.hostname).to_owned()
}

/// For each volume's name, the ids of the services that name it, each with the machines where it has used that name.
struct Usage(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

impl Usage {
    fn of(state: &State, homes: &Homes, records: &Records<'_>) -> Self {
        let mut usage = Self(BTreeMap::new());
        if records.all().next().is_none() {
            return usage;
        }
        for service in state.services.values() {
            for source in mounts::sources(&service.spec.task_template) {
                usage.add(source, &service.id, None);
            }
            // A local volume that is about to be replicated must not be pruned.
            for name in super::replicated::names_in(&service.spec.task_template) {
                usage.add(name, &service.id, None);
            }
        }
        for task in state.tasks.values().filter(|task| task.is_live() || state.occupies_machine(task)) {
            if state.services.contains_key(&task.service_id) {
                for name in mounts::named(state, task) {
                    usage.add(&name, &task.service_id, task.machine.as_deref());
                }
            }
        }
        for stay in homes::stays(homes) {
            let service = state.services.get(stay.service_id);
            if service.is_some_and(|it| mounts::sources(&it.spec.task_template).any(|own| own == stay.source))
            {
                usage.add(stay.name, stay.service_id, Some(stay.machine));
            }
        }
        usage
    }

    fn add(&mut self, name: &str, service_id: &str, machine: Option<&str>) {
        let machines = self.0.entry(name.to_owned()).or_default().entry(service_id.to_owned()).or_default();
        machines.extend(machine.map(str::to_owned));
    }

    /// Sets the volume's users. A service that has not used the name anywhere yet counts for every volume of that name.
    fn describe(&self, state: &State, volume: &mut Volume) {
        let mut users = Vec::new();
        for (id, machines) in self.0.get(&volume.name).into_iter().flatten() {
            let Some(service) = state.services.get(id) else { continue };
            let is_here = [&volume.machine, &volume.moved_from].iter().any(|it| machines.contains(*it));
            let is_anywhere = machines.is_empty() && Sharing::of(&service.spec) != Sharing::Cache;
            if is_here || is_anywhere || is_global(service) {
                users.push((service, is_here));
            }
        }
        let owner = volume.replica.as_ref().and_then(|replica| state.services.get(&replica.service_id));
        users.extend(owner.map(|service| (service, true)));
        volume.users = users.iter().map(|(service, _)| service.spec.name.clone()).collect();
        // A volume that a replica has used stays worth moving, whoever uses it later.
        let has_replica = users.iter().any(|(service, is_here)| *is_here && !is_global(service));
        let is_named_after_machine = users.iter().any(|(service, _)| {
            let sources: Vec<_> = mounts::sources(&service.spec.task_template).collect();
            !sources.contains(&&volume.name) && sources.iter().any(|it| mounts::depends_on_machine(it))
        });
        if has_replica && volume.replica.is_none() {
            volume.per_machine = is_named_after_machine;
        } else if !users.is_empty() && users.iter().all(|(service, _)| is_global(service)) {
            volume.per_machine |= volume.origin != Origin::Marked;
        }
    }
}

pub(super) fn is_global(service: &ServiceRecord) -> bool {
    matches!(service.mode(), Mode::Global | Mode::GlobalJob)
}

/// Corrects a record whose directory is not where it says, if a node has that directory or a later generation of it.
/// A removed server may have joined again, or the store may have been recovered from before a transfer. Another worker
/// must know the directory's secret.
fn find_directory(records: &Records<'_>, volume: &mut Volume) {
    // An operator who has begun a restore has chosen the backup.
    if is_transferring(volume) {
        return;
    }
    let credible = records.findings(volume).into_iter().filter(|(machine, holding)| {
        **machine == volume.machine || records.is_trusted(machine) || proof(holding) == volume.proof
    });
    let newest = credible.max_by_key(|(_, holding)| holding.mark.as_ref().map(|mark| mark.generation));
    if let Some((machine, holding)) = newest {
        accept_directory(volume, machine, holding);
    }
}

/// Makes a record name a directory that a machine has reported.
pub(super) fn accept_directory(volume: &mut Volume, machine: &str, holding: &Holding) {
    volume.generation = holding.mark.as_ref().map_or(volume.generation, |mark| mark.generation);
    volume.proof.clear();
    if volume.machine != machine {
        volume.moved_from = std::mem::replace(&mut volume.machine, machine.to_owned());
    }
}

fn proof(holding: &Holding) -> String {
    Sha256::digest(&holding.secret).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Copies what the volume's machine reports into the record.
fn follow_machine(state: &State, records: &Records<'_>, volume: &mut Volume) {
    let mark = Some(volume.mark());
    if state.presence(&volume.machine).is_some() {
        volume.hostname = hostname(state, &volume.machine);
    }
    let holding = records.inventory(&volume.machine).and_then(|it| it.volumes.get(&volume.name));
    if let Some(holding) = holding.filter(|holding| holding.mark == mark) {
        volume.origin = Origin::Marked;
        if volume.proof.is_empty() && !holding.secret.is_empty() {
            volume.proof = proof(holding);
        }
        volume.labels.clone_from(&holding.labels);
        volume.options.clone_from(&holding.options);
    }
    let report = records.catalog.backups.get(&(volume.machine.clone(), volume.id.clone()));
    if let Some(backup) = report.and_then(|report| report.last.as_ref())
        && volume.last_backup.as_ref().is_none_or(|known| known.time < backup.time)
    {
        volume.last_backup = Some(backup.clone());
    }
}

pub(super) fn is_transferring(volume: &Volume) -> bool {
    volume.transfer.as_ref().is_some_and(|transfer| transfer.phase != Phase::Failed)
}

/// Whether a user has removed the volume in its engine, or the volume is anonymous and its replica is gone for good.
fn is_abandoned(state: &State, records: &Records<'_>, volume: &Volume) -> bool {
    let inventory = records.inventory(&volume.machine);
    let is_removed = inventory.is_some_and(|inventory| inventory.removed.contains(&volume.mark()));
    let has_lost_replica = volume.replica.as_ref().is_some_and(|replica| {
        let is_elsewhere = |task: &crate::TaskRecord| {
            task.service_id == replica.service_id
                && matches!(task.slot, Slot::Number(_))
                && task.slot.to_string() == replica.slot
                && task.is_live()
                && task.machine.as_ref().is_some_and(|machine| *machine != volume.machine)
                && state.occupies_machine(task)
        };
        state.services.get(&replica.service_id).is_none_or(|service| {
            !policy::Policy::of(&service.spec).waits() && state.tasks.values().any(|task| is_elsewhere(task))
        })
    });
    (is_removed || has_lost_replica) && !is_transferring(volume)
}

/// Whether the record describes no data that anything could use.
fn is_pointless(state: &State, records: &Records<'_>, volume: &Volume) -> bool {
    if is_transferring(volume) {
        return false;
    }
    if claims::entry(records, volume).is_some() {
        // The directory was never seen, so Kubernetes creates it on the next node of that name.
        return volume.origin == Origin::New && !state.nodes.contains_key(&volume.machine);
    }
    let is_deleted_claim = volume.persistent_volume().is_some();
    if !state.nodes.contains_key(&volume.machine) {
        let is_unneeded = volume.per_machine || volume.users.is_empty();
        return is_deleted_claim || is_unneeded && volume.last_backup.is_none();
    }
    let holding = records.inventory(&volume.machine).map(|inventory| inventory.volumes.get(&volume.name));
    match holding {
        Some(None) => is_deleted_claim || volume.origin == Origin::New && volume.users.is_empty(),
        // The user created the volume with options that keep its data on a file server.
        Some(Some(holding)) => volume.origin != Origin::Marked && !policy::holds_data(&holding.options),
        None => false,
    }
}
