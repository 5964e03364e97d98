//! Checks an operator's request to move, restore or forget a volume, and returns the writes that begin it.

use std::collections::BTreeSet;

use swarm_api::volumes::{
    BackupSource, Condition, MoveRequest, Origin, Phase, RestoreRequest, Transfer, Volume,
};
use swarm_api::{ApiError, NodeRole, Timestamp};

use super::policy::{Policy, Sharing};
use super::upkeep::{accept_directory, hostname, is_global, is_id, is_transferring};
use super::{Catalog, DataChange, Records, claims, mounts, uses};
use crate::admit::{Result, find};
use crate::homes::{self, Homes};
use crate::placement::{Candidate, Constraint, Request, Reservations, candidates};
use crate::{ServiceRecord, State, TaskRecord};

/// How many volumes can move together. Their records must fit into one transaction.
const MAX_TOGETHER: usize = 100;
/// The length of the longest name of a volume, which is that of a file name.
const MAX_NAME: usize = 255;

/// The writes of an accepted request, which must be atomic.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Accepted {
    pub changes: Vec<DataChange>,
    /// The records of the volumes that are being transferred.
    pub volumes: Vec<Volume>,
}

/// A manager's view of the swarm, against which one request is checked.
pub struct Requests<'a> {
    state: &'a State,
    homes: &'a Homes,
    records: Records<'a>,
    new_id: &'a mut dyn FnMut() -> String,
    now: Timestamp,
}

impl<'a> Requests<'a> {
    /// Prepares to check one request.
    pub fn new(
        state: &'a State,
        homes: &'a Homes,
        catalog: &'a Catalog,
        new_id: &'a mut dyn FnMut() -> String,
        now: Timestamp,
    ) -> Self {
        Self { state, homes, records: Records::of(state, catalog), new_id, now }
    }

    /// Begins to move a volume, together with the volumes that its users also mount. If the volume is on its way to
    /// that machine already, returns that transfer. If it is there already, returns no volume. That includes a lost
    /// volume that the machine claims to have, which the operator thereby confirms.
    pub fn move_volume(mut self, id: &str, request: &MoveRequest) -> Result<Accepted> {
        if let Some(record) = self.records.replicated_with_id(id).cloned() {
            self.records.move_copies(self.state, &record, self.machine(&request.to)?)?;
            return Ok(self.accept(""));
        }
        let volume = self.find(id)?;
        let to = self.machine(&request.to)?;
        if let Some(transfer) = running(&volume) {
            let is_same = transfer.backup.is_none() && to.is_none_or(|to| to == transfer.to);
            return if is_same { Ok(self.accept(&transfer.id)) } else { Err(busy(&volume)) };
        }
        if to.as_ref() == Some(&volume.machine) {
            return Ok(Accepted::default());
        }
        let group = self.companions(&volume);
        if let Some(to) = &to
            && self.records.findings(&volume).iter().any(|(machine, _)| *machine == to)
        {
            return Ok(self.confirm_findings(group, to));
        }
        refuse_if(
            group.len() > MAX_TOGETHER,
            format!("{} volumes would have to move together, and the limit is {MAX_TOGETHER}", group.len()),
        )?;
        group.iter().try_for_each(|volume| self.check_movable(volume))?;
        let to = self.receiver(&group, to, &volume.machine)?;
        Ok(self.begin(group, to, None))
    }

