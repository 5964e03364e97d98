//! A simulated store, leader and machines, without real containers.
//!
//! The image decides what a container does: after running for one tick, `crash` fails and `batch` completes. `missing`
//! is rejected, and `unhealthy` fails while starting. With any other image, the container keeps running.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_api::agent::{Assignment, Presence};
use swarm_api::{Nanos, NodeSpec, SECOND, Swarm, TaskState, TaskStatus, Timestamp, UpdateState, format_id};
use swarm_core::admit::{find, networks, services};
use swarm_core::homes::Homes;
use swarm_core::volumes::requests::{Accepted, Requests};
use swarm_core::volumes::{Catalog, DataChange};
use swarm_core::{Change, Fleet, Inputs, Orchestrator, ServiceRecord, State, TaskRecord, render};

use crate::checker;
use crate::disks::Disks;

pub(crate) const GIB: i64 = 1 << 30;
pub(crate) const MEMORY: i64 = 4 * GIB;

pub(crate) struct World {
    pub(crate) state: State,
    /// The leader's steady clock.
    pub(crate) now: Timestamp,
    /// How far the leader's wall clock has been stepped since its election.
    pub(crate) clock_step: Nanos,
    pub(crate) fleet: Fleet,
    pub(crate) homes: Homes,
    pub(crate) catalog: Catalog,
    pub(crate) disks: Disks,
    /// Whether the leader ignores `homes` and `catalog`, as release 0.4.0 does.
    pub(crate) leader_is_older: bool,
    restarting: BTreeSet<String>,
    /// The assignments, keyed by machine and task like `containers`.
    pub(crate) assignments: BTreeMap<(String, String), Box<Assignment>>,
    pub(crate) containers: BTreeMap<(String, String), TaskState>,
    /// Machines that keep their lease but do nothing.
    pub(crate) stalled: BTreeSet<String>,
    /// The number of further steps that the leader writes before it dies.
    pub(crate) leader_dies_after: Option<usize>,
    pub(crate) revision: u64,
    leader: Orchestrator,
    /// The wake-up time that the last pass requested. As in the daemon, a pass runs only then or after a change.
    wake_at: Option<Timestamp>,
    ids: u128,
}

