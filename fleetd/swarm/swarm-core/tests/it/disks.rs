//! The simulated machines' volumes. Each running container writes one numbered row to each of its volumes per tick, also
//! while its machine is out of contact.
//!
//! The image `declares` has the instruction `VOLUME /var/lib/db`.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::agent::Assignment;
use swarm_api::volumes::{
    Clearance, Holding, Inventory, Mark, Origin, Phase, Replica, TransferReport, Volume,
};
use swarm_api::{MountType, TaskState};
use swarm_core::volumes::Catalog;

const DECLARED: &str = "/var/lib/db";
static NO_ROWS: Rows = Rows::new();

pub(crate) type Rows = BTreeSet<u64>;
/// A machine's id, and the name of a volume or the id of a task.
type Key = (String, String);

#[derive(Default)]
pub(crate) struct Disks {
    pub(crate) directories: BTreeMap<Key, Directory>,
    /// The rows that containers have written, by the name of the volume.
    pub(crate) acknowledged: BTreeMap<String, Rows>,
    /// The backups, by snapshot.
    pub(crate) bucket: BTreeMap<String, Rows>,
    /// The machines of a release that knows no records.
    pub(crate) older: BTreeSet<String>,
    /// The machines whose disk has no room for a transfer.
    pub(crate) full: BTreeSet<String>,
    /// The phase of a transfer in which the receiving machine does nothing.
    pub(crate) stops_at: Option<Phase>,
    /// The names of the volumes on which a plain container runs.
    pub(crate) visited: BTreeSet<String>,
    /// The names of the volumes that a pod has mounted.
    pub(crate) with_pod: BTreeSet<String>,
    /// Whether a transfer may have a replicated volume as its source.
    pub(crate) has_copies: bool,
    removed: BTreeMap<String, Vec<Mark>>,
    /// What the transfers have copied, by the ids of the transfer and the volume.
    staged: BTreeMap<Key, Rows>,
    /// The names of each container's volumes.
    mounted: BTreeMap<Key, Vec<String>>,
    rows: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Directory {
    pub(crate) holding: Holding,
    pub(crate) rows: Rows,
}

fn key(first: &str, second: &str) -> Key {
    (first.to_owned(), second.to_owned())
}

impl Disks {
    pub(crate) fn rows(&self, machine: &str, name: &str) -> &Rows {
        &self.directories[&key(machine, name)].rows
    }

    /// `docker volume create`.
    pub(crate) fn create(&mut self, machine: &str, name: &str) {
        self.directories.entry(key(machine, name)).or_default();
    }

    /// `docker volume rm`.
    pub(crate) fn remove(&mut self, machine: &str, name: &str) {
        let directory = self.directories.remove(&key(machine, name)).unwrap();
        self.removed.entry(machine.to_owned()).or_default().extend(directory.holding.mark);
    }

    /// Creates the volumes of a new container. Returns false if a recorded volume is not there.
    pub(crate) fn mount(&mut self, catalog: &Catalog, machine: &str, assignment: &Assignment) -> bool {
        let container = &assignment.container;
        // The data of a replicated volume is on a device, which `replication-core` simulates.
        let is_local = |mount: &&swarm_api::Mount| {
            let driver = mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
            let device = driver.and_then(|driver| driver.options.get("device"));
            mount.kind == MountType::Volume
                && device.is_none_or(|it| !it.starts_with(replication_core::DEVICES))
        };
        let mounts = container.mounts.iter().filter(is_local);
        let mut mounts: Vec<_> = mounts.map(|mount| (mount.source.as_str(), mount.target.as_str())).collect();
        if container.image.starts_with("declares") && mounts.iter().all(|(_, target)| *target != DECLARED) {
            mounts.push(("", DECLARED));
        }
        let mut names = Vec::new();
        for (source, target) in mounts {
            let name =
                if source.is_empty() { format!("anonymous{}", assignment.task_id) } else { source.into() };
            let record = catalog.volumes.values().find(|it| it.machine == machine && it.name == name);
            let directory = self.directories.get(&key(machine, &name));
            if let Some(record) = record
                && !self.older.contains(machine)
            {
                let is_there = directory.is_some_and(|it| it.holding.mark == Some(record.mark()));
                if !is_there && record.origin != Origin::New {
                    return false;
                }
                if !is_there && directory.is_some_and(|it| it.holding.mark.is_some()) {
                    self.directories.remove(&key(machine, &name));
                }
            }
            let holding = &mut self.directories.entry(key(machine, &name)).or_default().holding;
            if source.is_empty() {
                let mut replica = Replica::default();
                replica.service_id.clone_from(&assignment.service_id);
                assignment.name.split('.').nth(1).unwrap().clone_into(&mut replica.slot);
                target.clone_into(&mut replica.target);
                holding.replica = Some(replica);
                holding.task_id.clone_from(&assignment.task_id);
            }
            names.push(name);
        }
        self.mounted.insert(key(machine, &assignment.task_id), names);
        true
    }