    /// Begins to restore a backup of the volume `id`, in its place or as a new volume.
    pub fn restore_volume(mut self, id: &str, request: &RestoreRequest) -> Result<Accepted> {
        let mut volume = self.subject_of_restore(id, request)?;
        let mut source = BackupSource::default();
        source.volume_id = if request.source_id.is_empty() { id } else { &request.source_id }.to_owned();
        source.backup = request.backup.clone();
        refuse_if(
            !is_id(&source.volume_id) || !is_id(&source.backup.snapshot),
            "the request names no backup",
        )?;
        if !request.new_name.is_empty() {
            let claim = self.records.all().find(|other| other.claim == request.new_name).cloned();
            volume = claim.map_or_else(|| self.copy_of(&volume, &request.new_name), Ok)?;
        } else if let Some(lost) = self.lost_predecessor(&volume) {
            self.records.forget(&lost.id);
            volume.machine = lost.machine;
            volume.users = lost.users;
        }
        refuse_if(
            volume.persistent_volume().is_some() && claims::entry(&self.records, &volume).is_none(),
            format!(
                "Kubernetes no longer has {}: create a claim and a pod that uses it, and restore with `--as \
                 NAMESPACE/CLAIM`",
                volume.title()
            ),
        )?;
        let to = self.machine(&request.to)?;
        if let Some(transfer) = running(&volume) {
            let is_same = transfer.backup.as_ref() == Some(&source) && to.is_none_or(|to| to == transfer.to);
            return if is_same { Ok(self.accept(&transfer.id)) } else { Err(busy(&volume)) };
        }
        refuse_if(!volume.options.is_empty(), keeps_data_elsewhere(&volume))?;
        let to = self.receiver_of_restore(&volume, to)?;
        if volume.generation == 0 {
            volume.hostname = hostname(self.state, &to);
            volume.machine.clone_from(&to);
        }
        Ok(self.begin(vec![volume], to, Some(&source)))
    }

    /// Gives up a volume's transfer, or clears one that has failed.
    pub fn cancel_transfer(mut self, id: &str) -> Result<Accepted> {
        if let (Some(record), None) = (self.records.replicated_with_id(id).cloned(), self.records.get(id)) {
            self.records.cancel_move(self.state, &record);
            return Ok(self.accept(""));
        }
        let volume = self.find(id)?;
        let Some(transfer) = &volume.transfer else { return Ok(Accepted::default()) };
        refuse_if(
            transfer.phase == Phase::Installing,
            format!(
                "it is too late to cancel: the data of {} is complete on {}, which takes it over as soon as it can",
                volume.name, volume.hostname
            ),
        )?;
        for mut volume in self.transferred(&transfer.id) {
            volume.transfer = None;
            // A restore under a new name has not created its volume yet.
            if volume.generation == 0 { self.records.remove(&volume.id) } else { self.records.put(volume) }
        }
        Ok(self.accept(""))
    }

    /// Deletes a volume's record, so that the services that name it get a new, empty volume.
    pub fn forget_volume(mut self, id: &str) -> Result<Accepted> {
        if let Some(record) = self.records.replicated_with_id(id).cloned() {
            self.records.remove_copies(self.state, &record)?;
            return Ok(self.accept(""));
        }
        let volume = self.find(id)?;
        if is_transferring(&volume) {
            return Err(busy(&volume));
        }
        if let Some(command) = claims::entry(&self.records, &volume).and(volume.kubectl_delete()) {
            return Err(refusal(format!("{} belongs to Kubernetes: run `{command}`", volume.title())));
        }
        let state = self.state;
        let mut tasks = state.tasks.values().filter(|task| state.occupies_machine(task));
        if let Some(task) = tasks.find(|task| mounts::may_write(state, &self.records, task, &volume)) {
            return Err(refusal(format!(
                "{} is in use by the service {}: remove that service, or scale it to 0, and try again",
                volume.name, task.service_name
            )));
        }
        self.records.forget(id);
        Ok(self.accept(""))
    }

    /// Continues a replicated volume with its copy on the machine that the request names, although it may be stale.
    pub fn promote_copy(mut self, id: &str, request: &MoveRequest) -> Result<Accepted> {
        let record = self.records.replicated_with_id(id).cloned();
        let record = record.ok_or_else(|| refusal(format!("no replicated volume has the id {id}")))?;
        let machine = self.machine(&request.to)?.unwrap_or_default();
        self.records.choose_copy(self.state, &record, &machine)?;
        Ok(self.accept(""))
    }

    fn confirm_findings(mut self, volumes: Vec<Volume>, machine: &str) -> Accepted {
        for mut volume in volumes {
            if let Some((_, holding)) = self.records.findings(&volume).into_iter().find(|it| it.0 == machine)
            {
                accept_directory(&mut volume, machine, holding);
                self.records.put(volume);
            }
        }
        self.accept("")
    }

    fn find(&self, id: &str) -> Result<Volume> {
        let unknown = || refusal(format!("no volume has the id {id}: `rmachine volume ls` lists them"));
        self.records.get(id).cloned().ok_or_else(unknown)
    }

