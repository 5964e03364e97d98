//! Takes care of the volumes of machines that leave their cluster. `rm`, `cluster leave`, `reinstall`, `cluster rm` and
//! `apply` all show a [`Plan`], call [`Plan::evacuate`] before the machines leave, and [`Plan::settle`] afterwards.

mod copies;
mod fates;
mod plain;

use std::collections::BTreeSet;
use std::time::Duration;

use copies::Affected;
use fates::{Fate, Terms};
use machine_cluster::kv::eventually;
use machine_cluster::{cluster, kubernetes, quorum};
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_control::planner;
use machine_core::cluster::Cluster;
use machine_driver::Scope;
use machine_types::{MachineName, State};
use plain::PlainVolume;
use swarm_api::volumes::{Condition, KUBERNETES_PREFIX, Phase, Volume, VolumeStatus};

use super::select::is_named;
use super::{Volumes, is_same_machine, lost, now, watch};
use crate::manager::Manager;

/// How long the managers may fail to answer, or take to notice that a machine has left.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
const STATE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the managers may refuse a restore after the removal of the volume's machine.
const RESTORE_DELAY: Duration = Duration::from_secs(5);

/// The flag that gives up volumes by name.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct DestroyVolumes {
    /// Give up the data of this volume, although it is in use; may be repeated
    #[arg(long = "destroy-volume", value_name = "VOLUME")]
    pub(crate) words: Vec<String>,
}

/// What a command does to the machines that leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// They keep running.
    Leave,
    /// Their drivers remove them, which deletes only the servers that a driver has created.
    Remove,
    /// Their disks are erased.
    Erase,
}

/// The machines that leave, and how.
pub(crate) struct Request<'a> {
    pub(crate) machines: &'a [MachineName],
    pub(crate) action: Action,
    /// Whether the volumes are only named, and nothing is waited for.
    pub(crate) is_forced: bool,
    /// Whether the command adds a machine before these leave.
    pub(crate) gets_others: bool,
    /// Whether the volumes of units and plain containers need their names too. A command sets this if erasing a disk is
    /// only a side effect of what the user has asked for.
    pub(crate) guards_plain_volumes: bool,
    /// The values of `--destroy-volume`.
    pub(crate) given_up: &'a [String],
}

/// The fate of every volume on the machines that leave.
#[derive(Default)]
pub(crate) struct Plan {
    entries: Vec<Entry>,
    replicated: Vec<Affected>,
    /// The guarded volumes that have no record.
    plain: Vec<PlainVolume>,
    /// The volumes that the cluster takes care of, or that are caches, each with a machine that leaves.
    managed: BTreeSet<(MachineName, String)>,
    /// The lines about data that has no record.
    warnings: Vec<String>,
    /// The fleet ids of the machines that leave.
    leaving: Vec<String>,
}

struct Entry {
    cluster: MachineName,
    status: VolumeStatus,
    /// The word that identifies the volume in a command.
    reference: String,
    terms: Terms,
    fate: Fate,
}

impl<'a> Request<'a> {
    pub(crate) fn new(machines: &'a [MachineName], action: Action, given_up: &'a [String]) -> Self {
        Self { machines, action, is_forced: false, gets_others: false, guards_plain_volumes: false, given_up }
    }

    /// Asks the machines' clusters for their volumes. Changes nothing.
    pub(crate) fn plan(&self, context: &Context) -> Result<Plan, Failure> {
        let mut plan = Plan::default();
        for name in cluster::names_around(context, self.machines) {
            match self.plan_in(context, &name, &mut plan) {
                Err(failure) if self.is_forced => {
                    tracing::debug!(why = failure.message, "volumes not listed before a forced removal");
                }
                result => result.map_err(|failure| {
                    failure
                        .within(&format!("could not find out which volumes of cluster `{name}` are affected"))
                })?,
            }
        }
        if self.guards_plain_volumes {
            for machine in self.machines.iter().filter(|machine| self.destroys_disk(context, machine)) {
                let mut volumes = plain::of(context, machine, self.given_up);
                volumes.retain(|volume| !plan.managed.contains(&(machine.clone(), volume.name.clone())));
                plan.plain.extend(volumes);
            }
        }
        Ok(plan)
    }

