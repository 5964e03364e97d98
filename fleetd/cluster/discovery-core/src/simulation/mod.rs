//! Simulates random histories of machines that share one config. Each answer to a survey is a separate event, and so is
//! the step that follows the survey, so any other event can happen in between.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::{Managers, Peer, Search, Step, choose_managers};

const MACHINES: u8 = 6;
const DISKLESS: u8 = 5;

struct Machine {
    peer: Peer,
    is_on: bool,
    is_manager: bool,
    /// Whether the machine has bootstrapped the cluster but not yet chosen the other managers.
    must_choose: bool,
    promotions: Vec<String>,
    memory: Memory,
}

#[derive(Default)]
struct Memory {
    search: Search,
    queried: usize,
    answers: Vec<Peer>,
    step: Option<Step>,
}

impl Machine {
    fn empty(host: u8, id: u64) -> Self {
        Self {
            peer: Peer::new(id.to_string(), Ipv4Addr::new(10, 0, 0, host), host != DISKLESS),
            is_on: false,
            is_manager: false,
            must_choose: false,
            promotions: Vec::new(),
            memory: Memory::default(),
        }
    }
}

struct World {
    seed: u64,
    random: StdRng,
    managers: Managers,
    count: usize,
    machines: Vec<Machine>,
    claim: Option<String>,
    /// The cluster of each machine that has ever received a CA's key.
    key_holders: Vec<Option<String>>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let machines: Vec<_> = (0..MACHINES).map(|host| Machine::empty(host, random.random())).collect();
        let count = random.random_range(1..=5);
        let listed = machines[..count].iter().map(|machine| machine.peer.address).collect();
        let managers = if random.random() { Managers::Listed(listed) } else { Managers::First(count) };
        Self { seed, random, managers, count, machines, claim: None, key_holders: Vec::new() }
    }

    fn run(&mut self, loses_disks: bool) {
        let loss = self.random.random_range(0.0..0.4);
        for _ in 0..3000 {
            let host = self.random.random_range(0..MACHINES);
            let machine = &mut self.machines[usize::from(host)];
            match self.random.random_range(0..200) {
                0 if loses_disks || host == DISKLESS => *machine = Machine::empty(host, self.random.random()),
                1..3 => {
                    machine.is_on = false;
                    machine.memory = Memory::default();
                }
                3..15 => machine.is_on = true,
                _ if machine.is_on => self.advance(host.into(), loss),
                _ => {}
            }
        }
        self.machines.iter_mut().for_each(|machine| machine.is_on = true);
        (0..600).for_each(|turn| self.advance(turn % usize::from(MACHINES), 0.0));
    }

    fn advance(&mut self, index: usize, loss: f64) {
        let is_delivered = !self.random.random_bool(loss);
        if self.machines[index].peer.cluster.is_some() {
            self.promote(index);
        } else if let Some(step) = self.machines[index].memory.step.take() {
            self.perform(index, step, is_delivered);
        } else {
            self.survey(index, is_delivered);
        }
    }

    fn survey(&mut self, index: usize, is_delivered: bool) {
        let next = self.machines[index].memory.queried;
        let other = self.machines.get(next).map(|other| (other.is_on, other.peer.clone()));
        let Machine { peer, memory, .. } = &mut self.machines[index];
        memory.queried += 1;
        match other {
            Some((true, answer)) if is_delivered => memory.answers.push(answer),
            Some(_) => {}
            None => {
                memory.step = Some(memory.search.next_step(&self.managers, peer, &memory.answers));
                memory.answers.clear();
                memory.queried = 0;
            }
        }
    }

    fn perform(&mut self, index: usize, step: Step, is_delivered: bool) {
        let id = self.machines[index].peer.id.clone();
        match step {
            Step::Join(cluster) => {
                let cluster = Some(cluster);
                let signs =
                    |other: &Machine| other.is_on && other.is_manager && other.peer.cluster == cluster;
                if is_delivered && self.machines.iter().any(signs) {
                    self.machines[index].peer.cluster = cluster;
                }
            }
            Step::Claim => {
                let owner = self.claim.get_or_insert(id.clone());
                if *owner == id && is_delivered {
                    self.machines[index].memory.step = Some(Step::Bootstrap);
                }
            }
            Step::Bootstrap => {
                assert!(
                    !self.machines.iter().any(|other| other.is_manager),
                    "seed {}: two clusters",
                    self.seed
                );
                self.machines[index].peer.cluster = Some(id);
                self.machines[index].must_choose = true;
                self.give_key(index);
            }
            Step::Wait(_) => {}
        }
    }

    fn promote(&mut self, index: usize) {
        if self.machines[index].must_choose {
            let cluster = &self.machines[index].peer.cluster;
            let is_worker =
                |other: &&Machine| other.is_on && !other.is_manager && other.peer.cluster == *cluster;
            let workers: Vec<Peer> =
                self.machines.iter().filter(is_worker).map(|it| it.peer.clone()).collect();
            if let Some(chosen) = choose_managers(&self.managers, 1, &workers) {
                self.machines[index].promotions = chosen;
                self.machines[index].must_choose = false;
            }
        } else if let Some(id) = self.machines[index].promotions.pop()
            && let Some(chosen) = self.machines.iter().position(|other| other.peer.id == id)
        {
            self.give_key(chosen);
        }
    }

    fn give_key(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.is_manager = true;
        self.key_holders.push(machine.peer.cluster.clone());
        let holders = self.key_holders.iter().filter(|cluster| **cluster == machine.peer.cluster).count();
        assert!(holders <= self.count, "seed {}: too many managers", self.seed);
        assert!(machine.peer.has_disk, "seed {}: a manager without a disk", self.seed);
    }
}

fn seeds() -> std::ops::Range<u64> {
    let variable =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first = variable("CLUSTER_SEED", 0);
    first..first + variable("CLUSTER_SEEDS", 100)
}

#[test]
fn any_order_of_boots_and_restarts_ends_in_one_complete_cluster() {
    for seed in seeds() {
        let mut world = World::new(seed);
        world.run(false);
        let clusters: BTreeSet<_> = world.machines.iter().map(|machine| &machine.peer.cluster).collect();
        assert!(clusters.len() == 1 && !clusters.contains(&None), "seed {seed}: {clusters:?}");
        assert_eq!(world.key_holders.len(), world.count, "seed {seed}");
    }
}

#[test]
fn lost_disks_yield_neither_a_second_cluster_nor_another_manager() {
    seeds().for_each(|seed| World::new(seed).run(true));
}