    /// Returns the id of the machine that a request names by its id or its host name, if it names one.
    fn machine(&self, term: &str) -> Result<Option<String>> {
        if term.is_empty() {
            return Ok(None);
        }
        if self.state.nodes.contains_key(term) {
            return Ok(Some(term.to_owned()));
        }
        let (machine, _) = find::node(self.state, term).map_err(|error| refusal(error.message))?;
        Ok(Some(machine.clone()))
    }

    fn subject_of_restore(&self, id: &str, request: &RestoreRequest) -> Result<Volume> {
        if let Some(record) = self.records.replicated_with_id(id) {
            refuse_if(
                record.is_new && request.new_name.is_empty(),
                format!("{} is still being created or converted: wait for that", record.name),
            )?;
            return Ok(self.records.get(id).cloned().unwrap_or_else(|| record.as_volume()));
        }
        let has_name = |saved: &Volume| is_name(saved.persistent_volume().unwrap_or(&saved.name));
        let saved = request.saved.as_ref().filter(|saved| saved.id == id && is_id(id) && has_name(saved));
        let (Some(saved), None) = (saved, self.records.get(id)) else { return self.find(id) };
        let mut volume = saved.clone();
        volume.users.clear();
        volume.moved_from.clear();
        volume.origin = Origin::Marked;
        volume.generation = volume.generation.max(1);
        volume.transfer = None;
        refuse_if(
            request.new_name.is_empty() && self.records.replicated_named(&volume.name).is_some(),
            format!(
                "a replicated volume has the name {0} now: restore under another name, or first run `rmachine volume \
                 rm {0}`",
                volume.name
            ),
        )?;
        let successor = self.records.named(&volume.name).find(|other| other.created_at > volume.created_at);
        let successor = successor.filter(|other| !other.per_machine && !self.is_restored(other));
        if let Some(other) = successor.or(self.records.at(&volume.machine, &volume.name))
            && request.new_name.is_empty()
            && self.lost_predecessor(&volume).is_none_or(|lost| lost.id != other.id)
        {
            return Err(refusal(format!(
                "{0} has a newer volume {1}: restore under another name, or first run `rmachine volume rm {1}`",
                other.hostname, other.name
            )));
        }
        Ok(volume)
    }

    /// Returns the lost volume that a volume of the bucket had replaced. A store that was restored from before that
    /// change still has the record, and its services wait for it.
    fn lost_predecessor(&self, saved: &Volume) -> Option<Volume> {
        let is_predecessor = |old: &&Volume| {
            saved.may_succeed(old)
                && self.records.condition(old) == Condition::MachineRemoved
                && !is_transferring(old)
        };
        if self.records.get(&saved.id).is_some() {
            return None;
        }
        let predecessors = self.records.named(&saved.name).filter(is_predecessor);
        predecessors.max_by_key(|old| old.hostname == saved.hostname).cloned()
    }

    /// Whether a volume comes from a backup or another machine, as the volumes of a spread service do after the loss of
    /// their cluster. Such a volume has not replaced another of its name.
    fn is_restored(&self, volume: &Volume) -> bool {
        is_transferring(volume)
            || !volume.moved_from.is_empty()
            || !self.state.nodes.contains_key(&volume.machine)
    }

    /// Returns the record of the volume that a restore under a new name creates. Its generation is 0 until it has data.
    fn copy_of(&mut self, original: &Volume, name: &str) -> Result<Volume> {
        refuse_if(name.contains('/'), format!("no claim {name} has a volume yet: start a pod that uses it"))?;
        refuse_if(
            !is_name(name),
            format!(
                "{name:?} is not a valid name of a volume: use 2 to {MAX_NAME} letters, digits, _ . and -"
            ),
        )?;
        if let Some(attempt) = self.records.named(name).find(|volume| volume.generation == 0) {
            return Ok(attempt.clone());
        }
        let mut machines = self.state.nodes.keys();
        let exists = self.records.named(name).next().is_some()
            || self.records.replicated_named(name).is_some()
            || machines.any(|machine| self.records.holding(machine, name).is_some());
        refuse_if(exists, format!("a volume {name} exists already: choose another name"))?;
        let mut volume = Volume::default();
        volume.id = (self.new_id)();
        name.clone_into(&mut volume.name);
        volume.machine.clone_from(&original.machine);
        volume.created_at = self.now;
        Ok(volume)
    }