    fn plan_in(&self, context: &Context, name: &MachineName, plan: &mut Plan) -> Result<(), Failure> {
        let Some(record) = cluster::find(context, name)?.filter(|record| record.is_bootstrapped()) else {
            return Ok(());
        };
        let limit = if self.is_forced { Duration::ZERO } else { LIST_TIMEOUT };
        let listed = eventually(context, limit, || match Volumes::of(context, name) {
            Ok(volumes) => Ok(Some((volumes.list_if_supported()?.unwrap_or_default(), volumes))),
            // Managers that have a majority are only electing a leader.
            Err(failure) if !self.is_forced && has_majority(context, &record) => Err(failure),
            Err(_) => Ok(None),
        });
        let hint = format!("see `rmachine status --cluster {name}`, and try again");
        let Some((listing, volumes)) = listed.map_err(|failure| failure.hint(hint))? else {
            // Nothing can be moved, and the removal itself asks for confirmation.
            if !self.is_forced {
                plan.warnings.push(format!(
                    "cluster `{name}` has no quorum, so its volumes cannot be listed or moved"
                ));
            }
            return Ok(());
        };
        let has_others = self.gets_others || record.members.keys().any(|it| !self.machines.contains(it));
        let mut leaving = volumes.machines()?;
        leaving.retain(|(machine, _)| self.machines.contains(machine));
        // A machine that a recovery has expelled is no member, but its disk may have the only copy of a volume.
        for machine in self.machines.iter().filter(|machine| !record.members.contains_key(*machine)) {
            let Ok(former) = context.store.load(machine) else { continue };
            let id = former.id.simple().to_string();
            let copies =
                listing.replicated.iter().flat_map(|volume| &volume.copies).map(|copy| &copy.machine);
            let mut holders = listing.volumes.iter().map(|status| &status.volume.machine).chain(copies);
            if holders.any(|holder| is_same_machine(holder, &id)) {
                leaving.push((machine.clone(), id));
            }
        }
        for volume in listing.replicated.iter().filter(|volume| !volume.is_converting) {
            let is_leaving = |machine: &str| leaving.iter().any(|(_, id)| is_same_machine(machine, id));
            let is_accepted = self.is_forced || self.given_up.iter().any(|word| volume.is_named(word));
            plan.replicated.extend(Affected::of(volume, is_leaving, is_accepted));
        }
        let caches = if self.guards_plain_volumes { plain::caches(context, name) } else { Vec::new() };
        let replicated = listing.replicated.iter().map(|volume| &volume.name);
        for (machine, id) in leaving {
            // The directory that a move has left behind may not be set aside yet.
            let was_here = |it: &&Volume| {
                [&it.machine, &it.moved_from].iter().any(|at| !at.is_empty() && is_same_machine(at, &id))
            };
            let own = listing.volumes.iter().map(|status| &status.volume).filter(was_here);
            let managed = own.map(|volume| &volume.name).chain(&caches).chain(replicated.clone());
            plan.managed.extend(managed.map(|volume| (machine.clone(), volume.clone())));
            let destroys_disk = self.destroys_disk(context, &machine);
            let may_restore = self.action != Action::Leave;
            let terms = Terms { destroys_disk, has_others, is_forced: self.is_forced, may_restore };
            let mut recorded = BTreeSet::from_iter(replicated.clone().map(String::as_str));
            for status in listing.volumes.iter().filter(|it| is_same_machine(&it.volume.machine, &id)) {
                recorded.insert(status.volume.name.as_str());
                if listing.copies_of(&status.volume).is_some_and(|copies| !copies.is_converting) {
                    continue;
                }
                let mut status = status.clone();
                // The cluster takes some seconds to notice that a machine has stopped.
                if status.condition == Condition::Available
                    && !self.is_forced
                    && is_stopped(context, &machine)
                {
                    status.condition = Condition::Unreachable;
                }
                plan.entries.push(Entry {
                    cluster: name.clone(),
                    reference: listing.reference(&status.volume),
                    terms,
                    fate: fates::decide(&status, terms, self.given_up),
                    status,
                });
            }
            if !self.is_forced {
                plan.warnings.extend(unrecorded_data(context, &machine, &recorded, destroys_disk));
            }
            plan.leaving.push(id);
        }
        Ok(())
    }

    fn destroys_disk(&self, context: &Context, name: &MachineName) -> bool {
        let host_stays = || {
            let machine = Machine::load(context, name).and_then(provider::view);
            machine.is_ok_and(|it| it.kind.info().scope == Scope::Daemons || it.kind.bare_metal().is_some())
        };
        match self.action {
            Action::Leave => false,
            Action::Remove => !host_stays(),
            Action::Erase => true,
        }
    }
}

fn is_stopped(context: &Context, name: &MachineName) -> bool {
    let state = Machine::load(context, name).and_then(provider::view).map(|it| it.state(STATE_TIMEOUT));
    matches!(state, Ok(Ok(State::Stopped)))
}

fn has_majority(context: &Context, record: &Cluster) -> bool {
    quorum::observe(context, record).is_ok_and(|seen| seen.quorum.has_majority())
}

