//! Tests the reconcile loops of a whole fleet under fault injection. Real schedulers, agents and clients use turmoil's
//! network and clock, and an in-memory store. One seed determines all faults: connections to the store that are delayed
//! or cut in one or both directions, crashes of daemons and machines, and outages of the store. Users keep changing
//! units meanwhile. The invariants are:
//!
//! - A machine never starts a unit that is no longer assigned to it, so a unit's fence never decreases.
//! - A machine reports a unit before it starts it.
//! - A unit is never started while it runs on another machine, unless that machine was considered lost after it got the
//!   unit.
//! - Once the faults have ended, every unit that should run is running on exactly one machine, and no other unit is
//!   running.
//!
//! `FLEET_SEED=n` runs the seed n, and `FLEET_SEEDS=n` runs n seeds. A failure prints its seed.

mod server;
mod store;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fleet_registry::{DEFAULT_PREFIX, Key, Keys, StoredUnit};
use fleet_unit::{TargetState, UnitName, UnitOptions};
use kv_client::op;
use turmoil::Sim;

use world::World;

const MACHINES: usize = 4;
const UNITS: usize = 12;
const FAULT_PERIOD: Duration = Duration::from_secs(120);
/// The time allowed for convergence after the last fault. It is long enough for a lease to expire and for the
/// scheduler's grace period to pass, including their delays.
const HEALS_WITHIN: Duration = Duration::from_secs(60);
/// The longest fault. It outlasts a lease, so the machine is considered lost.
const LONGEST_FAULT_MS: u64 = 12_000;

/// Knuth's linear congruential generator, which is good enough for choosing faults.
struct Dice {
    state: u64,
}

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) % limit
    }
}

/// An injected fault. Each variant holds the name of the affected machine, or `kv` for the store.
enum Fault {
    Partition(String),
    Deaf(String),
    Mute(String),
    Held(String),
    Crashed(String),
}

/// A run with injected faults, and the test's view of its state.
struct FaultRun<'a> {
    sim: Sim<'a>,
    world: World,
    dice: Dice,
    faults: Vec<(Duration, Fault)>,
    desired: BTreeMap<UnitName, TargetState>,
    draining: BTreeSet<String>,
    keys: Keys,
}

fn machine(number: u64) -> String {
    format!("m{number}")
}

fn unit(number: u64) -> UnitName {
    format!("unit-{number}.service").parse().expect("a valid name")
}

/// Returns a unit's content. Units 0, 3, 6 and 9 conflict with each other (`Conflicts=`), so they need separate
/// machines. The other units can run anywhere.
fn content(number: u64, version: u64) -> UnitOptions {
    let apart = if number.is_multiple_of(3) { "[X-Fleet]\nConflicts=unit-[0369].service\n" } else { "" };
    let text = format!("[Service]\nExecStart=/bin/sleep {version}\n{apart}");
    UnitOptions::parse(&text).expect("it parses")
}

