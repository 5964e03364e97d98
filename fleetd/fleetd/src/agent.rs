//! The agent of this machine: runs the machine's assigned units, and reports their states.
//!
//! While the store is unreachable, the agent changes nothing. After reconnecting, it reads its assignments, and stops
//! the units that are no longer assigned to it. Only then does it start units. This fences a machine that was
//! considered lost in the meantime.
//!
//! A unit that moves starts on its new machine only when the previous machine no longer reports it. So the agent reports
//! a unit first, then reads that the unit is still assigned to it, and only then starts it.

mod crashes;
mod stops;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use backoff::Backoff;
use fleet_agent::{Dependents, Ledger, Loaded, ManagerError, Task, UnitManager, UnitStatus, plan};
use fleet_core::{Cluster, Machine, UnitSpec, runs_global};
use fleet_registry::{
    Assignment, AssignmentTarget, Change, ChangeWatch, Desired, MachineRecord, Registry, RegistryError,
    StateRecord, override_metadata,
};
use fleet_unit::{Placement, TargetState, UnitName, UnitOptions};
use kv_client::Interruption;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::crashes::Crashes;
use self::stops::Leaving;
use crate::member::LeaseView;
use crate::metrics::Metrics;
use crate::neighbours::Neighbours;

const RETRIES: Backoff = Backoff::from_millis(500, 1500);
/// The window in which state changes are collected, so that they are published together.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// The maximum age of the assignments on which a start may rely.
const FRESH: Duration = Duration::from_secs(1);
/// How often to check whether a unit's previous machine has released it.
const LET_GO: Duration = Duration::from_millis(300);
/// The interval at which the agent does a full resync, even if it has not been notified of a change. An agent
/// without units does none.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);

/// The agent of one machine.
pub struct Agent<M> {
    /// The registry, from which the agent reads assignments and to which it reports states.
    pub registry: Registry,
    /// The id of the agent's machine.
    pub machine: String,
    /// The record that the machine publishes.
    pub record: watch::Receiver<MachineRecord>,
    /// The lease to which the unit states are attached.
    pub lease: LeaseView,
    /// The unit manager that runs the units.
    pub manager: M,
    /// The record of the loaded units.
    pub ledger: Ledger,
    /// Notified whenever some unit of the manager may have changed.
    pub units_changed: Arc<Notify>,
    /// The counters of the agent's actions.
    pub metrics: Arc<Metrics>,
    /// The peer daemons. If the store rejects this machine, the agent asks them whether the machine was removed.
    pub neighbours: Option<Neighbours>,
}

/// The agent's state during one session with the store.
struct Session {
    desired: Desired,
    watches: [ChangeWatch; 3],
    reports: Reports,
}

/// What the agent has reported about its units.
#[derive(Default)]
struct Reports {
    /// The unit states that have been written to the store.
    published: BTreeMap<UnitName, StateRecord>,
    /// The id of the lease to which those states are attached.
    published_under: i64,
    crashes: Crashes,
}

impl<M: UnitManager> Agent<M> {
    /// Runs until it is cancelled.
    pub async fn run(mut self) {
        let mut interruption = None;
        let mut retries = RETRIES;
        loop {
            if let Err(error) = self.session(&mut interruption).await {
                if interruption.is_none() {
                    retries.reset();
                }
                let error = &error as &dyn std::error::Error;
                self.note(&mut interruption, error);
                tracing::warn!(machine = %self.machine, error, "agent lost its connection to the store; units keep running");
            }
            self.stop_if_removed().await;
            tokio::time::sleep(retries.pause()).await;
        }
    }

    /// Waits until the store's format is verified, and then runs the agent. A removed machine can never read the
    /// format. The wait therefore also checks whether this machine was removed, and stops its units if so.
    pub(crate) async fn run_checked(mut self, format: crate::format::FormatGate) {
        let mut interruption = None;
        let mut retries = RETRIES;
        while let Err(error) = format.check().await {
            self.note(&mut interruption, &error);
            self.stop_if_removed().await;
            tokio::time::sleep(retries.pause()).await;
        }
        drop(interruption);
        format.guard(self.run()).await;
    }