/// Describes the volumes in a machine's engine that are not among the `recorded` ones.
fn unrecorded_data(
    context: &Context,
    name: &MachineName,
    recorded: &BTreeSet<&str>,
    destroys_disk: bool,
) -> Option<String> {
    let machine = Machine::load(context, name).ok()?;
    let is_node = kubernetes::cluster_of(&machine).is_some();
    let mut names = Vec::new();
    if matches!(machine.state(STATE_TIMEOUT), Ok(State::Running)) {
        names = Manager::at(machine)
            .and_then(|engine| engine.local_volumes())
            .unwrap_or_else(|_| vec!["unknown, since its engine does not answer".to_owned()]);
    }
    names.retain(|name| !recorded.contains(name.as_str()));
    // Managers of release 0.5.0 keep no records of them.
    if is_node && !recorded.iter().any(|name| name.starts_with(KUBERNETES_PREFIX)) {
        names.push("any local volumes of Kubernetes".to_owned());
    }
    fates::describe_others(name.as_str(), names, destroys_disk)
}

impl Plan {
    /// Returns a line for each volume.
    pub(crate) fn lines(&self) -> Vec<String> {
        let describe =
            |it: &Entry| format!("volume: {}", fates::describe(&it.status, it.terms, it.fate, now()));
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        self.entries
            .iter()
            .map(describe)
            .chain(self.replicated.iter().map(Affected::line))
            .chain(warnings)
            .collect()
    }

    /// Adds the volumes to a command's plan. That plan cannot be performed if a volume needs its name, or if a word of
    /// `given_up` names no volume.
    pub(crate) fn add_to(&self, plan: &mut planner::Plan, given_up: &[String]) {
        let is_lost = |entry: &Entry| match entry.fate {
            Fate::Restore | Fate::Destroy | Fate::Strand => true,
            Fate::Move | Fate::GiveUp => false,
        };
        let has_loss = self.entries.iter().any(is_lost) || self.replicated.iter().any(|it| it.is_lost);
        let add = if has_loss { planner::Plan::loss } else { planner::Plan::effect };
        self.lines().into_iter().for_each(|line| add(plan, line));
        if let Some(word) = given_up.iter().find(|word| !self.gives_up(word)) {
            let unknown =
                Failure::new(format!("these machines have no volume `{word}`, so nothing was changed"));
            plan.obstacle(unknown.hint("`rmachine volume ls` lists the volumes"));
        } else if let Err(unnamed) = self.require_names() {
            plan.obstacle(unnamed);
        }
    }

    /// Returns whether a value of `--destroy-volume` applies to a volume of this plan.
    pub(crate) fn gives_up(&self, word: &str) -> bool {
        self.entries.iter().any(|entry| is_named(&entry.status.volume, word))
            || self.plain.iter().any(|volume| volume.is_named(word))
            || self.replicated.iter().any(|affected| affected.volume.is_named(word))
    }

    /// Fails if the plan destroys a volume that is in use, and the user has not named that volume.
    pub(crate) fn require_names(&self) -> Result<(), Failure> {
        let unnamed = self.entries.iter().filter(|it| fates::needs_name(&it.status, it.terms, it.fate));
        let mut references = Vec::from_iter(unnamed.map(|entry| entry.reference.clone()));
        references.extend(self.replicated.iter().filter(|it| it.needs_name).map(|it| it.volume.name.clone()));
        references.extend(self.plain.iter().filter(|volume| volume.needs_name).map(PlainVolume::reference));
        if references.is_empty() {
            return Ok(());
        }
        let keep = if self.replicated.iter().any(|it| it.needs_name && it.can_catch_up) {
            "to keep a replicated volume, wait until `rmachine volume ls` shows another current copy; "
        } else {
            ""
        };
        let flags = references.join(" --destroy-volume ");
        Err(Failure::new(format!("this would destroy the data of {}", references.join(", ")))
            .hint(format!("{keep}to give it up, add `--destroy-volume {flags}`")))
    }

    /// Returns the ids of the volumes that the plan restores.
    pub(crate) fn restored(&self) -> impl Iterator<Item = &String> {
        self.with(Fate::Restore).map(|entry| &entry.status.volume.id)
    }

    /// Moves the volumes away, and stores the consent to the restores. The machines must stay if this fails.
    pub(crate) fn evacuate(&self, context: &Context) -> Result<(), Failure> {
        self.with(Fate::Restore).try_for_each(|entry| require_backup(context, entry))?;
        for entry in self.with(Fate::Move) {
            self.move_away(&Volumes::of(context, &entry.cluster)?, entry).map_err(|failure| {
                let reference = &entry.reference;
                let way_out = format!("`--destroy-volume {reference}` gives the volume up instead");
                let hint = [failure.hint.as_str(), &way_out].join("\nhint: ");
                failure
                    .within(&format!("{reference} is still on `{}`", entry.status.volume.hostname))
                    .hint(hint.trim_start_matches("\nhint: "))
            })?;
        }
        self.with(Fate::Restore)
            .try_for_each(|entry| lost::consent(&Volumes::of(context, &entry.cluster)?, &entry.status.volume))
    }