    fn check_movable(&self, volume: &Volume) -> Result<()> {
        let name = volume.title();
        let hostname = &volume.hostname;
        if is_transferring(volume) {
            return Err(busy(volume));
        }
        refuse_if(!volume.options.is_empty(), keeps_data_elsewhere(volume))?;
        refuse_if(
            volume.per_machine,
            format!("{name} cannot move, because its users keep a volume of that name on each machine"),
        )?;
        self.check_release(&volume.machine)?;
        let advice = format!("`rmachine volume restore {name}` restores its backup");
        match self.records.condition(volume) {
            Condition::MachineRemoved => return Err(refusal(format!("{hostname} was removed: {advice}"))),
            Condition::Missing => return Err(refusal(format!("{hostname} has lost {name}: {advice}"))),
            Condition::Unreachable => return Err(unreachable(volume)),
            _ => {}
        }
        refuse_if(
            volume.origin != Origin::Marked,
            format!("{name} has no data on {hostname} yet: try again once a task has started with it"),
        )?;
        let binds = |service: &&ServiceRecord| {
            let spec = &service.spec.task_template;
            Policy::of(&service.spec).sources(spec).count() > mounts::sources(spec).count()
        };
        match self.users(std::slice::from_ref(volume)).find(binds) {
            Some(service) => Err(refusal(format!(
                "the service {} also waits for a directory of {hostname}, which cannot move: remove its label \
                 rmachine.volumes=wait, or its bind mount",
                service.spec.name
            ))),
            None => Ok(()),
        }
    }

    /// Checks that a machine and all managers can take part in a transfer. An older leader would start the volume's
    /// users in the middle of it.
    fn check_release(&self, machine: &str) -> Result<()> {
        let involved = self.state.nodes.iter().filter(|(id, node)| {
            *id == machine || node.spec.role == NodeRole::Manager && self.state.can_start_tasks(id)
        });
        match involved.map(|(id, _)| id).find(|id| self.records.inventory(id).is_none()) {
            Some(id) => Err(refusal(format!(
                "{0} does not report its volumes: if it runs an older release, run `rmachine upgrade {0}`",
                hostname(self.state, id)
            ))),
            None => Ok(()),
        }
    }

    /// Returns a volume and all volumes on its machine that must stay with it, because one task mounts both.
    fn companions(&self, volume: &Volume) -> Vec<Volume> {
        let sets = self.names_mounted_together(&volume.machine);
        let mut names = BTreeSet::from([&volume.name]);
        while let Some(set) = sets.iter().find(|set| {
            set.iter().any(|name| names.contains(name)) && !set.iter().all(|name| names.contains(name))
        }) {
            names.extend(set);
        }
        let others = names.into_iter().filter(|name| **name != volume.name);
        let others = others.filter_map(|name| self.records.at(&volume.machine, name));
        [volume].into_iter().chain(others).cloned().collect()
    }

    fn names_mounted_together(&self, machine: &str) -> Vec<Vec<String>> {
        let state = self.state;
        let follows = |id: &str| state.services.get(id).is_some_and(|service| follows_volumes(service));
        let services = state.services.values().filter(|service| follows_volumes(service));
        let mut sets: Vec<Vec<_>> =
            services.map(|service| mounts::sources(&service.spec.task_template).cloned().collect()).collect();
        let tasks = state.tasks.values().filter(|task| task.is_live() && follows(&task.service_id));
        let tasks = tasks.filter(|task| task.machine.as_deref().is_none_or(|own| own == machine));
        sets.extend(tasks.map(|task| mounts::all(state, &self.records, task)));
        // A replica that is scaled away has no task, but its home and its anonymous volumes remain.
        for (key, home) in self.homes {
            let stays =
                home.stays().filter(|it| it.is_present && it.machine == machine && follows(it.service_id));
            let stays: Vec<_> = stays.collect();
            let Some(stay) = stays.first() else { continue };
            let slot = key.rsplit('.').next().unwrap_or_default();
            let anonymous = self.records.anonymous_of(stay.service_id);
            let anonymous =
                anonymous.filter(|it| it.replica.as_ref().is_some_and(|replica| replica.slot == slot));
            sets.push(
                stays.iter().map(|it| it.name).chain(anonymous.map(|it| &*it.name)).map(Into::into).collect(),
            );
        }
        sets.extend(claims::groups(&self.records, machine));
        sets
    }