    /// Records that `error` has interrupted the agent's watch of the store, so that the machine's health report shows
    /// it. The report stays until `interruption` is cleared.
    fn note(&self, interruption: &mut Option<Interruption>, error: &dyn std::error::Error) {
        interruption.get_or_insert_with(|| self.registry.client().interruption(error)).update(error);
    }

    async fn stop_if_removed(&mut self) {
        if self.was_removed().await {
            let mut nothing = Desired { removed: true, ..Desired::default() };
            let stopped = self.converge(&mut nothing, &mut Leaving::default(), &mut Reports::default()).await;
            if let Err(error) = stopped {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(machine = %self.machine, error, "not all units stopped");
            }
        }
    }

    /// Returns whether this machine still has units although it was removed from the cluster.
    async fn was_removed(&mut self) -> bool {
        if self.ledger.units().is_empty() {
            return false;
        }
        let Some(neighbours) = self.neighbours.as_mut() else { return false };
        let removed = neighbours.say_removed().await;
        if removed {
            tracing::warn!(machine = %self.machine, "this machine was removed from the cluster: its units stop");
        }
        removed
    }

    async fn session(&mut self, interruption: &mut Option<Interruption>) -> Result<(), RegistryError> {
        let desired = self.registry.desired_of(&self.machine).await?;
        if let Some(registered) = &desired.registered {
            registered.makes_room_for(&self.record.borrow())?;
        }
        let revision = desired.revision;
        let watches = [
            self.registry.watch_schedule_of(&self.machine, revision).await?,
            self.registry.watch_globals(revision).await?,
            self.registry.watch_settings_of(&self.machine, revision).await?,
        ];
        *interruption = None;
        let mut resumed = self.registry.client().resumed();
        let mut leaving = Leaving::default();
        let mut session = Session { desired, watches, reports: Reports::default() };
        loop {
            // Without a lease, either the store is not answering or this machine has been removed. Check for a removal.
            if self.lease.borrow().is_none() && self.was_removed().await {
                session.desired.removed = true;
            }
            self.follow_manager().await;
            let convergence = self.converge(&mut session.desired, &mut leaving, &mut session.reports).await?;
            if convergence.started {
                // Most units start quickly. After a short wait, one write reports the result instead of one write per
                // transition.
                tokio::time::sleep(DEBOUNCE).await;
            }
            self.publish(&mut session.reports, &convergence.refused).await?;
            let look_again = Instant::now() + if convergence.waits { LET_GO } else { RESYNC_INTERVAL };
            let is_idle = self.ledger.units().is_empty()
                && session.reports.published.is_empty()
                && self.assigned(&session.desired).is_empty();
            let [schedule, globals, settings] = &mut session.watches;
            let changes = tokio::select! {
                changes = schedule.next() => changes?.changes,
                changes = globals.next() => changes?.changes,
                changes = settings.next() => changes?.changes,
                () = self.units_changed.notified() => {
                    tokio::time::sleep(DEBOUNCE).await;
                    Vec::new()
                }
                _ = resumed.changed() => {
                    session.reports.published_under = 0;
                    Vec::new()
                }
                _ = self.lease.changed() => Vec::new(),
                _ = self.record.changed() => Vec::new(),
                () = tokio::time::sleep_until(look_again), if !is_idle => Vec::new(),
            };
            changes.into_iter().for_each(|change| learn(&mut session.desired, change));
        }
    }

    /// Checks whether the unit manager has restarted, and so has forgotten the units that were loaded. If so, marks
    /// those units in the ledger to be loaded again.
    async fn follow_manager(&mut self) {
        let Ok(Some(instance)) = self.manager.instance().await else { return };
        match self.ledger.set_manager(instance) {
            Ok(false) => {}
            Ok(true) => {
                tracing::warn!(machine = %self.machine, "the unit manager was replaced; units are loaded again")
            }
            Err(error) => {
                tracing::warn!(machine = %self.machine, %error, "could not record the unit manager")
            }
        }
    }