fn next_id(counter: &mut u128) -> String {
    *counter += 1;
    format_id(counter.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

pub(crate) fn replicas(count: u64) -> Value {
    json!({ "Mode.Replicated.Replicas": count })
}

pub(crate) fn image(name: &str) -> Value {
    json!({ "TaskTemplate.ContainerSpec.Image": name })
}

/// Mounts a volume that may be shared, so that any order of updates is allowed.
pub(crate) fn volume(name: &str) -> Value {
    let options = json!({ "Labels": { "rmachine.shared": "true" } });
    let mount = json!({ "Type": "volume", "Source": name, "Target": "/d", "VolumeOptions": options });
    json!({ "TaskTemplate.ContainerSpec.Mounts": [mount] })
}

pub(crate) fn seeds() -> impl Iterator<Item = u64> {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    (number("SWARM_SEED", 0)..)
        .take(number("SWARM_SEEDS", 20) as usize)
        .inspect(|seed| println!("seed {seed}"))
}

/// Sets fields, given by dotted paths.
pub(crate) fn patched<T: serde::de::DeserializeOwned>(mut value: Value, patches: &[Value]) -> T {
    for (path, field) in patches.iter().flat_map(|patch| patch.as_object().unwrap()) {
        *path.split('.').fold(&mut value, |value, key| &mut value[key]) = field.clone();
    }
    serde_json::from_value(value).unwrap()
}

impl World {
    /// Creates a swarm with the machines `m0`, `m1`, and so on.
    pub(crate) fn new(machines: usize) -> Self {
        let now = Timestamp(1000 * SECOND);
        let mut world = Self {
            state: State::default(),
            now,
            clock_step: 0,
            fleet: Fleet::default(),
            homes: Homes::new(),
            catalog: Catalog::default(),
            disks: Disks::default(),
            leader_is_older: false,
            restarting: BTreeSet::new(),
            assignments: BTreeMap::new(),
            containers: BTreeMap::new(),
            stalled: BTreeSet::new(),
            leader_dies_after: None,
            revision: 0,
            leader: Orchestrator::new(now),
            wake_at: None,
            ids: 0,
        };
        let initial = networks::initial(&Swarm::default(), &mut || next_id(&mut world.ids), now);
        world.write(initial.unwrap());
        (0..machines).for_each(|number| world.connect(&format!("m{number}")));
        world.lead();
        world
    }

    pub(crate) fn write(&mut self, changes: impl IntoIterator<Item = Change>) {
        self.revision += 1;
        self.wake_at = Some(self.now);
        for change in changes {
            match change {
                Change::Assignment(key, Some(assignment)) => drop(self.assignments.insert(key, assignment)),
                Change::Assignment(key, None) => drop(self.assignments.remove(&key)),
                change => self.state.apply(change, self.revision),
            }
        }
    }

    pub(crate) fn connect(&mut self, machine: &str) {
        let mut presence = Presence::default();
        presence.description.hostname = machine.to_owned();
        presence.description.resources.memory_bytes = MEMORY;
        self.write([Change::Presence(machine.to_owned(), Some(presence))]);
    }

    /// Expires a machine's lease, while its containers keep running.
    pub(crate) fn disconnect(&mut self, machine: &str) {
        self.write([Change::Presence(machine.to_owned(), None)]);
    }

    /// Shuts a machine down cleanly: it announces the shutdown and stops its containers.
    pub(crate) fn shut_down(&mut self, machine: &str) {
        let presence = Presence { engine_down: true, ..self.state.presence(machine).unwrap().clone() };
        self.write([Change::Presence(machine.to_owned(), Some(presence))]);
        let own = self.containers.iter_mut().filter(|(key, state)| key.0 == machine && !state.is_terminal());
        own.for_each(|(_, state)| *state = TaskState::Shutdown);
        self.run(2);
        self.disconnect(machine);
    }

    /// Gives the restart lock to `holder` and drains that machine, or releases the lock if `holder` is `None`.
    pub(crate) fn set_lock(&mut self, holder: Option<&str>) {
        self.restarting = holder.into_iter().map(str::to_owned).collect();
        self.fleet.draining.clone_from(&self.restarting);
        self.write([]);
    }

    pub(crate) fn edit_node(&mut self, machine: &str, patch: Value) {
        let mut node = self.state.nodes[machine].clone();
        node.spec = patched::<NodeSpec>(json!(node.spec), &[patch]);
        self.write([Change::Node(machine.to_owned(), Some(node))]);
    }

    pub(crate) fn create_network(&mut self, spec: Value) -> String {
        let id = next_id(&mut self.ids);
        self.write(networks::create(&self.state, id.clone(), patched(json!({}), &[spec]), self.now).unwrap());
        id
    }

    pub(crate) fn create(&mut self, name: &str, patches: &[Value]) {
        let spec = patched(patched(json!({ "Name": name }), &[image("v1")]), patches);
        let service = services::create(&self.state, next_id(&mut self.ids), spec, String::new(), self.now);
        self.store(service.unwrap());
    }

    pub(crate) fn update(&mut self, name: &str, patches: &[Value]) {
        let old = self.service(name);
        self.store(
            services::update(&self.state, old, patched(json!(old.spec), patches), String::new(), self.now)
                .unwrap(),
        );
    }

    pub(crate) fn store(&mut self, service: ServiceRecord) {
        self.write([Change::Service(service.id.clone(), Some(Box::new(service)))]);
    }

    /// Stores a service as release 0.5.0 stored one without a label.
    pub(crate) fn forget_default(&mut self, name: &str) {
        let mut service = self.service(name).clone();
        service.spec.labels.clear();
        self.store(service);
    }

    /// Makes an operator's request about a volume, and returns the message of a refusal.
    pub(crate) fn request(
        &mut self,
        check: impl FnOnce(Requests<'_>) -> swarm_core::admit::Result<Accepted>,
    ) -> Result<(), String> {
        let mut new_id = || next_id(&mut self.ids);
        let accepted = check(Requests::new(&self.state, &self.homes, &self.catalog, &mut new_id, self.now));
        self.write_data(accepted.map_err(|error| error.message)?.changes);
        Ok(())
    }

    fn write_data(&mut self, changes: Vec<DataChange>) {
        fn set<T>(map: &mut BTreeMap<String, T>, key: String, value: Option<T>) {
            map.remove(&key);
            map.extend(value.map(|value| (key, value)));
        }
        self.write([]);
        for change in changes {
            match change {
                DataChange::Home(slot, home) => set(&mut self.homes, slot, home),
                DataChange::Volume(id, volume) => set(&mut self.catalog.volumes, id, volume.map(|it| *it)),
                DataChange::Forgotten(id, forgotten) => set(&mut self.catalog.forgotten, id, forgotten),
                DataChange::Replicated(id, record) => {
                    set(&mut self.catalog.replicated, id, record.map(|it| *it))
                }
                other => panic!("{other:?} is not simulated"),
            }
        }
        let places: BTreeSet<_> = self.catalog.volumes.values().map(|it| (&it.machine, &it.name)).collect();
        assert_eq!(places.len(), self.catalog.volumes.len(), "two records name one directory");
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.write([Change::Service(self.service(name).id.clone(), None)]);
    }

    /// `docker service rm`, then `create` with the same spec.
    pub(crate) fn create_again(&mut self, name: &str) {
        let spec = self.service(name).spec.clone();
        self.remove(name);
        let service = services::create(&self.state, next_id(&mut self.ids), spec, String::new(), self.now);
        self.store(service.unwrap());
    }

    pub(crate) fn service(&self, name: &str) -> &ServiceRecord {
        find::service(&self.state, name).unwrap()
    }

    pub(crate) fn update_state(&self, name: &str) -> Option<UpdateState> {
        render::update_status(&self.state, self.service(name)).map(|status| status.state)
    }

    /// Returns a service's tasks in `state`, ordered by slot and then oldest first.
    pub(crate) fn tasks(&self, name: &str, state: TaskState) -> Vec<&TaskRecord> {
        let tasks = self
            .state
            .tasks
            .values()
            .filter(|task| task.service_name == name && self.state.status(task).state == state);
        let mut tasks: Vec<_> = tasks.map(Box::as_ref).collect();
        tasks.sort_by_key(|task| (&task.slot, task.created_at));
        tasks
    }

    /// Lists a service's running tasks as `IMAGE@MACHINE`, sorted and separated by spaces.
    pub(crate) fn running(&self, name: &str) -> String {
        let describe = |task: &TaskRecord| {
            format!("{}@{}", task.spec.container_spec.as_ref().unwrap().image, task.machine.as_ref().unwrap())
        };
        let mut running: Vec<_> = self.tasks(name, TaskState::Running).into_iter().map(describe).collect();
        running.sort();
        running.join(" ")
    }

    pub(crate) fn why(&self, name: &str) -> Vec<String> {
        swarm_core::explain::explain(&self.state, name, &self.fleet.reserved, self.now).unwrap().lines
    }

    pub(crate) fn run(&mut self, seconds: usize) {
        self.run_checking(seconds, |_| ());
    }

    /// Runs the simulation at four ticks a second, and calls `check` after each tick. A container advances by one state
    /// per tick.
    pub(crate) fn run_checking(&mut self, seconds: usize, mut check: impl FnMut(&mut Self)) {
        for _ in 0..seconds * 4 {
            self.now = self.now + SECOND / 4;
            self.lead();
            self.run_machines();
            self.disks.write(&self.containers);
            check(self);
        }
    }

    /// Elects a new leader, whose monotonic clock starts at the wall-clock time.
    pub(crate) fn elect(&mut self) {
        self.now = self.now + std::mem::take(&mut self.clock_step);
        self.leader = Orchestrator::new(self.now);
        self.wake_at = Some(self.now);
    }

    /// Elects the first leader after an outage of the store.
    pub(crate) fn elect_after_outage(&mut self) {
        self.leader = Orchestrator::new(self.now + 5 * SECOND);
        self.wake_at = Some(self.now);
    }

    pub(crate) fn set_heartbeat(&mut self, period: Nanos) {
        let mut swarm = Swarm::default();
        swarm.spec.dispatcher.heartbeat_period = period;
        self.write([Change::Cluster(Some(Box::new(swarm)))]);
    }

    /// Ends the containers that run.
    pub(crate) fn end_containers(&mut self, end: TaskState) {
        self.containers
            .values_mut()
            .filter(|state| **state == TaskState::Running)
            .for_each(|state| *state = end);
    }

    fn lead(&mut self) {
        for _ in 0..20 {
            if self.wake_at.is_none_or(|time| time > self.now) {
                return;
            }
            let inputs = Inputs { now: self.now, fleet: &self.fleet, new_id: &mut || next_id(&mut self.ids) };
            let date = self.now + self.clock_step;
            self.leader.set_restarting(self.restarting.clone());
            let (data, plan) = if self.leader_is_older {
                (Vec::new(), self.leader.plan_dated(&self.state, inputs, date))
            } else {
                self.leader.plan_with_volumes(&self.state, &self.homes, &self.catalog, inputs, date)
            };
            self.wake_at = plan.wake_at;
            for step in data {
                self.write_data(step);
                if self.leader_dies() {
                    return self.elect();
                }
            }
            for step in plan.steps {
                checker::check_step(&self.state, &step);
                self.write(step);
                checker::check_state(self);
                if self.leader_dies() {
                    return self.elect();
                }
            }
        }
        panic!("the leader never comes to rest");
    }

    /// Counts one written step, and returns whether it was the leader's last.
    fn leader_dies(&mut self) -> bool {
        let dies = self.leader_dies_after == Some(0);
        self.leader_dies_after = self.leader_dies_after.and_then(|steps| steps.checked_sub(1));
        dies
    }

    fn follow_volumes(&mut self) {
        let working: Vec<_> = self.state.presences.keys().filter(|it| !self.stalled.contains(*it)).collect();
        let mut has_reported = false;
        for machine in working.iter().filter(|machine| !self.state.removed.contains(**machine)) {
            has_reported |= self.disks.follow(&mut self.catalog, machine, &working);
        }
        if has_reported {
            self.write([]);
        }
    }

    fn run_machines(&mut self) {
        self.follow_volumes();
        let works =
            |machine: &String| self.state.presences.contains_key(machine) && !self.stalled.contains(machine);
        self.containers.retain(|key, _| !works(&key.0) || self.assignments.contains_key(key));
        let mut reports = Vec::new();
        for (key, assignment) in self.assignments.iter().filter(|(key, _)| works(&key.0)) {
            let state = self.containers.entry(key.clone()).or_insert(TaskState::Assigned);
            let is_new = *state == TaskState::Assigned;
            *state = next_state(*state, assignment);
            if is_new && *state == TaskState::Ready && !self.disks.mount(&self.catalog, &key.0, assignment) {
                *state = TaskState::Rejected;
            }
            // The image `only/x86_64` has no manifest for other architectures.
            let own = &self.state.presences[&key.0].description.platform.architecture;
            let mut err = String::new();
            if assignment.container.image.strip_prefix("only/").is_some_and(|only| only != own) {
                *state = TaskState::Rejected;
                err = format!("no matching manifest for {own}");
            }
            if self.state.status(&self.state.tasks[&key.1]).state < *state {
                reports.push(Change::Report(
                    key.clone(),
                    Some(TaskStatus { state: *state, err, ..TaskStatus::default() }),
                ));
            }
        }
        if !reports.is_empty() {
            self.write(reports);
        }
    }
}

fn next_state(state: TaskState, assignment: &Assignment) -> TaskState {
    use TaskState::*;
    match (state, assignment.desired, assignment.container.image.as_str()) {
        _ if state.is_terminal() => state,
        (_, Shutdown, _) => Shutdown,
        (Assigned, _, "missing") => Rejected,
        (Assigned, ..) => Ready,
        (Ready, Running, _) => Starting,
        (Starting, _, "unhealthy") | (Running, _, "crash") => Failed,
        (Starting, ..) => Running,
        (Running, _, "batch") => Complete,
        _ => state,
    }
}