    /// Lets the running containers write, and checks that no volume is written on two machines.
    pub(crate) fn write(&mut self, containers: &BTreeMap<Key, TaskState>) {
        let mut writers = BTreeMap::new();
        for (container, _) in containers.iter().filter(|(_, state)| **state == TaskState::Running) {
            for name in self.mounted.get(container).into_iter().flatten() {
                let directory = self.directories.get_mut(&key(&container.0, name));
                let directory = directory.unwrap_or_else(|| panic!("{name} was taken from {container:?}"));
                self.rows += 1;
                directory.rows.insert(self.rows);
                self.acknowledged.entry(name.clone()).or_default().insert(self.rows);
                if let Some(mark) = &directory.holding.mark {
                    let first = *writers.entry(mark.id.clone()).or_insert(&container.0);
                    assert_eq!(*first, container.0, "{name} has a second writer");
                }
            }
        }
    }

    /// Does what a machine does about the records, and stores its reports. `reachable` are the machines in contact.
    /// Returns whether a report has changed.
    pub(crate) fn follow(&mut self, catalog: &mut Catalog, machine: &str, reachable: &[&String]) -> bool {
        if self.older.contains(machine) {
            return false;
        }
        let mut has_changed = false;
        for volume in catalog.volumes.values() {
            if volume.transfer.as_ref().is_some_and(|transfer| Some(transfer.phase) == self.stops_at) {
                continue;
            }
            self.obey(machine, volume);
            if let Some(report) = self.receive(machine, volume, reachable) {
                has_changed |=
                    catalog.transfers.insert(key(machine, &volume.id), report.clone()) != Some(report);
            }
        }
        let mut inventory = Inventory::default();
        let own = self.directories.iter().filter(|(place, _)| place.0 == machine);
        inventory.volumes =
            own.map(|((_, name), directory)| (name.clone(), directory.holding.clone())).collect();
        inventory.removed = self.removed.get(machine).cloned().unwrap_or_default();
        for volume in catalog.volumes.values().filter(|volume| volume.machine == machine) {
            let Some(mut clearance) = volume.transfer.as_ref().map(Clearance::new) else { continue };
            clearance.pods.extend(self.with_pod.get(&volume.name).cloned());
            if self.visited.contains(&volume.name) {
                clearance.obstacle = "a container uses it".to_owned();
            }
            inventory.clearances.insert(volume.id.clone(), clearance);
        }
        has_changed | (catalog.inventories.insert(machine.to_owned(), inventory.clone()) != Some(inventory))
    }

    fn obey(&mut self, machine: &str, volume: &Volume) {
        let place = key(machine, &volume.name);
        let mark = self.directories.get(&place).map(|directory| directory.holding.mark.clone());
        let installing = volume.transfer.as_ref().filter(|transfer| transfer.phase == Phase::Installing);
        if volume.machine != machine {
            let is_superseded =
                mark.flatten().is_some_and(|it| it.id == volume.id && it.generation < volume.generation);
            if is_superseded && installing.is_none() {
                self.directories.remove(&place);
            }
        } else if let Some(transfer) = installing {
            if let Some(rows) = self.staged.remove(&key(&transfer.id, &volume.id)) {
                let mut directory = Directory { rows, ..Directory::default() };
                directory.holding.mark = Some(volume.mark());
                directory.holding.secret = format!("{machine}{}", transfer.id);
                self.directories.insert(place, directory);
            }
        } else if mark == Some(None) && volume.origin != Origin::Marked
            || mark.is_some() && volume.origin == Origin::Adopted
        {
            let holding = &mut self.directories.entry(place).or_default().holding;
            holding.mark = Some(volume.mark());
            holding.secret = format!("{machine}{}", volume.id);
        }
    }

    fn receive(&mut self, machine: &str, volume: &Volume, reachable: &[&String]) -> Option<TransferReport> {
        let transfer = volume.transfer.as_ref().filter(|transfer| transfer.to == machine)?;
        if !matches!(transfer.phase, Phase::Copying | Phase::Finishing) {
            return None;
        }
        let mut report = TransferReport::default();
        report.transfer.clone_from(&transfer.id);
        report.step = transfer.step;
        let rows = match &transfer.backup {
            _ if self.full.contains(machine) => Err(("the disk is full", true)),
            Some(source) => self.bucket.get(&source.backup.snapshot).ok_or(("the backup is damaged", true)),
            None if reachable.contains(&&volume.machine) => {
                // The rows of a replicated volume are not simulated here.
                let is_replicated =
                    !self.directories.contains_key(&key(&volume.machine, &volume.name)) && self.has_copies;
                Ok(if is_replicated { &NO_ROWS } else { self.rows(&volume.machine, &volume.name) })
            }
            None => Err(("the source does not answer", false)),
        };
        match rows.cloned() {
            Ok(rows) => {
                self.staged.insert(key(&transfer.id, &volume.id), rows);
                report.is_done = true;
            }
            Err((error, is_hopeless)) => {
                error.clone_into(&mut report.error);
                report.is_hopeless = is_hopeless;
            }
        }
        Some(report)
    }
}
