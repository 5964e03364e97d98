//! Tests the planner in a simulation with random file edits, outages, and runs that are killed during or after a step.
//!
//! The simulated commands never refuse to run, so only the plan protects the quorum. The quorum is checked after each
//! part of a step.

use std::collections::BTreeMap;

use cluster_core::quorum::is_majority;
use machine_types::MachineName;
use rand::rngs::StdRng;
use rand::seq::{IndexedMutRandom as _, IndexedRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::plan;
use crate::{Change, Desired, DesiredMachine, Kind, Object, Observed, ObservedMachine, Role, State, Step};

const OPTIONS: [(&str, Change); 4] = [
    ("engine-opt", Change::Live),
    ("memory", Change::Restart),
    ("ignition", Change::Reinstall),
    ("size", Change::Replace),
];
const KINDS: [Kind; 3] = [Kind::Address, Kind::Unit, Kind::Stack];
const MAX_RUNS: usize = 400;

#[test]
fn random_edits_converge_despite_crashes_and_keep_the_quorum() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = number("APPLY_SEED", 0);
    for seed in first..first + number("APPLY_SEEDS", 150) {
        assert!(
            std::panic::catch_unwind(|| history(seed)).is_ok(),
            "APPLY_SEED={seed} APPLY_SEEDS=1 repeats this"
        );
    }
}

fn history(seed: u64) {
    let mut world = World {
        random: StdRng::seed_from_u64(seed),
        file: Desired { listed: KINDS.into(), ..Desired::default() },
        machines: BTreeMap::new(),
        objects: Vec::new(),
        prune: false,
        crash_rate: 0.0,
    };
    for _ in 0..12 {
        for _ in 0..world.random.random_range(1..8) {
            world.edit();
        }
        world.outage();
        world.prune = world.random.random();
        world.crash_rate = *[0.0, 0.2].choose(&mut world.random).unwrap();
        // Either crash after each step, or run whole plans. The later steps of a whole plan rely on the planner's count
        // of voters.
        let steps = if world.random.random() { 1 } else { usize::MAX };
        if world.random.random() {
            world.converge(steps);
        } else {
            // Run only once, so that the next edit follows an interrupted run.
            world.run(steps);
        }
    }
    // With three managers and no broken machine, the planner must be able to make every change.
    world
        .machines
        .values_mut()
        .filter(|it| matches!(it.state, State::Down | State::Unknown))
        .for_each(|it| set_state(it, State::Stopped));
    for name in ["x", "y", "z"] {
        world.file.machines.push(new_machine(name.parse().unwrap(), Role::Manager));
    }
    world.prune = true;
    world.converge(1);
    world.assert_matches_file();
}

struct World {
    random: StdRng,
    file: Desired,
    machines: BTreeMap<MachineName, ObservedMachine>,
    objects: Vec<Object>,
    prune: bool,
    /// The probability of a crash after a part of a step.
    crash_rate: f64,
}

struct Crash;

impl World {
    fn edit(&mut self) {
        let random = &mut self.random;
        let Desired { machines, objects, .. } = &mut self.file;
        let name: MachineName = format!("m{}", random.random_range(0..7)).parse().unwrap();
        let role = if random.random_bool(0.6) { Role::Manager } else { Role::Worker };
        let value = random.random_range(0..3).to_string();
        let key = OPTIONS.choose(random).unwrap().0.to_owned();
        let kind = *KINDS.choose(random).unwrap();
        match (random.random_range(0..9), machines.iter().position(|it| it.name == name)) {
            (0, _) => machines.iter_mut().for_each(|it| it.release = Some(value.clone())),
            (1, _) => machines.iter_mut().for_each(|it| drop(it.options.insert(key.clone(), value.clone()))),
            (2, _) => {
                objects.retain(|it| it.kind != kind);
                objects.push(Object::new(kind, key, value));
            }
            (_, None) => machines.push(new_machine(name.clone(), role)),
            (3, Some(at)) => machines[at].role = role,
            (4, Some(at)) => machines[at].labels = Some([(key, value)].into()),
            (5, Some(at)) => drop(machines[at].options.insert(key, value)),
            (_, Some(at)) => drop(machines.remove(at)),
        }
        // The parser refuses a file without a manager.
        if machines.iter().all(|it| it.role != Role::Manager) {
            machines.retain(|it| it.name != name);
            machines.push(new_machine(name, Role::Manager));
        }
    }