    /// Brings the machine's units to their desired state. Failed steps are retried in the next pass.
    ///
    /// The watch's data may be stale if this machine has stalled. So the store is read before any unit starts, even a
    /// global unit, and units that are no longer assigned are removed first.
    async fn converge(
        &mut self,
        desired: &mut Desired,
        leaving: &mut Leaving,
        reports: &mut Reports,
    ) -> Result<Convergence, RegistryError> {
        let mut owned = Owned::default();
        let mut tasks = self.plan(desired);
        if tasks.iter().any(|task| matches!(task, Task::Start(_))) {
            owned.refresh(&self.registry, &self.machine).await?;
            let count = desired.scheduled.len();
            desired.scheduled.retain(|name, _| owned.scheduled.contains_key(name));
            if desired.scheduled.len() < count {
                tasks = self.plan(desired);
            }
        }
        let desired = &*desired;
        let contents = self.assigned(desired);
        let tasks = self.begin_stops(tasks, leaving, &contents).await;
        let mut convergence = Convergence::default();
        let mut starts = Vec::new();
        for task in tasks {
            match task {
                // Do not start a unit that failed to load. It is not in the ledger, so nothing would ever stop it.
                Task::Start(name) => starts.extend(self.ledger.units().contains_key(&name).then_some(name)),
                Task::Load(name) if self.manager.local_file(&name).is_some() => {
                    convergence
                        .refused
                        .extend(self.refusal(&name, contents[&name]).map(|state| (name, state)));
                }
                task => self.carry_out(&task, 0, &contents).await,
            }
        }
        self.restore_pulled_in(leaving, &contents).await;
        self.ledger.sort_for_start(&mut starts);
        let is_scheduled = |name: &UnitName| desired.scheduled.contains_key(name);
        if starts.iter().any(is_scheduled) && !self.has_reported_all(desired, reports) {
            self.publish(reports, &convergence.refused).await?;
            owned = Owned::default();
            if !self.has_reported_all(desired, reports) {
                starts.retain(|name| !is_scheduled(name));
                convergence.waits = true;
            }
        }
        let held = self.held_back(&starts, leaving, &mut owned, &contents).await?;
        convergence.waits |= !held.is_empty();
        for name in starts.into_iter().filter(|name| !held.contains(name)) {
            let fence = match desired.scheduled.get(&name) {
                Some(it) => owned.fence(&self.registry, &self.machine, &name, it.target).await?,
                None => Some(0),
            };
            let Some(fence) = fence else { continue };
            self.carry_out(&Task::Start(name), fence, &contents).await;
            convergence.started = true;
        }
        convergence.waits |= self.ledger.resumable().next().is_some();
        Ok(convergence)
    }

    /// Returns whether the store has a state of every scheduled unit that is loaded here, under the present lease. A
    /// start may pull in any of them.
    fn has_reported_all(&self, desired: &Desired, reports: &Reports) -> bool {
        let is_current = self.lease.borrow().as_ref().is_some_and(|it| it.id() == reports.published_under);
        let mut loaded = desired.scheduled.keys().filter(|name| self.ledger.units().contains_key(*name));
        is_current && loaded.all(|name| reports.published.contains_key(name))
    }

    /// Returns the state to report for a unit that is not loaded, because the machine has its own unit of that name.
    /// The unit stays out of the ledger, so fleet neither starts nor stops the machine's unit.
    fn refusal(&self, name: &UnitName, assignment: &Assignment) -> Option<StateRecord> {
        let file = self.manager.local_file(name)?;
        Some(StateRecord {
            load: "error".into(),
            active: "inactive".into(),
            sub: "dead".into(),
            hash: assignment.options.hash(),
            launched: assignment.target == TargetState::Launched,
            reason: format!(
                "the machine has its own {}; remove that file, or rename the unit",
                file.display()
            ),
            ..StateRecord::default()
        })
    }

