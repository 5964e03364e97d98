//! Decides on which machine a task must run because of its volumes, and records the volumes of a task that was placed.
//!
//! A replica's home comes first, so that existing services stay where they run, even if two machines have a volume of
//! the same name. Without a home, a task goes to the one machine that has its volumes. If that is not one machine, the
//! task waits: two volumes of one name are never merged, and neither is chosen by chance.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::Timestamp;
use swarm_api::volumes::{BESIDE_LABEL, Condition, Origin, Volume};

use super::policy::{self, Policy, Sharing};
use super::upkeep::{Adoption, hostname, is_global, is_transferring};
use super::{Records, directories, mounts, replicated, transfers, uses};
use crate::homes::{self, Homes, Location};
use crate::placement::Constraint;
use crate::platforms::{self, Mismatches};
use crate::{ServiceRecord, State, TaskRecord};

/// Where a task may run, as far as its data is concerned.
pub(crate) enum Site {
    /// The task may run on any machine that is not closed.
    Anywhere(Choice),
    On(Pin),
    /// The task must wait until an operator acts, for this reason.
    Nowhere(String),
}

/// What speaks for and against the machines of a task that has a choice.
#[derive(Default)]
pub(crate) struct Choice {
    /// The machines that have one of the task's volumes, or a volume that a later service will mount with them.
    pub(crate) preferred: BTreeSet<String>,
    /// The constraints of the other services that will have to follow the task's new volumes.
    pub(crate) constraints: Vec<Constraint>,
    /// The machines whose volume of that name cannot be mounted now.
    pub(crate) closed: BTreeSet<String>,
}

/// The machine that has a task's data.
pub(crate) struct Pin {
    pub(crate) machine: String,
    hostname: String,
    names: BTreeSet<String>,
    /// Why the data cannot be mounted now, as a predicate of the machine.
    pub(crate) hindrance: Option<String>,
}

impl Pin {
    pub(super) fn new(machine: &str, hostname: &str, name: &str) -> Self {
        Self {
            machine: machine.into(),
            hostname: hostname.into(),
            names: [name.into()].into(),
            hindrance: None,
        }
    }

    /// Returns the error of a task that waits because the machine `condition`, for example "is down".
    pub(crate) fn reason(&self, condition: &str) -> String {
        let names = Vec::from_iter(self.names.iter().map(String::as_str));
        format!("waits for {}, which has its {} and {condition}", self.hostname, homes::volume_list(&names))
    }

    /// Whether a task of a removed service may still write to the data.
    pub(crate) fn is_still_in_use(&self, state: &State) -> bool {
        let on_node = state.tasks.values().filter(|task| task.machine.as_ref() == Some(&self.machine));
        on_node
            .filter(|task| !state.services.contains_key(&task.service_id) && state.occupies_machine(task))
            .any(|task| {
                self.names.iter().any(|name| replicated::mounted(task, name))
                    || mounts::named(state, task).iter().any(|name| self.names.contains(name))
            })
    }
}

/// Looks up the sites of tasks.
pub(crate) struct Locator<'l, 'a> {
    pub(crate) state: &'a State,
    pub(crate) homes: &'l Homes,
    pub(crate) records: &'l Records<'a>,
    pub(crate) mismatches: &'l Mismatches<'a>,
}