    fn outage(&mut self) {
        // The store refuses a demotion that has become unsafe, which is not simulated.
        if self.machines.values().any(|it| it.votes && it.role == Role::Worker) {
            return;
        }
        let state =
            *[State::Running, State::Stopped, State::Down, State::Unknown].choose(&mut self.random).unwrap();
        let mut machines: Vec<_> = self
            .machines
            .values_mut()
            .filter(|it| matches!(it.state, State::Running | State::Down | State::Unknown))
            .collect();
        if let Some(machine) = machines.choose_mut(&mut self.random) {
            set_state(machine, state);
        }
    }

    fn observe(&self) -> Observed {
        let (serving, voters) = self.votes();
        Observed {
            machines: self.machines.values().cloned().collect(),
            voters,
            serving,
            objects: self.objects.clone(),
        }
    }

    fn votes(&self) -> (usize, usize) {
        let all = || self.machines.values();
        (all().filter(|it| it.serves).count(), all().filter(|it| it.votes).count())
    }

    fn has_quorum(&self) -> bool {
        let (serving, voters) = self.votes();
        is_majority(serving, voters)
    }

    fn converge(&mut self, steps: usize) {
        // `rmachine apply` gives up after eight plans.
        let limit = if steps > 1 && self.crash_rate == 0.0 { 8 } else { MAX_RUNS };
        assert!((0..limit).any(|_| self.run(steps)), "{:?}", plan(&self.file, &self.observe(), self.prune));
        if plan(&self.file, &self.observe(), self.prune).notes.is_empty() {
            self.assert_matches_file();
        }
    }

    /// Computes a new plan and performs at most `steps` of its steps. Returns whether the plan was empty.
    fn run(&mut self, steps: usize) -> bool {
        let plan = plan(&self.file, &self.observe(), self.prune);
        for step in plan.steps.iter().take(steps) {
            let is_first = self.votes().1 == 0
                && matches!(step, Step::Create { role: Role::Manager, .. } | Step::Remove { .. });
            assert!(self.has_quorum() || is_first || matches!(step, Step::Start(_)), "{step} needs a quorum");
            if self.perform(step).is_err() {
                break;
            }
        }
        plan.steps.is_empty()
    }

    fn perform(&mut self, step: &Step) -> Result<(), Crash> {
        let destroys = matches!(step, Step::Remove { .. } | Step::Reinstall { .. } | Step::Delete(..));
        assert!(self.prune || !destroys, "{step}");
        match step {
            Step::Start(names) => names.iter().try_for_each(|name| self.enter(name, State::Running)),
            Step::Create { names, role } => names.iter().try_for_each(|name| self.create(name, *role)),
            Step::Join { name, role } => self.join(name, *role),
            Step::SetRole { name, role } => {
                self.part(name, |it| it.role = *role)?;
                self.part(name, |it| set_role(it, *role))
            }
            Step::Label { name, labels } => {
                assert!(self.prune || self.machines[name].labels.keys().all(|key| labels.contains_key(key)));
                self.part(name, |it| it.labels.clone_from(labels))
            }
            Step::Set { name, keys } => self.set(name, keys),
            Step::SetAndRestart { name, keys } => {
                self.enter(name, State::Stopped)?;
                self.set(name, keys)?;
                self.enter(name, State::Running)
            }
            Step::Upgrade { name, to, .. } => {
                self.part(name, |it| it.is_upgrading = true)?;
                self.enter(name, State::Stopped)?;
                self.part(name, |it| it.release = Some(to.clone()))?;
                self.enter(name, State::Running)?;
                self.part(name, |it| it.is_upgrading = false)
            }
            Step::Reinstall { name, .. } => {
                let role = if self.machines[name].votes { Role::Manager } else { Role::Worker };
                self.remove(name)?;
                self.create(name, role)
            }
            Step::Remove { name, .. } => self.remove(name),
            Step::Add(kind, name) | Step::Update(kind, name) | Step::Delete(kind, name) => {
                let is_it = |it: &Object| it.kind == *kind && it.name == *name;
                self.objects.retain(|it| !is_it(it));
                self.objects.extend(self.file.objects.iter().find(|it| is_it(it)).cloned());
                Ok(())
            }
        }
    }