    /// The services that must follow these volumes to another machine.
    fn users<'v>(&'v self, volumes: &'v [Volume]) -> impl Iterator<Item = &'a ServiceRecord> + 'v {
        let services = self.state.services.values().map(Box::as_ref);
        services.filter(|service| {
            let mut used = volumes.iter().filter(|volume| volume.users.contains(&service.spec.name));
            used.any(|volume| follows_volumes(service) || uses::follows(self.state, service, &volume.name))
        })
    }

    fn receiver_of_restore(&self, volume: &Volume, to: Option<String>) -> Result<String> {
        let condition = self.records.condition(volume);
        let is_copy = volume.generation == 0;
        if !is_copy
            && self.state.nodes.contains_key(&volume.machine)
            && !self.state.can_start_tasks(&volume.machine)
        {
            return Err(unreachable(volume));
        }
        let can_stay = condition != Condition::MachineRemoved && self.state.can_start_tasks(&volume.machine);
        if can_stay && to.as_ref().is_none_or(|to| *to == volume.machine) {
            self.check_release(&volume.machine)?;
            return Ok(volume.machine.clone());
        }
        // The volumes that were on a lost machine together come back on one machine.
        let group = self.companions(volume);
        let sets = self.names_mounted_together(&volume.machine);
        let related = sets.iter().filter(|set| set.contains(&volume.name)).flatten();
        let related = related.chain(group.iter().map(|other| &other.name));
        let mut gone_ahead = related.flat_map(|name| self.records.named(name)).filter_map(|other| {
            let machine = running(other).map_or(&other.machine, |transfer| &transfer.to);
            let is_from_there = other.machine == volume.machine || other.moved_from == volume.machine;
            (is_from_there && *machine != volume.machine && other.id != volume.id).then(|| machine.clone())
        });
        let to = to.or_else(|| gone_ahead.find(|machine| self.state.nodes.contains_key(machine)));
        let is_namesake = |it: &&String| hostname(self.state, it) == volume.hostname && volume.per_machine;
        let to = to.or_else(|| self.state.nodes.keys().find(is_namesake).cloned());
        self.receiver(std::slice::from_ref(volume), to, &volume.machine)
    }

    /// Checks that the machine `to` suits the volumes, or chooses the suitable machine with the fewest volumes.
    fn receiver(&self, volumes: &[Volume], to: Option<String>, from: &str) -> Result<String> {
        let state = self.state;
        let mut candidates = candidates(state, state.tasks.values().map(Box::as_ref), &Reservations::new());
        candidates.retain(|machine, _| *machine != from && to.as_ref().is_none_or(|to| to == machine));
        let mut candidates: Vec<_> = candidates.into_values().collect();
        candidates.sort_by_cached_key(|candidate| {
            let machine = candidate.node.machine;
            let held =
                self.records.all().filter(|it| running(it).map_or(&it.machine, |it| &it.to) == machine);
            (held.count(), candidate.containers)
        });
        let mut objections = Vec::new();
        for candidate in candidates {
            let machine = candidate.node.machine;
            match self.objection(volumes, candidate, from) {
                Some(objection) => objections.push(format!("{} {objection}", hostname(state, machine))),
                None => return self.check_release(machine).map(|()| machine.to_owned()),
            }
        }
        if objections.is_empty() {
            objections.push("the cluster has no other machine; add one first".to_owned());
        }
        Err(refusal(format!("{} has nowhere to go: {}", volumes[0].title(), objections.join("; "))))
    }

    /// Returns what rules a machine out for these volumes, as a predicate of the machine.
    fn objection(&self, volumes: &[Volume], mut candidate: Candidate<'_>, from: &str) -> Option<String> {
        let state = self.state;
        let machine = candidate.node.machine;
        if let Some(obstacle) = candidate.obstacle(&Request::default()) {
            return Some(obstacle.to_string());
        }
        if self.records.inventory(machine).is_none() {
            return Some("does not report its volumes; upgrade it".to_owned());
        }
        for Volume { id, name, .. } in volumes {
            let is_expected =
                self.records.named(name).any(|it| running(it).is_some_and(|it| it.to == machine));
            let recorded = self.records.at(machine, name).is_some_and(|other| other.id != *id);
            if is_expected || recorded || self.records.holding(machine, name).is_some() {
                return Some(format!("has another volume {name}; remove that one first"));
            }
        }
        for service in self.users(volumes) {
            let constraints = Constraint::all_of(&service.spec.task_template);
            if let Some(constraint) = constraints.iter().find(|it| !it.holds(&candidate.node)) {
                let name = &service.spec.name;
                return Some(format!(
                    "does not satisfy the constraint {constraint} of {name}; change that first"
                ));
            }
        }
        let users: Vec<_> = self.users(volumes).map(|service| &service.id).collect();
        let comes_along = |task: &&TaskRecord| {
            let is_at_source = task.machine.as_deref().map_or_else(
                || homes::location(state, self.homes, task).is_none_or(|home| home.machine == from),
                |own| own == from,
            );
            task.is_live()
                && users.contains(&&task.service_id)
                && !state.status(task).state.is_terminal()
                && is_at_source
                && mounts::all(state, &self.records, task)
                    .iter()
                    .any(|it| volumes.iter().any(|v| v.name == *it))
        };
        for task in state.tasks.values().map(Box::as_ref).filter(comes_along) {
            // A task keeps its spec when only the service's placement changes, but its successor gets the new one.
            let spec = state.services[&task.service_id].spec.task_template.clone().into();
            let request = Request::of(state, &TaskRecord { spec, ..task.clone() });
            if let Some(obstacle) = candidate.obstacle(&request) {
                return Some(format!("cannot run {}: it {obstacle}", task.service_name));
            }
            candidate.reserve(&request);
        }
        None
    }

    fn begin(&mut self, volumes: Vec<Volume>, to: String, backup: Option<&BackupSource>) -> Accepted {
        let mut transfer = Transfer::default();
        transfer.id = (self.new_id)();
        transfer.to = to;
        transfer.backup = backup.cloned();
        transfer.started_at = self.now;
        for mut volume in volumes {
            volume.transfer = Some(transfer.clone());
            self.records.forgotten.remove(&volume.id);
            self.records.put(volume);
        }
        self.accept(&transfer.id)
    }

    fn transferred(&self, transfer_id: &str) -> Vec<Volume> {
        let is_part = |volume: &&Volume| volume.transfer.as_ref().is_some_and(|it| it.id == transfer_id);
        self.records.all().filter(is_part).cloned().collect()
    }

    fn accept(&self, transfer_id: &str) -> Accepted {
        Accepted { changes: self.records.changes().concat(), volumes: self.transferred(transfer_id) }
    }
}

