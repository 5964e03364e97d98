//! The latest report from every source. When a source fails, its last report is kept, so that unreachable objects stay
//! on the page.

mod fleet;

use std::collections::{BTreeMap, BTreeSet};

use fleet_api::autoscale::Autoscaler;
use fleet_api::health::Problem;
use fleet_registry::{Change, Snapshot};

use crate::collect::engine::Container;
use crate::collect::members::StoreMember;
use crate::collect::swarm::{Swarm, SwarmReading};
use crate::{KubernetesProblem, Millis, PortAccess, Status, Topology};
pub(crate) use fleet::Fleet;

/// The disk usage, in percent, above which a disk needs attention.
const FULL_DISK: u8 = 90;

/// What a collector reports. Where a variant has a string before its value, that string is a machine id.
pub(crate) enum Observation {
    /// A new topology, and the machines whose engines are followed.
    Topology(Topology, BTreeSet<String>),
    Registry(Snapshot),
    RegistryChanged(Vec<Change>),
    RegistryFailed(String),
    StoreIsSlow(bool),
    Joined(Vec<fleet_join::Member>),
    StoreMembers(Vec<StoreMember>),
    Autoscalers(Vec<Autoscaler>),
    Engine(String, EngineChange),
    Swarm(String, SwarmReading),
    Disk(String, u8),
    Kubernetes(Vec<KubernetesProblem>),
    Volumes(volume_health::Listing),
    /// The problems that fleetd reports, by machine.
    Problems(BTreeMap<String, Vec<Problem>>),
}

pub(crate) enum EngineChange {
    Connected(Vec<Container>),
    Changed(Box<Container>),
    Removed(String),
    Failed { error: String, last_seen: Option<Millis> },
    Probed(Option<Status>),
    Problem(String),
    Ports(PortAccess),
}

#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) topology: Topology,
    pub(crate) fleet: Fleet,
    /// The members of the store, or `None` until the first poll has ended.
    pub(crate) store_members: Option<Vec<StoreMember>>,
    pub(crate) store_is_slow: bool,
    pub(crate) autoscalers: Vec<Autoscaler>,
    pub(crate) engines: BTreeMap<String, Engine>,
    /// The usage of full disks in percent, by machine.
    pub(crate) full_disks: BTreeMap<String, u8>,
    /// The problems that fleetd reports, by machine.
    pub(crate) problems: BTreeMap<String, Vec<Problem>>,
    pub(crate) kubernetes: Vec<KubernetesProblem>,
    pub(crate) volumes: volume_health::Listing,
}

#[derive(Default)]
pub(crate) struct Engine {
    pub(crate) connected: bool,
    /// The reason why the engine does not answer. It is `None` if the engine answers, and also while the first attempt
    /// to reach it is in progress.
    pub(crate) error: Option<String>,
    /// The time of the engine's last answer, if it no longer answers.
    pub(crate) last_seen: Option<Millis>,
    pub(crate) diagnosis: Option<Status>,
    /// The problem that the engine reports, in whole sentences.
    pub(crate) problem: String,
    pub(crate) containers: BTreeMap<String, Container>,
    /// How the machine's published ports are reached, or `None` if the dashboard runs on a cluster member.
    pub(crate) ports: Option<PortAccess>,
    pub(crate) swarm: Option<Swarm>,
    /// Whether the last read of the swarm failed, or `None` before the first read.
    pub(crate) swarm_failed: Option<bool>,
    /// When `swarm` last changed.
    pub(crate) swarm_changed: Millis,
}

