//! Runs the leader's and the machines' decisions against a model of DRBD, with random faults.

mod drbd;
mod stories;
mod world;

use std::collections::BTreeSet;

use rand::RngExt;
use world::{MACHINES, Violation, World, id};

use crate::{Phase, moves, status};

/// The steps in which a healthy cluster must reach any goal.
const PATIENCE: usize = 5000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    PowerCut,
    Partition,
    /// Only the link between the copies is cut.
    CutLink,
    OneWayLink,
    Pause,
    StoppedAgent,
    FailedDisk,
    Drain,
    PowerCutOfAll,
    /// The leader takes a healthy machine for down.
    FalseAlarm,
    /// A machine that is down is given up.
    Loss,
    Handover,
    /// The volume is moved to the machine after the one that is named.
    Move,
}

const FAULTS: [Fault; 13] = [
    Fault::PowerCut,
    Fault::Partition,
    Fault::CutLink,
    Fault::OneWayLink,
    Fault::Pause,
    Fault::StoppedAgent,
    Fault::FailedDisk,
    Fault::Drain,
    Fault::PowerCutOfAll,
    Fault::FalseAlarm,
    Fault::Loss,
    Fault::Handover,
    Fault::Move,
];

fn seeds() -> impl Iterator<Item = u64> {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    (number("REPLICATION_SEED", 0)..).take(number("REPLICATION_SEEDS", 300) as usize)
}

#[test]
fn overlapping_faults_lose_no_write_and_the_volume_heals() {
    for seed in seeds() {
        let mut world = World::new(seed, true);
        let has_failed_disk = world.suffer();
        world.heal();
        if !world.reaches_goal(World::is_mirrored) {
            // Only a failed disk together with other faults can leave no copy that is known to be current.
            world.check(has_failed_disk, "the volume waits although no disk has failed");
            let is_chosen = world.members().into_iter().any(|machine| world.choose_copy(machine));
            world.check(is_chosen, "no copy can be chosen");
        }
        world.expect_healed();
    }
}

#[test]
fn the_service_returns_while_a_single_fault_lasts() {
    for seed in seeds() {
        let mut world = World::mirrored(seed);
        let fault = FAULTS[seed as usize % FAULTS.len()];
        let machine = world.members()[seed as usize / FAULTS.len() % 2];
        world.inject(fault, machine);
        if fault == Fault::PowerCutOfAll {
            world.heal();
        }
        world.run(600);
        world.expect_writes();
        world.heal();
        world.expect_healed();
    }
}

#[test]
fn without_fencing_there_is_a_second_writer_and_writes_are_lost() {
    let mut found = BTreeSet::new();
    for seed in 0..100 {
        let mut world = World::new(seed, false);
        world.suffer();
        found.append(&mut world.violations);
    }
    assert_eq!(found, BTreeSet::from([Violation::SecondWriter, Violation::LostWrite]));
}

impl World {
    /// Returns a world whose volume has two current copies and some data.
    fn mirrored(seed: u64) -> Self {
        let mut world = Self::new(seed, true);
        world.expect_healed();
        world
    }

    fn run(&mut self, steps: usize) {
        (0..steps).for_each(|_| self.step());
    }

    /// Injects and heals faults at random moments. Returns whether a disk has failed.
    fn suffer(&mut self) -> bool {
        let mut has_failed_disk = false;
        for _ in 0..30 {
            let steps = [5, 40, 300, 600][self.random.random_range(0..4)];
            let steps = self.random.random_range(0..steps);
            self.run(steps);
            let [primary, secondary] = self.members();
            let machine =
                [primary, secondary, self.random.random_range(0..MACHINES)][self.random.random_range(0..3)];
            let fault = FAULTS[self.random.random_range(0..FAULTS.len())];
            match self.random.random_range(0..5) {
                0 => self.heal(),
                1 => self.heal_machine(machine),
                _ => {
                    has_failed_disk |= fault == Fault::FailedDisk;
                    self.inject(fault, machine);
                }
            }
        }
        has_failed_disk
    }