    /// Returns the units that must not start yet. A unit is held back while it is still stopping, here or on its
    /// previous machine. Any unit whose start must wait for that stopping unit is held back too.
    async fn held_back(
        &mut self,
        starts: &[UnitName],
        leaving: &Leaving,
        owned: &mut Owned,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> Result<BTreeSet<UnitName>, RegistryError> {
        let waiting =
            LazyLock::new(|| Dependents::waiting(contents.iter().map(|(name, it)| (name, &it.options))));
        let dependents =
            LazyLock::new(|| Dependents::among(contents.iter().map(|(name, it)| (name, &it.options))));
        let mut held = BTreeSet::new();
        let is_awaited =
            |name: &&UnitName| !starts.is_empty() && waiting.of(name).iter().any(|it| starts.contains(it));
        let only_loaded = contents.keys().filter(|name| contents[*name].target == TargetState::Loaded);
        let awaited: Vec<_> = only_loaded.filter(is_awaited).collect();
        for name in starts.iter().chain(leaving.stopping.keys()).chain(awaited) {
            let stopped_together: Vec<_> = dependents.of(name).into_iter().chain([name]).cloned().collect();
            if leaving.stopping.contains_key(name)
                || self.any_is_stopping(&stopped_together).await
                || owned.is_still_elsewhere(&self.registry, &self.machine, name).await?
            {
                held.extend(waiting.of(name).into_iter().chain([name]).cloned());
            }
        }
        Ok(held)
    }

    fn plan(&self, desired: &Desired) -> Vec<Task> {
        let target = |it: &Assignment| fleet_agent::Desired { hash: it.options.hash(), target: it.target };
        let assigned = self.assigned(desired).into_iter().map(|(name, it)| (name, target(it))).collect();
        let mut tasks = plan(&assigned, self.ledger.units());
        // Resume units only if no stop is planned. Starting a unit also starts its dependencies, which may be stopping.
        if !tasks.iter().any(|task| matches!(task, Task::Stop(_) | Task::Unload(_))) {
            tasks.extend(self.ledger.resumable().cloned().map(Task::Start));
        }
        tasks
    }

    /// Returns this machine's units: its scheduled units, and the global units for which it is eligible.
    fn assigned<'a>(&self, desired: &'a Desired) -> BTreeMap<UnitName, &'a Assignment> {
        if desired.removed {
            return BTreeMap::new();
        }
        let mut assigned: BTreeMap<UnitName, &Assignment> =
            desired.scheduled.iter().map(|(name, it)| (name.clone(), it)).collect();
        let is_manager = self.record.borrow().signs;
        // Confined units must not run on a manager, but after a promotion the scheduler needs a moment to move them
        // away.
        assigned.retain(|_, it| !(is_manager && it.options.is_confined()));
        // This function runs on every change, so skip the eligibility check below if there are no global units.
        if desired.global.is_empty() {
            return assigned;
        }
        let mut metadata = self.record.borrow().metadata.clone();
        for (key, value) in &desired.metadata {
            override_metadata(&mut metadata, key.clone(), value.clone());
        }
        fleet_unit::add_role(&mut metadata, is_manager);
        let mut cluster = Cluster::default();
        let id = fleet_core::MachineId(self.machine.clone());
        cluster.set_machine(Machine { id: id.clone(), metadata, capacity: None, draining: desired.draining });
        for (name, it) in &desired.scheduled {
            settle(&mut cluster, &id, name, it);
        }
        for (name, it) in &desired.global {
            let Some(spec) = spec(name, it) else { continue };
            cluster.set_unit(spec.clone());
            if runs_global(&cluster, &spec, &id).is_ok() {
                assigned.insert(name.clone(), it);
            }
        }
        assigned
    }

    async fn carry_out(&mut self, task: &Task, fence: i64, contents: &BTreeMap<UnitName, &Assignment>) {
        let done = self.try_to_carry_out(task, fence, contents).await;
        self.metrics.agent_task(done.is_ok());
        if let Err(error) = done {
            tracing::warn!(machine = %self.machine, ?task, error = %format!("{error:#}"), "unit task failed");
        }
    }

    async fn try_to_carry_out(
        &mut self,
        task: &Task,
        fence: i64,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> anyhow::Result<()> {
        match task {
            Task::Unload(name) => {
                self.manager.unload(name).await?;
                self.ledger.remove(name)?;
            }
            Task::Load(name) => {
                let options: &UnitOptions = &contents[name].options;
                self.load(name, options).await?;
                self.ledger.add(name, options)?;
            }
            Task::Stop(name) => {
                self.manager.stop(name).await?;
                self.note_launched(name, false)?;
            }
            Task::Start(name) => {
                // A unit that is being resumed may have the target state `loaded`. Such a unit is started only if a
                // launched unit still pulls it in.
                let is_launched =
                    |name: &UnitName| contents.get(name).is_some_and(|it| it.target == TargetState::Launched);
                let pulling = || Dependents::pulling(contents.iter().map(|(name, it)| (name, &it.options)));
                if is_launched(name) {
                    self.ledger.begin_start(name)?;
                } else if !pulling().of(name).into_iter().any(is_launched) {
                    return self.note_launched(name, false);
                }
                match self.manager.start(name, fence).await {
                    Ok(()) => {}
                    // A refused start still counts as done. The failure shows in the unit's state.
                    Err(ManagerError::Refused(reason)) => {
                        tracing::warn!(unit = %name, %reason, "unit does not start");
                    }
                    Err(error) => {
                        self.note_launched(name, false)?;
                        return Err(error.into());
                    }
                }
                self.note_launched(name, is_launched(name))?;
                if let Some(loaded) = contents.get(name)
                    && !is_launched(name)
                {
                    self.ledger.revive(name, &loaded.options)?;
                }
            }
        }
        tracing::info!(machine = %self.machine, ?task, fence, "unit task done");
        Ok(())
    }

    /// Loads a unit, even if its `[Install]` section is rejected.
    async fn load(&mut self, name: &UnitName, options: &UnitOptions) -> Result<(), ManagerError> {
        let mut options = options.clone();
        // The unit manager treats fleet's stops as manual. A unit that refused them would run on two machines after a
        // move.
        options.0.retain(|option| option.section != "Unit" || option.name != "RefuseManualStop");
        let outcome = self.manager.load(name, &options.to_text()).await;
        if let Err(ManagerError::Refused(reason)) = &outcome
            && options.0.iter().any(|option| option.section == "Install")
            && self.manager.states(std::slice::from_ref(name)).await?.iter().all(|it| it.load == "loaded")
        {
            tracing::warn!(unit = %name, %reason, "unit is not enabled");
            return Ok(());
        }
        outcome
    }

    fn note_launched(&mut self, name: &UnitName, launched: bool) -> anyhow::Result<()> {
        if let Some(has) = self.ledger.units().get(name).cloned() {
            self.ledger.set(name, Loaded { launched, ..has })?;
        }
        Ok(())
    }

    /// Writes the states that the store does not have yet, all under the present lease.
    async fn publish(
        &mut self,
        reports: &mut Reports,
        refused: &BTreeMap<UnitName, StateRecord>,
    ) -> Result<(), RegistryError> {
        let Some(lease) = self.lease.borrow_and_update().clone() else { return Ok(()) };
        if reports.published_under != lease.id() {
            // A lease may outlive a session, and a restore brings back older states.
            reports.published = self.registry.states_under(&self.machine, &lease).await?;
            let down = reports.published.values_mut().filter(|state| state.active != "active");
            down.for_each(|state| (state.since, state.reason) = Default::default());
            reports.published_under = lease.id();
        }
        let names: Vec<UnitName> = self.ledger.units().keys().cloned().collect();
        let statuses = match self.manager.states(&names).await {
            Ok(statuses) => statuses,
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(machine = %self.machine, error, "states of units are not known");
                return Ok(());
            }
        };
        let mut states: BTreeMap<UnitName, StateRecord> =
            names.into_iter().zip(statuses).map(|(name, status)| self.state(name, status)).collect();
        reports.crashes.mark(&mut states, &mut self.manager).await;
        states.extend(refused.clone());
        let mut news: BTreeMap<UnitName, Option<StateRecord>> = states
            .iter()
            .filter(|(name, state)| reports.published.get(*name) != Some(*state))
            .map(|(name, state)| (name.clone(), Some(state.clone())))
            .collect();
        let gone = reports.published.keys().filter(|name| !states.contains_key(*name));
        news.extend(gone.map(|name| (name.clone(), None)));
        for (name, state) in news.iter_mut().filter_map(|(name, state)| Some((name, state.as_mut()?))) {
            if state.launched
                && state.active != "active"
                && !refused.contains_key(name)
                && let Ok(detail) = self.manager.detail(name).await
            {
                state.since = detail.since;
                state.reason = detail.reason;
            }
        }
        if !news.is_empty() {
            self.registry.publish_states(&self.machine, &news, &lease).await?;
            reports.published = states;
        }
        Ok(())
    }

    fn state(&self, name: UnitName, status: UnitStatus) -> (UnitName, StateRecord) {
        let has = self.ledger.units().get(&name);
        let waits = status.active == "inactive" && status.job == "start";
        let record = StateRecord {
            load: status.load,
            active: status.active,
            sub: status.sub,
            hash: has.map(|has| has.hash.clone()).unwrap_or_default(),
            launched: has.is_some_and(|has| has.launched),
            waits,
            ..StateRecord::default()
        };
        (name, record)
    }
}