impl FaultRun<'_> {
    fn new(seed: u64) -> Self {
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(5))
            .min_message_latency(Duration::from_micros(200))
            .max_message_latency(Duration::from_millis(20))
            .simulation_duration(Duration::from_secs(3600))
            .tcp_capacity(4096)
            .build();
        let world = World::new();
        let store = world.store.clone();
        sim.host("kv", move || store.clone().serve());
        for number in 0..MACHINES as u64 {
            let world = world.clone();
            sim.host(machine(number), move || world.clone().daemon(machine(number)));
        }
        Self {
            sim,
            world,
            dice: Dice { state: seed },
            faults: Vec::new(),
            desired: BTreeMap::new(),
            draining: BTreeSet::new(),
            keys: Keys::new(DEFAULT_PREFIX),
        }
    }

    fn go_on(&mut self, time: Duration) {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.sim.step().expect("no daemon ends");
        }
        let wrong = self.world.wrong();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    /// Applies users' changes directly to the store, regardless of faults.
    fn users_change_their_minds(&mut self) {
        let number = self.dice.below(UNITS as u64);
        let name = unit(number);
        let key = self.keys.text(&Key::Unit(name.clone()));
        let ops = match self.dice.below(8) {
            0 => {
                self.desired.remove(&name);
                op::delete(key)
            }
            1 => {
                let at = machine(self.dice.below(MACHINES as u64));
                let key = self.keys.text(&Key::Drain(at.clone()));
                // Drain at most one machine at a time, so that three remain for the units that conflict with each
                // other.
                if self.draining.remove(&at) || !self.draining.is_empty() {
                    op::delete(key)
                } else {
                    self.draining.insert(at);
                    op::put(key, "draining")
                }
            }
            dice => {
                let target = if dice == 2 { TargetState::Loaded } else { TargetState::Launched };
                let options = content(number, self.dice.below(3));
                self.desired.insert(name, target);
                op::put(key, serde_json::to_vec(&StoredUnit { options, target }).expect("a unit is JSON"))
            }
        };
        let txn = kv_api::etcdserverpb::TxnRequest { success: vec![ops], ..Default::default() };
        self.world.store.change(|core| core.txn(&txn)).expect("no lease is named");
    }

    fn something_goes_wrong(&mut self) {
        let at = machine(self.dice.below(MACHINES as u64));
        let is_hurt = |fault: &Fault| match fault {
            Fault::Partition(it)
            | Fault::Deaf(it)
            | Fault::Mute(it)
            | Fault::Held(it)
            | Fault::Crashed(it) => *it == at || it == "kv",
        };
        if self.faults.iter().any(|(_, fault)| is_hurt(fault)) {
            return;
        }
        let fault = match self.dice.below(12) {
            0..=2 => {
                self.sim.partition(at.as_str(), "kv");
                Fault::Partition(at)
            }
            3 | 4 => {
                self.sim.partition_oneway("kv", at.as_str());
                Fault::Deaf(at)
            }
            5 | 6 => {
                self.sim.partition_oneway(at.as_str(), "kv");
                Fault::Mute(at)
            }
            7 => {
                self.sim.hold(at.as_str(), "kv");
                Fault::Held(at)
            }
            8 | 9 => {
                // Only the daemon crashes. The units that it started keep running.
                self.sim.crash(at.as_str());
                Fault::Crashed(at)
            }
            10 => {
                self.sim.crash(at.as_str());
                self.world.power_cut(&at);
                Fault::Crashed(at)
            }
            _ => {
                self.sim.crash("kv");
                Fault::Crashed("kv".to_owned())
            }
        };
        let until = self.sim.elapsed() + Duration::from_millis(100 + self.dice.below(LONGEST_FAULT_MS));
        self.faults.push((until, fault));
    }

    fn heal(&mut self, everything: bool) {
        let now = self.sim.elapsed();
        let (over, go_on): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.faults).into_iter().partition(|(until, _)| everything || *until <= now);
        self.faults = go_on;
        for (_, fault) in over {
            match fault {
                Fault::Partition(at) => self.sim.repair(at.as_str(), "kv"),
                Fault::Deaf(at) => self.sim.repair_oneway("kv", at.as_str()),
                Fault::Mute(at) => self.sim.repair_oneway(at.as_str(), "kv"),
                Fault::Held(at) => self.sim.release(at.as_str(), "kv"),
                Fault::Crashed(at) => self.sim.bounce(at.as_str()),
            }
        }
    }

    /// Returns a message for each unit that runs on the wrong number of machines. A launched unit should run on exactly
    /// one machine, and any other unit on none.
    fn amiss(&self) -> Vec<String> {
        let all = (0..UNITS as u64).map(unit);
        all.filter_map(|name| {
            let should = usize::from(self.desired.get(&name) == Some(&TargetState::Launched));
            let on = self.world.runs_on(&name);
            (on.len() != should).then(|| format!("{name} runs on {on:?} instead of {should} machine(s)"))
        })
        .collect()
    }

    fn run_with_faults(mut self) -> (usize, usize, usize) {
        let mut faults = 0;
        while self.sim.elapsed() < FAULT_PERIOD {
            let pause = 50 + self.dice.below(400);
            self.go_on(Duration::from_millis(pause));
            self.heal(false);
            if self.dice.below(2) == 0 {
                let before = self.faults.len();
                self.something_goes_wrong();
                faults += self.faults.len() - before;
            }
            if self.dice.below(3) == 0 {
                self.users_change_their_minds();
            }
        }
        self.heal(true);
        for at in std::mem::take(&mut self.draining) {
            let drain = op::delete(self.keys.text(&Key::Drain(at)));
            let txn = kv_api::etcdserverpb::TxnRequest { success: vec![drain], ..Default::default() };
            self.world.store.change(|core| core.txn(&txn)).expect("no lease is named");
        }
        let until = self.sim.elapsed() + HEALS_WITHIN;
        while !self.amiss().is_empty() && self.sim.elapsed() < until {
            self.go_on(Duration::from_millis(200));
        }
        let amiss = self.amiss();
        assert!(amiss.is_empty(), "{HEALS_WITHIN:?} after the last fault: {}", amiss.join(", "));
        let (starts, handed_over) = self.world.starts();
        (faults, starts, handed_over)
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

#[test]
fn no_unit_runs_twice_and_none_is_lost() {
    let seeds: Vec<u64> = match (number("FLEET_SEED"), number("FLEET_SEEDS")) {
        (Some(seed), _) => vec![seed],
        (None, count) => (1..=count.unwrap_or(2)).collect(),
    };
    let mut faults = 0;
    let mut starts = 0;
    let mut handed_over = 0;
    for seed in &seeds {
        let outcome = std::panic::catch_unwind(|| FaultRun::new(*seed).run_with_faults());
        let Ok(seen) = outcome else { panic!("it was seed {seed}: FLEET_SEED={seed} repeats it") };
        println!("seed {seed}: {} faults, {} starts, {} of them handed over", seen.0, seen.1, seen.2);
        faults += seen.0;
        starts += seen.1;
        handed_over += seen.2;
    }
    // A run in which nothing happens proves nothing.
    assert!(faults > 20 * seeds.len() && starts > 20 * seeds.len(), "{faults} faults, {starts} starts");
    assert!(seeds.len() < 4 || handed_over > 0, "no machine was given up while it lived");
}