impl Locator<'_, '_> {
    /// Returns the site of a task. `home` is the location to which the task's replica must return, if there is one.
    /// Returns `None` for a task without data.
    pub(crate) fn site(&self, task: &TaskRecord, home: Option<&Location>) -> Option<Site> {
        let service = self.state.services.get(&task.service_id)?;
        if let Some(site) = replicated::site(self.state, self.records, task) {
            return Some(site);
        }
        let named = match &task.slot {
            // The machine of a global task is known before it is assigned, and so are the names that depend on it.
            crate::Slot::Machine(machine) if task.machine.is_none() => {
                mounts::named(self.state, &TaskRecord { machine: Some(machine.clone()), ..task.clone() })
            }
            _ => mounts::named(self.state, task),
        };
        let anonymous: Vec<_> = mounts::anonymous(self.state, self.records, task).collect();
        let has_directories = directories::created(&task.spec).next().is_some();
        let has_volumes = !anonymous.is_empty() || mounts::sources(&task.spec).next().is_some();
        if home.is_none() && !has_volumes && !has_directories {
            return None;
        }
        // The names that tie the task to each machine.
        let mut ties = BTreeMap::<String, BTreeSet<String>>::new();
        let home = home.filter(|home| !self.is_outdated(service, home));
        if let Some(home) = home {
            ties.entry(home.machine.clone()).or_default().extend(home.names().cloned());
        }
        let waits = Policy::of(&service.spec).waits();
        for volume in anonymous.iter().filter(|volume| waits || is_transferring(volume)) {
            ties.entry(volume.machine.clone()).or_default().insert(volume.name.clone());
        }
        for name in named.iter().filter(|name| uses::follows(self.state, service, name)) {
            if home.is_none_or(|it| !it.names().any(|own| own == name)) {
                match self.holder(service, task, name, home) {
                    Ok(Some(machine)) => drop(ties.entry(machine).or_default().insert(name.clone())),
                    Ok(None) => {}
                    Err(reason) => return Some(Site::Nowhere(reason)),
                }
            }
        }
        if home.is_none() && has_directories {
            let mut holders = directories::holders(self.state, self.homes, self.records, task);
            holders.retain(|(machine, _)| self.suits(task, machine));
            let holder = holders.iter().find(|(machine, _)| ties.contains_key(machine)).or(holders.first());
            if let Some((machine, directory)) = holder {
                ties.entry(machine.clone()).or_default().insert(directory.clone());
            }
        }
        if let crate::Slot::Machine(machine) = &task.slot {
            ties.insert(machine.clone(), named.iter().cloned().collect());
        }
        if ties.len() > 1 {
            return Some(Site::Nowhere(self.describe_split(&ties)));
        }
        let Some((machine, names)) = ties.pop_first() else {
            return Some(Site::Anywhere(self.choice(service, &named, &anonymous)));
        };
        let mounted = named.iter().chain(anonymous.iter().map(|volume| &volume.name));
        let by_machine = home.iter().flat_map(|home| home.names_of(&task.spec));
        let hindrance = mounted.chain(by_machine).find_map(|name| self.hindrance(&machine, name));
        let hostname = self.hostname(&machine, &names).or(home.map(|home| home.hostname.clone()));
        Some(Site::On(Pin {
            hostname: hostname.unwrap_or_else(|| machine.clone()),
            machine,
            names,
            hindrance,
        }))
    }

    /// Whether a home is left over from volumes that a user has deleted, and that exist elsewhere now.
    fn is_outdated(&self, service: &ServiceRecord, home: &Location) -> bool {
        let machine = &home.machine;
        let is_known = self.records.inventory(machine).is_some() || !self.state.nodes.contains_key(machine);
        let is_here = |name: &String| {
            self.records.at(machine, name).is_some() || self.records.holding(machine, name).is_some()
        };
        Sharing::of(&service.spec) == Sharing::Cluster
            && is_known
            && !home.names().any(is_here)
            && home.names().any(|name| self.records.named(name).any(|volume| !volume.per_machine))
    }

    /// Returns the machine whose volume of this name the task must use, or `None` if the task gets a new one.
    fn holder(
        &self,
        service: &ServiceRecord,
        task: &TaskRecord,
        name: &str,
        home: Option<&Location>,
    ) -> Result<Option<String>, String> {
        let places = self.places(task, name);
        let suitable: Vec<_> = places.iter().filter(|machine| self.suits(task, machine)).collect();
        if let Some(home) = home.filter(|home| places.contains(&home.machine)) {
            return Ok(Some(home.machine.clone()));
        }
        if suitable.is_empty() {
            let is_separate = policy::is_pinned(&service.spec)
                && places.iter().all(|machine| self.has_only_pinned_users(service, machine, name));
            return Ok(if is_separate { None } else { places.into_iter().next() });
        }
        if let [only] = suitable[..] {
            return Ok(Some(only.clone()));
        }
        let stays = homes::stays(self.homes).filter(|stay| stay.name == name && stay.is_present);
        let mut used_by = BTreeMap::<_, BTreeSet<_>>::new();
        for stay in stays.filter(|stay| self.state.services.contains_key(stay.service_id)) {
            used_by.entry(stay.service_id == service.id).or_default().insert(stay.machine);
        }
        // The service's own replicas count before those of other services.
        match used_by.pop_last() {
            Some((true, machines)) if machines.len() > 1 => Ok(None),
            Some((_, machines))
                if machines.len() == 1 && suitable.iter().any(|it| machines.contains(it.as_str())) =>
            {
                Ok(machines.first().map(|machine| (*machine).to_owned()))
            }
            _ => {
                let names = BTreeSet::from([name.to_owned()]);
                let hosts: Vec<_> = suitable.iter().filter_map(|it| self.hostname(it, &names)).collect();
                Err(format!(
                    "waits for a choice: {} each have a volume {name}; choose one with --constraint-add \
                     node.hostname==NODE, or remove the others",
                    hosts.join(" and ")
                ))
            }
        }
    }