/// The result of one pass over the machine's units.
#[derive(Default)]
struct Convergence {
    /// Whether any unit is still waiting: for its previous machine to release it, for its own stop to finish, or to be
    /// started again after its dependencies.
    waits: bool,
    /// Some unit was started.
    started: bool,
    /// The states of the units that the machine's own units keep from being loaded.
    refused: BTreeMap<UnitName, StateRecord>,
}

/// The machine's assignments, read from the store just before a start.
#[derive(Default)]
struct Owned {
    read_at: Option<Instant>,
    scheduled: BTreeMap<UnitName, (i64, AssignmentTarget)>,
    /// The revisions of the assignments that [`Owned::is_still_elsewhere`] has seen.
    checked: BTreeMap<UnitName, i64>,
}

impl Owned {
    async fn refresh(&mut self, registry: &Registry, machine: &str) -> Result<(), RegistryError> {
        if self.read_at.is_none_or(|read_at| read_at.elapsed() > FRESH) {
            self.read_at = Some(Instant::now());
            self.scheduled = registry.scheduled_on(machine).await?;
        }
        Ok(())
    }

    /// Returns whether a unit's previous machine has not released it yet.
    async fn is_still_elsewhere(
        &mut self,
        registry: &Registry,
        machine: &str,
        name: &UnitName,
    ) -> Result<bool, RegistryError> {
        self.refresh(registry, machine).await?;
        let Some((revision, target)) = self.scheduled.get(name) else { return Ok(false) };
        self.checked.insert(name.clone(), *revision);
        match &target.from {
            Some(from) => registry.is_told_of(from, name).await,
            None => Ok(false),
        }
    }