fn running(volume: &Volume) -> Option<&Transfer> {
    volume.transfer.as_ref().filter(|transfer| transfer.phase != Phase::Failed)
}

/// Whether a service's tasks go where their volumes go.
fn follows_volumes(service: &ServiceRecord) -> bool {
    !is_global(service) && Sharing::of(&service.spec) != Sharing::Cache
}

/// Whether the engine accepts `name` for a volume.
pub(super) fn is_name(name: &str) -> bool {
    (2..=MAX_NAME).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

/// Creates the error of a request that every manager would refuse.
pub(super) fn refusal(message: impl std::fmt::Display) -> ApiError {
    ApiError::new(422, message)
}

fn refuse_if(condition: bool, message: impl std::fmt::Display) -> Result<()> {
    if condition { Err(refusal(message)) } else { Ok(()) }
}

fn busy(volume: &Volume) -> ApiError {
    let is_restore = running(volume).is_some_and(|transfer| transfer.backup.is_some());
    refusal(format!(
        "{0} is being {1}: wait for that, or run `rmachine volume move {0} --cancel`",
        volume.title(),
        if is_restore { "restored" } else { "moved" }
    ))
}

fn unreachable(volume: &Volume) -> ApiError {
    refusal(format!(
        "{0} has {1}, and is not in contact: start it, or remove it with `rmachine rm {0}` if it is lost",
        volume.hostname,
        volume.title()
    ))
}

fn keeps_data_elsewhere(volume: &Volume) -> String {
    format!(
        "{} has driver options, so its data is on a device or in a directory of {}",
        volume.name, volume.hostname
    )
}