    /// Restores or forgets the volumes that were on the machines, which have now left.
    pub(crate) fn settle(&self, context: &Context) -> Result<(), Failure> {
        let mut restoring = BTreeSet::new();
        for entry in self.entries.iter().filter(|entry| entry.terms.has_others) {
            match entry.fate {
                Fate::Restore => {
                    await_removal(context, entry)?;
                    restoring.insert(&entry.cluster);
                }
                Fate::GiveUp if entry.status.volume.persistent_volume().is_none() => forget(context, entry)?,
                Fate::GiveUp | Fate::Move | Fate::Destroy | Fate::Strand => {}
            }
        }
        restoring.into_iter().try_for_each(|cluster| lost::restore_consented(context, cluster, RESTORE_DELAY))
    }

    fn with(&self, fate: Fate) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.fate == fate)
    }

    fn is_leaving(&self, machine: &str) -> bool {
        self.leaving.iter().any(|id| is_same_machine(id, machine))
    }

    fn move_away(&self, volumes: &Volumes<'_>, entry: &Entry) -> Result<(), Failure> {
        let id = &entry.status.volume.id;
        // The volume may be on its way already, for example after an interrupted removal.
        let running = volumes.find(id)?.map(|status| status.volume).filter(|volume| {
            volume.transfer.as_ref().is_some_and(|transfer| transfer.phase != Phase::Failed)
        });
        watch::transfer(volumes, running.as_slice())?;
        // It may also have moved together with another volume.
        if !volumes.find(id)?.is_some_and(|status| self.is_leaving(&status.volume.machine)) {
            return Ok(());
        }
        watch::transfer(volumes, &self.start_move(volumes, id)?)
    }

    /// Lets a manager choose the machine. If that machine leaves too, offers each machine that stays instead.
    fn start_move(&self, volumes: &Volumes<'_>, id: &str) -> Result<Vec<Volume>, Failure> {
        let started = volumes.start_move(id, "")?;
        if !started.iter().filter_map(|volume| volume.transfer.as_ref()).any(|it| self.is_leaving(&it.to)) {
            return Ok(started);
        }
        volumes.cancel_transfer(id)?;
        let mut refusal = Failure::new("no machine stays that could take it");
        for (_, machine) in volumes.machines()?.iter().filter(|(_, machine)| !self.is_leaving(machine)) {
            match volumes.start_move(id, machine) {
                Ok(started) => return Ok(started),
                Err(failure) => refusal = failure,
            }
        }
        Err(refusal)
    }
}

/// Fails unless the bucket has a complete backup of the volume now. A machine that is only off has the one other copy.
fn require_backup(context: &Context, entry: &Entry) -> Result<(), Failure> {
    let Entry { reference, status, .. } = entry;
    let failure = match Volumes::of(context, &entry.cluster)?.checked_backup(&status.volume.id) {
        Ok(None) => Failure::new("the bucket has no backup of it"),
        Ok(Some(_)) => return Ok(()),
        Err(failure) => failure,
    };
    let machine = &status.volume.hostname;
    Err(failure.within(&format!("{reference} cannot be restored, so `{machine}` was not removed")).hint(format!(
        "start `{machine}`, or repair the bucket; `--destroy-volume {reference}` gives the volume up instead"
    )))
}

/// Waits until the managers have noticed that a volume's machine has left.
fn await_removal(context: &Context, entry: &Entry) -> Result<(), Failure> {
    let volume = &entry.status.volume;
    eventually(context, SETTLE_TIMEOUT, || match Volumes::of(context, &entry.cluster)?.find(&volume.id)? {
        Some(status)
            if status.condition != Condition::MachineRemoved && status.volume.machine == volume.machine =>
        {
            Err(Failure::new(format!(
                "the cluster still expects volume {} on {}",
                volume.name, volume.hostname
            ))
            .hint(format!("see `rmachine status --cluster {}`", entry.cluster)))
        }
        _ => Ok(()),
    })
}

fn forget(context: &Context, entry: &Entry) -> Result<(), Failure> {
    failure::warn(await_removal(context, entry));
    let volume = &entry.status.volume;
    let forgotten = eventually(context, SETTLE_TIMEOUT, || {
        let volumes = Volumes::of(context, &entry.cluster)?;
        match volumes.find(&volume.id)? {
            Some(status) if status.volume.machine == volume.machine => volumes.forget(&volume.id),
            _ => Ok(()),
        }
    });
    forgotten.map_err(|failure| {
        failure
            .within(&format!("the services of volume {} still wait for it", volume.name))
            .hint(format!("run `rmachine volume rm {} --cluster {}`", entry.reference, entry.cluster))
    })
}