    /// Returns the fence (the revision of the assignment) of a unit that should run here. Returns `None` if the
    /// assignment has changed since [`Owned::is_still_elsewhere`] checked it.
    async fn fence(
        &mut self,
        registry: &Registry,
        machine: &str,
        name: &UnitName,
        target: TargetState,
    ) -> Result<Option<i64>, RegistryError> {
        self.refresh(registry, machine).await?;
        let assignment = self.scheduled.get(name).filter(|(_, it)| it.target == target);
        Ok(assignment
            .map(|(revision, _)| *revision)
            .filter(|revision| self.checked.get(name) == Some(revision)))
    }
}

fn learn(desired: &mut Desired, change: Change) {
    match change {
        Change::Schedule(_, name, Some(it)) => drop(desired.scheduled.insert(name, it)),
        Change::Schedule(_, name, None) => drop(desired.scheduled.remove(&name)),
        Change::Global(name, Some(it)) => drop(desired.global.insert(name, it)),
        Change::Global(name, None) => drop(desired.global.remove(&name)),
        Change::Metadata(_, key, Some(value)) => drop(desired.metadata.insert(key, value)),
        Change::Metadata(_, key, None) => drop(desired.metadata.remove(&key)),
        Change::Drain(_, draining) => desired.draining = draining,
        Change::Removed(_, removed) => desired.removed = removed,
        Change::Unit(..) | Change::Machine(..) | Change::State(..) => {}
    }
}

fn spec(name: &UnitName, assignment: &Assignment) -> Option<UnitSpec> {
    let placement = Placement::of(name, &assignment.options).ok()?;
    Some(UnitSpec { name: name.clone(), placement, target: TargetState::Launched })
}

/// Adds a unit to this machine in `cluster`, so that other units are checked against it.
fn settle(cluster: &mut Cluster, machine: &fleet_core::MachineId, name: &UnitName, assignment: &Assignment) {
    if let Some(spec) = spec(name, assignment) {
        cluster.set_unit(spec);
        cluster.set_assignment(name, Some(machine));
    }
}
