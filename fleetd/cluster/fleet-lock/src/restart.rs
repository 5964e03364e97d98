//! Describes a restart in progress and decides what it must wait for. This module does no I/O.

use fleet_registry::Snapshot;
use hostos_api::update::{Holder, LockClient};
use serde::{Deserialize, Serialize};

use crate::Slots;

/// How long a restart waits for units, in seconds. The limit applies twice: before the restart, while units move to
/// other machines, and afterwards, while units start again. It keeps a broken unit from blocking all updates.
const UNIT_TIMEOUT: u64 = 300;
/// The number of seconds after which an unscheduled unit is assumed to fit no machine.
const SCHEDULE_TIMEOUT: u64 = 10;

/// The stored state of a lock holder's restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Restart {
    pub(crate) holder: Holder,
    /// The holder's address, if it is a machine of the cluster.
    pub(crate) address: Option<String>,
    /// Whether this restart drains the machine, and must therefore end the drain afterwards. It is false if, for
    /// example, an administrator had already drained the machine.
    pub(crate) drains: bool,
    /// The units that were active on the machine.
    units: Vec<String>,
    /// The global units among `units`, which do not move.
    global_units: Vec<String>,
    /// The slots whose swarm tasks ran on the machine. Version 0.3.0 does not record them.
    slots: Option<Vec<String>>,
    /// The time at which the machine first reported that it is back.
    pub(crate) returned: Option<u64>,
}

impl Restart {
    pub(crate) fn new(client: &LockClient, cluster: &Snapshot, slots: &Slots, now: u64) -> Self {
        let id = &client.id;
        let machine = cluster.machines.get(id);
        let name = machine.map(|machine| &machine.hostname).filter(|name| !name.is_empty()).unwrap_or(id);
        let others_take_units =
            cluster.machines.keys().any(|other| other != id && !cluster.draining.contains(other));
        let active = cluster.states.iter().filter(|((_, on), state)| on == id && state.active == "active");
        let active = active.map(|((unit, _), _)| unit);
        Self {
            holder: Holder { client: client.clone(), name: name.clone(), since: now },
            address: machine.map(|machine| machine.public_ip.clone()),
            drains: machine.is_some() && others_take_units && !cluster.draining.contains(id),
            units: active.clone().map(ToString::to_string).collect(),
            global_units: active
                .filter(|unit| cluster.machine_of(unit).is_none())
                .map(ToString::to_string)
                .collect(),
            slots: Some(slots.running_on(id)),
            returned: None,
        }
    }

    /// Returns a unit that is still moving to another machine.
    pub(crate) fn moving_unit(&self, cluster: &Snapshot, now: u64) -> Option<&String> {
        if !self.waits_for_drain(now) {
            return None;
        }
        let waited = now.saturating_sub(self.holder.since);
        let is_moving = |unit: &&String| match scheduled_machine(cluster, unit) {
            Some(machine) => machine == self.holder.client.id || !is_active(cluster, unit, machine),
            None => waited < SCHEDULE_TIMEOUT && !self.global_units.contains(unit),
        };
        self.launched_units(cluster).find(is_moving)
    }

    pub(crate) fn waits_for_drain(&self, now: u64) -> bool {
        self.drains && now.saturating_sub(self.holder.since) < UNIT_TIMEOUT
    }

    pub(crate) fn waits_for_return(&self, now: u64) -> bool {
        self.returned.map_or(0, |returned| now.saturating_sub(returned)) < UNIT_TIMEOUT
    }

    /// Returns a unit that is not yet running again after the restart.
    pub(crate) fn missing_unit(&self, cluster: &Snapshot, now: u64) -> Option<&String> {
        if !self.waits_for_return(now) {
            return None;
        }
        let is_missing = |unit: &&String| {
            !is_active(cluster, unit, scheduled_machine(cluster, unit).unwrap_or(&self.holder.client.id))
        };
        self.launched_units(cluster).find(is_missing)
    }

    /// Returns a swarm task that has not stopped yet, or whose replacement is still starting.
    pub(crate) fn moving_task(&self, slots: &Slots, now: u64) -> Option<String> {
        if !self.waits_for_drain(now) {
            return None;
        }
        let mut own = self.own_slots(slots).into_iter();
        own.find(|name| slots.is_moving(name, &self.holder.client.id))
    }

    /// Returns a swarm task that is not yet running again after the restart.
    pub(crate) fn missing_task(&self, slots: &Slots, now: u64) -> Option<String> {
        if !self.waits_for_return(now) {
            return None;
        }
        let mut own = self.own_slots(slots).into_iter();
        own.find(|name| slots.is_missing(name))
    }

    fn own_slots(&self, slots: &Slots) -> Vec<String> {
        match &self.slots {
            Some(recorded) => recorded.clone(),
            None if self.drains => slots.evicted_from(&self.holder.client.id),
            None => Vec::new(),
        }
    }

    /// Returns the machine's units, except those that a user has since stopped or destroyed.
    fn launched_units<'a>(&'a self, cluster: &Snapshot) -> impl Iterator<Item = &'a String> {
        self.units.iter().filter(|name| {
            let unit = name.parse::<fleet_unit::UnitName>().ok().and_then(|name| cluster.units.get(&name));
            unit.is_some_and(|unit| unit.target == fleet_unit::TargetState::Launched)
        })
    }
}

fn scheduled_machine<'a>(cluster: &'a Snapshot, unit: &str) -> Option<&'a str> {
    cluster.machine_of(&unit.parse().ok()?)
}

fn is_active(cluster: &Snapshot, unit: &str, machine: &str) -> bool {
    let state = unit.parse().ok().and_then(|unit| cluster.states.get(&(unit, machine.to_owned())));
    state.is_some_and(|state| state.active == "active")
}
