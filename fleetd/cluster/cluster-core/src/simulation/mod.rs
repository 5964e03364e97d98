//! Runs scripted scenarios and random histories in a simulated swarm. The quorum is checked after every step. At the
//! end, every node must have its desired role, and no worker may hold the CA's key or a copy of the store.

mod node;
mod user;
mod world;

use rand::prelude::*;

use crate::Kind::{self, Hosted, Standalone};
use crate::Role::{Manager, Worker};
use crate::pass::Step;
use world::World;

const KINDS: [Kind; 2] = [Hosted, Standalone];

#[test]
fn overlapping_changes_and_faults_keep_the_quorum_and_converge() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    for seed in (number("CLUSTER_SEED", 0)..).take(number("CLUSTER_SEEDS", 400) as usize) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::new(KINDS[random.random_range(0..2)], random.random_range(1..4), 1);
        world.log.push(format!("seed {seed}"));
        for _ in 0..80 {
            let at = random.random_range(0..world.nodes.len());
            match random.random_range(0..24) {
                0 => world.join(Standalone, Manager),
                1 => world.join(KINDS[random.random_range(0..2)], Worker),
                2..=5 => world.promote(at),
                6..=9 => world.demote(at),
                10 => world.leave(at),
                11 => world.remove(at),
                12 => world.power_off(at),
                13..=15 => world.power_on(),
                16 => world.nodes[at].is_stale = true,
                17 | 18 => world.crash_after = Some(random.random_range(0..12)),
                _ => {}
            }
            for _ in 0..random.random_range(0..4) {
                let at = random.random_range(0..world.nodes.len());
                (0..random.random_range(0..20)).for_each(|_| world.step_node(at));
                let by = random.random_range(0..world.nodes.len());
                (0..random.random_range(0..5)).for_each(|_| world.step_manager(by));
            }
        }
        world.converge();
    }
}

#[test]
fn every_change_survives_a_crash_after_every_step() {
    let changes: [(fn(&mut World), usize); 5] = [
        (|world| world.join(Standalone, Manager), 3),
        (|world| world.promote(2), 3),
        (|world| world.demote(0), 1),
        (|world| world.leave(0), 1),
        (|world| [World::demote, World::remove].iter().for_each(|request| request(world, 1)), 1),
    ];
    for (kind, (change, voters)) in KINDS.into_iter().flat_map(|kind| changes.map(|it| (kind, it))) {
        for steps in 0.. {
            let mut world = World::new(kind, 2, 1);
            change(&mut world);
            world.crash_after = Some(steps);
            world.settle();
            let has_crashed = world.crash_after.take().is_none();
            world.converge();
            assert_eq!(world.members.len(), voters);
            if !has_crashed {
                break;
            }
        }
    }
}

#[test]
fn a_manager_that_leaves_by_force_waits_until_its_successor_votes() {
    for kind in KINDS {
        let mut world = World::new(kind, 1, 0);
        world.join(Standalone, Manager);
        world.run_node_through(1, Step::AddLearner);
        world.leave(0);
        for _ in 0..20 {
            world.step_node(0);
            world.step_manager(1);
        }
        assert!(!world.nodes[0].is_gone, "the only voter has left");
        world.converge();
        assert!(world.nodes[0].is_gone && world.has_quorum());
        assert_eq!(Vec::from_iter(world.members.iter().map(|it| &it.name)), ["n1"]);
    }
}

#[test]
fn a_node_that_is_demoted_while_it_adds_its_member_gives_up_its_vote() {
    for kind in KINDS {
        let mut world = demoted_while_adding(kind);
        // The leader does nothing in the meantime.
        world.run_node_through(1, Step::ChangeRole);
        world.converge();
        assert_eq!(world.members.len(), 1);
    }
}

#[test]
fn a_node_that_is_demoted_while_it_adds_its_member_can_leave() {
    for kind in KINDS {
        let mut world = demoted_while_adding(kind);
        world.run_node_through(1, Step::Promote);
        world.leave(1);
        world.converge();
        assert!(world.nodes[1].is_gone && world.members.len() == 1);
    }
}

fn demoted_while_adding(kind: Kind) -> World {
    let mut world = World::new(kind, 1, 1);
    world.promote(1);
    world.run_manager(0);
    world.run_node_through(1, Step::Enlist);
    world.demote(1);
    world.run_manager(0);
    world
}

#[test]
fn all_managers_are_replaced_at_once() {
    for kind in KINDS {
        let mut world = World::new(kind, 2, 1);
        world.promote(2);
        world.demote(0);
        world.demote(1);
        world.converge();
        assert_eq!(Vec::from_iter(world.members.iter().map(|it| &it.name)), ["n2"]);
    }
}