    fn create(&mut self, name: &MachineName, role: Role) -> Result<(), Crash> {
        let wanted = self.wanted(name);
        let mut new = ObservedMachine::new(name.clone(), Role::Worker);
        new.state = State::Unfinished;
        new.options =
            OPTIONS.map(|(key, change)| (key.to_owned(), (wanted.options[key].clone(), change))).into();
        new.release = wanted.release;
        // An unfinished machine keeps the options with which it began.
        assert_eq!(self.machines.entry(name.clone()).or_insert(new).state, State::Unfinished);
        self.enter(name, State::Unfinished)?;
        // The initial member votes from its start.
        if self.votes().1 == 0 {
            self.part(name, |it| set_role(it, role))?;
        }
        self.enter(name, State::Joining)?;
        let role = if self.machines[name].votes { Role::Manager } else { role };
        self.join(name, role)
    }

    fn join(&mut self, name: &MachineName, role: Role) -> Result<(), Crash> {
        self.enter(name, State::Joining)?;
        self.part(name, |it| set_role(it, role))?;
        self.enter(name, State::Running)
    }

    fn remove(&mut self, name: &MachineName) -> Result<(), Crash> {
        assert_ne!(self.machines[name].state, State::Unknown);
        self.part(name, |it| {
            set_role(it, Role::Worker);
            if it.state != State::Unfinished {
                it.state = State::Departed;
            }
        })?;
        self.machines.remove(name);
        Ok(())
    }

    fn set(&mut self, name: &MachineName, keys: &[String]) -> Result<(), Crash> {
        let wanted = self.wanted(name).options;
        self.part(name, |it| {
            keys.iter().for_each(|key| it.options.get_mut(key).unwrap().0.clone_from(&wanted[key]))
        })
    }

    fn enter(&mut self, name: &MachineName, state: State) -> Result<(), Crash> {
        self.part(name, |it| set_state(it, state))
    }

    /// Performs one atomic part of a step.
    fn part(&mut self, name: &MachineName, change: impl FnOnce(&mut ObservedMachine)) -> Result<(), Crash> {
        let had_quorum = self.has_quorum();
        change(self.machines.get_mut(name).unwrap());
        let only_manager_restarts = self.votes().1 == 1 && self.machines[name].state == State::Stopped;
        assert!(self.has_quorum() || !had_quorum || only_manager_restarts, "{name} has cost the quorum");
        if self.random.random_bool(self.crash_rate) { Err(Crash) } else { Ok(()) }
    }

    fn wanted(&self, name: &MachineName) -> DesiredMachine {
        self.file.machines.iter().find(|it| it.name == *name).unwrap().clone()
    }

    fn assert_matches_file(&self) {
        assert_eq!(self.machines.len(), self.file.machines.len());
        for wanted in &self.file.machines {
            let found = &self.machines[&wanted.name];
            assert_eq!((found.state, found.role, found.is_upgrading), (State::Running, wanted.role, false));
            assert_eq!((found.serves, &found.release), (wanted.role == Role::Manager, &wanted.release));
            assert!(wanted.labels.iter().all(|labels| *labels == found.labels));
            assert!(wanted.options.iter().all(|(key, value)| found.options[key].0 == *value));
        }
        assert_eq!(self.objects.len(), self.file.objects.len());
        assert!(self.objects.iter().all(|object| self.file.objects.contains(object)));
    }
}

fn new_machine(name: MachineName, role: Role) -> DesiredMachine {
    let mut machine = DesiredMachine::new(name, 0, role);
    machine.options = OPTIONS.map(|(key, _)| (key.to_owned(), "0".to_owned())).into();
    machine.release = Some("0".into());
    machine
}

fn set_state(machine: &mut ObservedMachine, state: State) {
    machine.state = state;
    machine.serves = machine.votes && !matches!(state, State::Stopped | State::Down);
}

fn set_role(machine: &mut ObservedMachine, role: Role) {
    machine.role = role;
    machine.votes = role == Role::Manager;
    machine.serves = machine.votes;
}
