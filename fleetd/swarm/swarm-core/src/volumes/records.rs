//! The volumes' records as a pass or a request edits them. Only the records that differ in the end are written.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::NodeRole;
use swarm_api::volumes::{Condition, Holding, Inventory, Origin, Volume};

use super::{Catalog, DataChange, Forgotten, policy};
use crate::{State, TaskRecord};

/// A working copy of a [`Catalog`]'s records.
pub(crate) struct Records<'a> {
    pub(super) catalog: &'a Catalog,
    state: &'a State,
    volumes: BTreeMap<String, Volume>,
    /// The volumes' ids, by name and then by machine.
    places: BTreeMap<String, BTreeMap<String, String>>,
    /// The ids of anonymous volumes, by service id.
    anonymous: BTreeMap<String, BTreeSet<String>>,
    pub(super) forgotten: BTreeMap<String, Forgotten>,
    pub(super) replicated: BTreeMap<String, replication_core::Record>,
    /// The tasks with [directories](super::directories) that this pass has assigned.
    pub(super) placed: Vec<TaskRecord>,
}

impl<'a> Records<'a> {
    pub(crate) fn of(state: &'a State, catalog: &'a Catalog) -> Self {
        let mut records = Self {
            catalog,
            state,
            volumes: BTreeMap::new(),
            places: BTreeMap::new(),
            anonymous: BTreeMap::new(),
            forgotten: catalog.forgotten.clone(),
            replicated: catalog.replicated.clone(),
            placed: Vec::new(),
        };
        catalog.volumes.values().for_each(|volume| records.put(volume.clone()));
        records
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values()
    }

    pub(super) fn get(&self, id: &str) -> Option<&Volume> {
        self.volumes.get(id)
    }