    /// The machines that have a volume of this name. Recorded volumes count before those that only an engine knows.
    fn places(&self, task: &TaskRecord, name: &str) -> BTreeSet<String> {
        let shared = self.records.named(name).filter(|volume| !volume.per_machine);
        let binding = shared.filter(|volume| self.suits(task, &volume.machine) || !self.is_unused(volume));
        let recorded: BTreeSet<_> = binding.map(|volume| volume.machine.clone()).collect();
        if !recorded.is_empty() {
            return recorded;
        }
        let machines = self.records.inventories().map(|(machine, _)| machine);
        let is_unrecorded = |machine: &&String| {
            self.records.at(machine, name).is_none() && self.records.holding(machine, name).is_some()
        };
        machines.filter(is_unrecorded).cloned().collect()
    }

    /// Whether a volume was planned for a task that never started, for example because its image is missing.
    fn is_unused(&self, volume: &Volume) -> bool {
        let state = self.state;
        volume.origin == Origin::New
            && self.records.catalog.volumes.contains_key(&volume.id)
            && state.can_start_tasks(&volume.machine)
            && self.records.inventory(&volume.machine).is_some()
            && self.records.holding(&volume.machine, &volume.name).is_none()
            && !homes::stays(self.homes)
                .any(|stay| stay.machine == volume.machine && stay.name == volume.name)
            && !state.tasks.values().any(|task| mounts::may_write(state, self.records, task, volume))
    }

    /// Whether the task's spec allows a machine. A removed machine suits, so that the task waits for its data.
    fn suits(&self, task: &TaskRecord, machine: &str) -> bool {
        let unsupported = self.mismatches.machines.get(task.service_id.as_str());
        if !self.state.nodes.contains_key(machine) {
            return !task.spec.placement.iter().flat_map(|it| &it.constraints).any(|it| policy::is_pin(it));
        }
        self.state.satisfies(machine, &Constraint::all_of(&task.spec))
            && platforms::allows(self.state, &task.spec, machine)
            && unsupported.is_none_or(|machines| !machines.contains(machine))
    }

    /// Whether a volume is in use, and only by other services that are each tied to one machine. Such services, like the
    /// members of a replicated database, often use one name for separate volumes.
    fn has_only_pinned_users(&self, service: &ServiceRecord, machine: &str, name: &str) -> bool {
        let Some(volume) = self.records.at(machine, name) else { return true };
        let others = self.state.services.values().filter(|other| other.id != service.id && !is_global(other));
        let mut users = others.filter(|other| volume.users.contains(&other.spec.name)).peekable();
        users.peek().is_some() && users.all(|other| policy::is_pinned(&other.spec))
    }

    fn choice(&self, service: &ServiceRecord, named: &[String], anonymous: &[&Volume]) -> Choice {
        let mut choice = Choice::default();
        let sharing = Sharing::of(&service.spec);
        for name in named.iter().chain(anonymous.iter().map(|volume| &volume.name)) {
            for machine in self.state.nodes.keys() {
                let exists =
                    self.records.at(machine, name).is_some() || self.records.holding(machine, name).is_some();
                if self.hindrance(machine, name).is_some() {
                    choice.closed.insert(machine.clone());
                } else if exists && sharing != Sharing::Cache {
                    choice.preferred.insert(machine.clone());
                }
            }
        }
        if sharing == Sharing::Cluster {
            let beside = service.spec.labels.get(BESIDE_LABEL).into_iter().flat_map(|list| list.split(','));
            choice
                .preferred
                .extend(beside.flat_map(|name| self.records.named(name)).map(|it| it.machine.clone()));
            let followers = self.state.services.values().filter(|other| {
                Sharing::of(&other.spec) == Sharing::Cluster
                    && mounts::sources(&other.spec.task_template).any(|source| named.contains(source))
            });
            choice.constraints =
                followers.flat_map(|it| Constraint::all_of(&it.spec.task_template)).collect();
        }
        choice
    }

