//! Tests rollouts against a simulated store and machine, with managers that may be replaced at any time.
//!
//! A version's command determines its behaviour: `exits` and `fails` end a second after the start, `hangs` never
//! becomes ready, and any other command keeps running.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_api::rollout::Update;
use fleet_api::{Outcome, Unit, UnitReport, UnitState, Why};
use fleet_unit::UnitOptions;
use rand::prelude::*;

use crate::{Cluster, Rollout, Step, Timers};

const TEMPLATE: &str = "w@.service";
const TICK: Duration = Duration::from_millis(500);

#[derive(Default)]
struct World {
    /// The content of each unit, and when it was written.
    units: BTreeMap<String, (UnitOptions, Duration)>,
    previous: UnitOptions,
    record: String,
    timers: Timers,
    now: Duration,
}

fn version(command: &str) -> UnitOptions {
    UnitOptions::parse(&format!("[Service]\nExecStart={command}\n")).unwrap()
}

impl World {
    fn new(instances: usize) -> Self {
        let names = (1..=instances).map(|number| format!("w@{number}.service")).chain([TEMPLATE.to_owned()]);
        let units = names.map(|name| (name, (version("v1"), Duration::ZERO))).collect();
        Self { units, previous: version("v1"), now: TICK * 10, ..Self::default() }
    }

    fn outcome(&self, name: &str) -> (Outcome, &'static str) {
        let (options, since) = &self.units[name];
        match (options.0[0].value.as_str(), (self.now - *since).as_secs()) {
            (_, 0) | ("hangs", _) => (Outcome::Starting, "activating"),
            ("exits", 2..) => (Outcome::Finished, "inactive"),
            ("fails", 2..) => (Outcome::Failed, "failed"),
            _ => (Outcome::Running, "active"),
        }
    }

    fn instances(&self) -> impl Iterator<Item = &String> {
        self.units.keys().filter(|name| *name != TEMPLATE)
    }

    fn versions(&self) -> Vec<&str> {
        self.instances().map(|name| self.units[name].0.0[0].value.as_str()).collect()
    }

    fn cluster(&self) -> Cluster {
        let units = self.units.iter().map(|(name, (options, _))| Unit {
            name: name.clone(),
            options: options.0.clone(),
            desired_state: "launched".into(),
            ..Unit::default()
        });
        let states = self.instances().map(|name| UnitState {
            name: name.clone(),
            hash: self.units[name].0.hash(),
            systemd_active_state: self.outcome(name).1.into(),
            ..UnitState::default()
        });
        Cluster::new(units.collect(), states.collect())
    }

    fn rollout(&self) -> Option<Rollout> {
        serde_json::from_str(&self.record).ok()
    }

    fn write(&mut self, step: Step) {
        self.record = serde_json::to_string(&step.rollout).unwrap();
        self.timers = Timers::default();
        let Some(new) = step.replacement else { return };
        let (old, _) = self.units.insert(new.name.to_string(), (new.options, self.now)).expect("it exists");
        if new.name.is_template() && !new.keeps_previous {
            self.previous = old;
        }
    }

    /// Begins an update to `command`, or a rollback if it is `None`.
    fn update(&mut self, command: Option<&str>) {
        let mut update = Update::new(command.map_or(self.previous.clone(), version), 5);
        update.rollback = command.is_none();
        let name = TEMPLATE.parse().unwrap();
        self.write(Rollout::begin(&self.cluster(), &name, &update, self.rollout()).unwrap());
    }

    fn tick(&mut self) {
        self.now += TICK;
        let Some(rollout) = self.rollout().filter(|it| it.progress.running) else { return };
        let mut cluster = self.cluster();
        cluster.why = rollout.awaited(&cluster, &self.timers).map(|name| {
            let hash = self.units[&name].0.hash();
            let report = UnitReport { hash, outcome: self.outcome(&name).0, ..UnitReport::default() };
            Why { name, reports: Some(vec![report]), ..Why::default() }
        });
        if let Some(step) = rollout.advance(&cluster, &mut self.timers, self.now) {
            self.write(step);
        }
    }

    /// Runs the rollout to its end, and returns its failure, if any.
    fn finish(&mut self) -> Option<String> {
        (0..100).for_each(|_| self.tick());
        let progress = self.rollout().unwrap().progress;
        assert!(!progress.running);
        progress.failure
    }
}

#[test]
fn at_most_one_instance_is_down_whatever_users_and_managers_do() {
    let seeds = std::env::var("ROLLOUT_SEEDS").map_or(30, |text| text.parse().unwrap());
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::new(4);
        for _ in 0..200 {
            match random.random_range(0..25) {
                0..3 => {
                    world.update(["v1", "v2", "v3", "exits", "fails", "hangs"].choose(&mut random).copied())
                }
                3 => world.update(None),
                4..6 => world.timers = Timers::default(),
                _ => world.tick(),
            }
            let down = world.instances().filter(|name| world.outcome(name).0 != Outcome::Running);
            assert!(down.count() <= 1, "seed {seed}: {:?} {}", world.versions(), world.record);
        }
        world.update(None);
        assert_eq!(world.finish(), None, "seed {seed}: a rollback leads to a version that runs");
        world.update(Some("v4"));
        assert_eq!(world.finish(), None, "seed {seed}");
        assert_eq!(world.versions(), ["v4"; 4], "seed {seed}");
    }
}

#[test]
fn later_updates_remember_that_the_only_instance_ran() {
    let mut world = World::new(1);
    for command in ["exits", "exits", "fails", "exits"] {
        world.update(Some(command));
        assert!(world.finish().is_some(), "{command}");
    }
    world.update(None);
    assert_eq!(world.finish(), None);
    assert_eq!(world.versions(), ["v1"]);
}

#[test]
fn without_a_record_a_repeated_update_does_not_pass_an_instance_that_has_ended() {
    let mut world = World::new(2);
    for _ in 0..2 {
        world.update(Some("exits"));
        assert!(world.finish().is_some());
        world.record.clear();
    }
    assert_eq!(world.versions(), ["exits", "v1"]);
}

#[test]
fn it_stops_when_an_older_client_replaces_the_template() {
    let mut world = World::new(2);
    world.update(Some("v2"));
    world.tick();
    world.units.insert(TEMPLATE.into(), (version("v3"), world.now));
    assert_eq!(world.finish().unwrap(), "w@.service was replaced or destroyed during its update");
    assert_eq!(world.versions(), ["v2", "v1"]);
}