    /// The volumes of one name, on all machines.
    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = &Volume> + use<'_> {
        self.places.get(name).into_iter().flat_map(BTreeMap::values).map(|id| &self.volumes[id])
    }

    pub(super) fn at(&self, machine: &str, name: &str) -> Option<&Volume> {
        self.volumes.get(self.places.get(name)?.get(machine)?)
    }

    pub(super) fn anonymous_of(&self, service_id: &str) -> impl Iterator<Item = &Volume> + use<'_> {
        self.anonymous.get(service_id).into_iter().flatten().map(|id| &self.volumes[id])
    }

    /// Adds a record, or replaces the record with the same id.
    pub(super) fn put(&mut self, volume: Volume) {
        self.remove(&volume.id);
        self.places.entry(volume.name.clone()).or_default().insert(volume.machine.clone(), volume.id.clone());
        if let Some(replica) = &volume.replica {
            self.anonymous.entry(replica.service_id.clone()).or_default().insert(volume.id.clone());
        }
        self.volumes.insert(volume.id.clone(), volume);
    }

    /// Deletes a record. If the volume's directory turns up, it is adopted again.
    pub(super) fn remove(&mut self, id: &str) {
        let Some(volume) = self.volumes.remove(id) else { return };
        if let Some(places) = self.places.get_mut(&volume.name) {
            places.retain(|_, other| other != id);
        }
        if let Some(ids) = volume.replica.and_then(|replica| self.anonymous.get_mut(&replica.service_id)) {
            ids.remove(id);
        }
    }

    /// Deletes a record for good.
    pub(super) fn forget(&mut self, id: &str) {
        if let Some(volume) = self.volumes.get(id) {
            self.forgotten.insert(id.to_owned(), Forgotten::of(volume));
        }
        self.remove(id);
    }

    /// The inventories of the swarm's nodes, by machine.
    pub(super) fn inventories(&self) -> impl Iterator<Item = (&'a String, &'a Inventory)> + use<'a> {
        let nodes = &self.state.nodes;
        self.catalog.inventories.iter().filter(|(machine, _)| nodes.contains_key(*machine))
    }

    /// The inventory of a node. Nodes of releases up to 0.5.0 have none.
    pub(super) fn inventory(&self, machine: &str) -> Option<&'a Inventory> {
        if !self.state.nodes.contains_key(machine) {
            return None;
        }
        self.catalog.inventories.get(machine)
    }

    /// The directory of this name on a node, unless it belongs to a volume that was forgotten or is elsewhere now.
    pub(super) fn holding(&self, machine: &str, name: &str) -> Option<&'a Holding> {
        let holding = self.inventory(machine)?.volumes.get(name)?;
        let is_void = holding.mark.as_ref().is_some_and(|mark| {
            self.forgotten.contains_key(&mark.id)
                || self.get(&mark.id).is_some_and(|volume| volume.machine != machine)
        });
        (!is_void && !super::replicated::is_device(holding) && policy::holds_data(&holding.options))
            .then_some(holding)
    }

    /// Whether a machine is believed when it says that a directory is a certain volume. A worker that could say so would
    /// get that volume's services and backups.
    pub(super) fn is_trusted(&self, machine: &str) -> bool {
        self.state.nodes.get(machine).is_some_and(|node| node.spec.role == NodeRole::Manager)
    }

    /// The nodes that report the directory of a volume that is not where its record says, or a later generation of it.
    pub(super) fn findings(&self, volume: &Volume) -> Vec<(&'a String, &'a Holding)> {
        if !matches!(self.condition(volume), Condition::MachineRemoved | Condition::Missing) {
            return Vec::new();
        }
        let found = self.inventories().filter_map(|(machine, inventory)| {
            let holding = inventory.volumes.get(&volume.name)?;
            let mark = holding.mark.as_ref()?;
            let is_free = self.at(machine, &volume.name).is_none_or(|other| other.id == volume.id);
            (mark.id == volume.id && mark.generation >= volume.generation && is_free)
                .then_some((machine, holding))
        });
        found.collect()
    }

    pub(super) fn condition(&self, volume: &Volume) -> Condition {
        if !self.state.nodes.contains_key(&volume.machine) {
            Condition::MachineRemoved
        } else if self.is_missing(volume) {
            Condition::Missing
        } else if self.state.can_start_tasks(&volume.machine) {
            Condition::Available
        } else {
            Condition::Unreachable
        }
    }

    fn is_missing(&self, volume: &Volume) -> bool {
        // The data of a volume that is being converted back, or restored, is still in its copies.
        if volume.transfer.is_some() && self.replicated_with_id(&volume.id).is_some() {
            return false;
        }
        let Some(inventory) = self.inventory(&volume.machine) else { return false };
        match (inventory.volumes.get(&volume.name).map(|holding| &holding.mark), volume.origin) {
            (_, Origin::New) | (Some(None), Origin::Adopted) => false,
            (Some(Some(mark)), Origin::Adopted) if self.get(&mark.id).is_none() => false,
            (Some(Some(mark)), _) => *mark != volume.mark(),
            _ => true,
        }
    }

    /// Returns the writes, as steps that must each be atomic. The volumes of one transfer share a step.
    pub(crate) fn changes(&self) -> Vec<Vec<DataChange>> {
        let stored = self.catalog;
        let ids = [&stored.volumes, &self.volumes].into_iter().flat_map(BTreeMap::keys);
        let ids: BTreeSet<_> = ids.chain(stored.forgotten.keys()).chain(self.forgotten.keys()).collect();
        // Deletions come first, so that no two records ever name the same directory.
        let mut steps = BTreeMap::<(bool, &str), Vec<_>>::new();
        for id in ids {
            let before = stored.volumes.get(id);
            let after = self.volumes.get(id);
            let transfer = after.into_iter().chain(before).find_map(|volume| volume.transfer.as_ref());
            let step = (after.is_some(), transfer.map_or(id.as_str(), |transfer| &transfer.id));
            if before != after {
                let change = DataChange::Volume(id.clone(), after.cloned().map(Box::new));
                steps.entry(step).or_default().push(change);
            }
            let forgotten = self.forgotten.get(id);
            if stored.forgotten.get(id) != forgotten {
                steps.entry(step).or_default().push(DataChange::Forgotten(id.clone(), forgotten.cloned()));
            }
        }
        for id in BTreeSet::from_iter(stored.replicated.keys().chain(self.replicated.keys())) {
            let after = self.replicated.get(id);
            if stored.replicated.get(id) != after {
                let change = DataChange::Replicated(id.clone(), after.cloned().map(Box::new));
                steps.entry((after.is_some(), id)).or_default().push(change);
            }
        }
        steps.into_values().collect()
    }
}