    fn inject(&mut self, fault: Fault, machine: usize) {
        self.log.push(format!("{fault:?} of {machine}"));
        let [primary, secondary] = self.members();
        let others = (0..MACHINES).filter(|other| *other != machine);
        match fault {
            Fault::PowerCut => self.cut_power(machine),
            Fault::Partition => self.blocked.extend(others.flat_map(|it| [(machine, it), (it, machine)])),
            Fault::CutLink => self.blocked.extend([(primary, secondary), (secondary, primary)]),
            Fault::OneWayLink if self.random.random() => self.blocked.extend(others.map(|it| (machine, it))),
            Fault::OneWayLink => self.blocked.extend(others.map(|it| (it, machine))),
            Fault::Pause => self.hosts[machine].is_paused = true,
            Fault::StoppedAgent => self.hosts[machine].lacks_agent = true,
            Fault::FailedDisk => self.hosts[machine].drbd.iter_mut().for_each(|it| it.is_diskless = true),
            Fault::Drain => self.machine(machine).is_draining = true,
            Fault::PowerCutOfAll => (0..MACHINES).for_each(|machine| self.cut_power(machine)),
            Fault::FalseAlarm => self.machine(machine).is_down = true,
            Fault::Loss => self.machine(machine).is_lost = self.machine(machine).is_down,
            Fault::Handover | Fault::Move => {
                let to = if fault == Fault::Move { (machine + 1) % MACHINES } else { secondary };
                if let Ok(Some(record)) = moves::begin(self.view(), &id(to)) {
                    self.store(record);
                }
            }
        }
    }

    fn heal(&mut self) {
        (0..MACHINES).for_each(|machine| self.heal_machine(machine));
    }

    /// Ends a machine's faults. A failed disk works again after a restart, with its old content.
    fn heal_machine(&mut self, machine: usize) {
        self.log.push(format!("heal {machine}"));
        if self.hosts[machine].drbd.as_ref().is_some_and(|drbd| drbd.is_diskless) {
            self.cut_power(machine);
        }
        let host = &mut self.hosts[machine];
        host.is_off = false;
        host.is_paused = false;
        host.lacks_agent = false;
        self.blocked.retain(|(from, to)| *from != machine && *to != machine);
        self.machine(machine).is_draining = false;
    }

    fn is_mirrored(&self) -> bool {
        let is_linked = |machine: usize| {
            self.hosts[machine].drbd.as_ref().is_some_and(|it| it.device().link == crate::Link::Mirroring)
        };
        self.record().phase == Phase::Mirrored
            && self.record().destination.is_none()
            && status::wait(self.view()).is_none()
            && self.members().into_iter().all(is_linked)
    }

    fn reaches_goal(&mut self, is_reached: impl Fn(&Self) -> bool) -> bool {
        (0..PATIENCE / 10).any(|_| {
            self.run(10);
            is_reached(self)
        })
    }

    fn expect_writes(&mut self) {
        let before = self.acknowledged.len();
        let is_written =
            self.reaches_goal(|it| it.acknowledged.len() > before + 2 && status::wait(it.view()).is_none());
        self.check(is_written, "the service does not return");
    }

    /// Expects that the volume gets two copies that both have every acknowledged write.
    fn expect_healed(&mut self) {
        self.expect_writes();
        let is_mirrored = self.reaches_goal(Self::is_mirrored);
        self.check(is_mirrored, "the volume does not get two copies");
        for machine in self.members() {
            let content = self.hosts[machine].drbd.as_ref().unwrap().content();
            self.check(content.is_superset(&self.acknowledged), "a current copy lacks a write");
        }
    }

    fn check(&self, condition: bool, failure: &str) {
        let log = || self.log.join("\n");
        assert!(self.violations.is_empty(), "{}\n{:?} with {}", log(), self.violations, self.log[0]);
        assert!(condition, "{}\n{:#?}\n{failure} with {}", log(), self.view(), self.log[0]);
    }
}