    fn hindrance(&self, machine: &str, name: &str) -> Option<String> {
        if self.records.named(name).any(|volume| transfers::is_bound_for(volume, machine)) {
            return Some(format!("is receiving {name}"));
        }
        let Some(volume) = self.records.at(machine, name) else {
            let id = &self.predecessor(machine, name)?.id;
            return Some(format!(
                "has replaced a lost machine; run `rmachine volume restore {id}`, or `rmachine volume rm {id}` to \
                 start empty"
            ));
        };
        if let Some(activity) = transfers::activity(volume) {
            return Some(activity.to_owned());
        }
        let loss = match self.records.condition(volume) {
            Condition::MachineRemoved => "was removed".to_owned(),
            Condition::Missing => format!("has lost the directory of {name}"),
            _ => return None,
        };
        Some(format!(
            "{loss}; run `rmachine volume restore {name}`, or `rmachine volume rm {name}` to start empty"
        ))
    }

    /// Returns the backed-up volume that a global service had on an earlier machine with the same host name. That
    /// machine may still seem to be up, because a restored store has its presence until the lease ends.
    fn predecessor(&self, machine: &str, name: &str) -> Option<&Volume> {
        self.records.named(name).find(|volume| {
            volume.per_machine
                && volume.last_backup.is_some()
                && volume.machine != machine
                && volume.hostname == hostname(self.state, machine)
        })
    }

    fn hostname(&self, machine: &str, names: &BTreeSet<String>) -> Option<String> {
        if self.state.presence(machine).is_some() {
            return Some(hostname(self.state, machine));
        }
        names.iter().find_map(|name| Some(self.records.at(machine, name)?.hostname.clone()))
    }

    fn describe_split(&self, ties: &BTreeMap<String, BTreeSet<String>>) -> String {
        let describe = |(machine, names): (&String, &BTreeSet<String>)| {
            let host = self.hostname(machine, names).unwrap_or_else(|| machine.clone());
            format!("{} on {host}", Vec::from_iter(names.iter().map(String::as_str)).join(", "))
        };
        format!(
            "waits for its volumes to be on one machine ({}); run `rmachine volume move`",
            Vec::from_iter(ties.iter().map(describe)).join("; ")
        )
    }
}

/// Records the volumes of a task that has just got its machine.
pub(crate) fn claim<'a>(
    state: &'a State,
    records: &mut Records<'a>,
    task: &TaskRecord,
    new_id: &mut dyn FnMut() -> String,
    date: Timestamp,
) {
    let Some(machine) = &task.machine else { return };
    let Some(service) = state.services.get(&task.service_id) else { return };
    let is_cache = Sharing::of(&service.spec) == Sharing::Cache;
    let plain: Vec<_> = mounts::sources(&task.spec).collect();
    let has_name_of_machine = plain.iter().any(|source| mounts::depends_on_machine(source));
    if directories::created(&task.spec).next().is_some() {
        records.placed.push(task.clone());
    }
    let mut adoption = Adoption { state, records, new_id, date };
    for name in mounts::named(state, task) {
        if is_cache && !uses::follows(state, service, &name) {
            continue;
        }
        let holding = adoption.records.inventory(machine).and_then(|it| it.volumes.get(&name));
        let existing = adoption.records.at(machine, &name);
        if existing.is_none() && holding.is_some_and(|holding| !policy::holds_data(&holding.options)) {
            continue;
        }
        let is_per_machine = is_global(service) || has_name_of_machine && !plain.contains(&&name);
        let per_machine = is_per_machine && existing.is_none_or(|volume| volume.per_machine);
        let mut volume = adoption.record(machine, &name, Origin::New);
        volume.per_machine = per_machine;
        volume.users.insert(service.spec.name.clone());
        if uses::may_share(adoption.records, service, &name) {
            volume.sharers.insert(service.spec.name.clone());
        }
        adoption.records.put(volume);
    }
}