impl Observed {
    /// Applies an observation, and returns whether the rows may have changed.
    pub(crate) fn apply(&mut self, observation: Observation, now: Millis) -> bool {
        match observation {
            Observation::Topology(topology, followed) => self.set_topology(topology, followed),
            Observation::Registry(snapshot) => self.fleet.reset(snapshot, now),
            Observation::RegistryChanged(changes) => {
                changes.into_iter().for_each(|it| self.fleet.apply(it, now))
            }
            Observation::RegistryFailed(error) => self.fleet.error = Some(error),
            Observation::StoreIsSlow(is_slow) => return replace(&mut self.store_is_slow, is_slow),
            Observation::Joined(members) => {
                self.fleet.joined = members.into_iter().map(|it| (it.machine_id.clone(), it)).collect();
            }
            Observation::StoreMembers(members) => return replace(&mut self.store_members, Some(members)),
            Observation::Problems(problems) => return replace(&mut self.problems, problems),
            Observation::Kubernetes(problems) => return replace(&mut self.kubernetes, problems),
            Observation::Volumes(listing) => {
                // Backups age even while the listing stays the same.
                return replace(&mut self.volumes, listing) || !self.volumes.volumes.is_empty();
            }
            Observation::Autoscalers(autoscalers) => self.autoscalers = autoscalers,
            Observation::Engine(id, change) => {
                return self.engines.get_mut(&id).is_some_and(|it| it.apply(change));
            }
            Observation::Swarm(id, reading) => {
                return self.engines.get_mut(&id).is_some_and(|it| it.set_swarm(reading, now));
            }
            Observation::Disk(id, percent) if percent < FULL_DISK => {
                return self.full_disks.remove(&id).is_some();
            }
            Observation::Disk(id, percent) => return self.full_disks.insert(id, percent) != Some(percent),
        }
        true
    }

    fn set_topology(&mut self, topology: Topology, followed: BTreeSet<String>) {
        let name = |it: &Topology| it.cluster.as_ref().map(|cluster| cluster.name.clone());
        if name(&topology) != name(&self.topology) {
            (self.fleet, self.store_members, self.autoscalers, self.problems) = Default::default();
            self.store_is_slow = false;
            self.kubernetes.clear();
            self.volumes = volume_health::Listing::default();
        }
        self.engines.retain(|id, _| followed.contains(id));
        for id in followed {
            self.engines.entry(id).or_default();
        }
        self.topology = topology;
    }

    /// Returns a machine's display name.
    pub(crate) fn name_of<'a>(&'a self, id: &'a str) -> &'a str {
        let names = [
            self.topology.machines.get(id).map(|it| &it.name),
            self.fleet.machines.get(id).map(|it| &it.hostname),
            self.fleet.joined.get(id).and_then(|it| it.names.first()),
        ];
        names.into_iter().flatten().find(|name| !name.is_empty()).map_or(id, String::as_str)
    }
}

impl Engine {
    fn apply(&mut self, change: EngineChange) -> bool {
        match change {
            EngineChange::Connected(containers) => {
                self.containers = containers.into_iter().map(|it| (it.id.clone(), it)).collect();
                self.connected = true;
                self.error = None;
                self.diagnosis = None;
                self.last_seen = None;
            }
            EngineChange::Changed(container) => {
                drop(self.containers.insert(container.id.clone(), *container))
            }
            EngineChange::Removed(id) => drop(self.containers.remove(&id)),
            EngineChange::Failed { error, last_seen } => {
                self.connected = false;
                self.last_seen = last_seen.or(self.last_seen);
                return replace(&mut self.error, Some(error));
            }
            EngineChange::Problem(problem) => return replace(&mut self.problem, problem),
            EngineChange::Ports(access) => return replace(&mut self.ports, Some(access)),
            EngineChange::Probed(status) => return replace(&mut self.diagnosis, status),
        }
        true
    }

    fn set_swarm(&mut self, reading: SwarmReading, now: Millis) -> bool {
        let swarm = match reading {
            SwarmReading::Failed => return replace(&mut self.swarm_failed, Some(true)),
            SwarmReading::NotAManager => None,
            SwarmReading::Read(swarm) => Some(swarm),
        };
        let changed = replace(&mut self.swarm, swarm);
        if changed {
            self.swarm_changed = now;
        }
        replace(&mut self.swarm_failed, Some(false)) || changed
    }
}

/// Stores `value` in `slot`, and returns whether that changed it.
fn replace<T: PartialEq>(slot: &mut T, value: T) -> bool {
    std::mem::replace(slot, value) != *slot
}
