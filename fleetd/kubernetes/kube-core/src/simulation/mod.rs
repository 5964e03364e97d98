//! Runs scripted scenarios and random histories in a simulated cluster. The steps of different nodes are interleaved in
//! any order.
//!
//! `daemon` checks each step: the last ready API server is never restarted while another could be ready, no program is
//! newer than an API server, and no version goes back. `World::converge` checks the final state: every node runs the
//! newest settings, no cache predates a restore, and no worker has secrets.

mod daemon;
mod world;

use rand::prelude::*;

use crate::layout::Program;
use crate::pass::START_LIMIT;
use world::World;

#[test]
fn upgrades_restores_changes_of_role_and_crashes_converge() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    for seed in (number("KUBE_SEED", 0)..).take(number("KUBE_SEEDS", 100) as usize) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::new(random.random_range(1..4), 1);
        world.seed = Some(seed);
        for _ in 0..80 {
            let at = random.random_range(0..world.nodes.len());
            match random.random_range(0..32) {
                0..=3 => world.install(at, random.random()),
                4 => world.back_up(),
                5 => world.restore(true),
                6 => world.promote(at),
                7 => world.demote(at),
                8 => world.power_off(at),
                9 => world.stop_kv(),
                10 | 11 => world.nodes[at].crash_after = Some(random.random_range(0..10)),
                12 | 13 => world.nodes[at].fail_after = Some(random.random_range(0..10)),
                14 => world.nodes[at].start_seconds = random.random_range(1..400),
                15..=22 => world.repair(),
                _ => {}
            }
            for _ in 0..random.random_range(0..12) {
                let at = random.random_range(0..world.nodes.len());
                (0..random.random_range(0..14)).for_each(|_| world.step(at));
                world.wait(random.random_range(0..20));
            }
        }
        world.converge();
    }
}

#[test]
fn every_change_survives_a_crash_after_every_step() {
    let changes: [fn(&mut World); 4] = [
        |world| world.install(0, true),
        |world| world.restore(false),
        |world| world.demote(1),
        |world| world.promote(2),
    ];
    for change in changes {
        for steps in 0..30 {
            let mut world = World::new(2, 1);
            world.converge();
            world.back_up();
            change(&mut world);
            world.nodes.iter_mut().for_each(|node| node.crash_after = Some(steps));
            world.converge();
        }
    }
}

#[test]
fn a_manager_may_stall_after_any_step_of_an_upgrade() {
    for steps in 0..30 {
        let mut world = World::new(2, 0);
        world.converge();
        world.nodes.iter_mut().for_each(|node| node.start_seconds = 1000);
        world.install(0, true);
        (0..steps).for_each(|_| world.step(0));
        for _ in 0..100 {
            world.step(1);
            world.wait(5);
        }
        world.converge();
    }
}

#[test]
fn slow_api_servers_start_one_at_a_time_and_before_their_nodes_programs() {
    let mut world = World::new(3, 0);
    world.nodes.iter_mut().for_each(|node| node.start_seconds = 250);
    for _ in 0..100 {
        world.round();
        let unready = || (0..3).filter(|at| !world.is_ready(*at)).map(|at| &world.nodes[at].units);
        assert!(unready().all(|units| units.keys().all(|program| *program == Program::ApiServer)));
        assert!(unready().filter(|units| !units.is_empty()).count() <= 1);
    }
    assert!((0..3).all(|at| world.is_ready(at)));
}

#[test]
fn an_api_server_that_never_gets_ready_only_delays_the_rest() {
    let mut world = World::new(2, 0);
    world.nodes[0].start_seconds = 1 << 40;
    while world.now < 2 * START_LIMIT.as_secs() {
        world.round();
    }
    assert!(world.is_ready(1) && world.nodes[0].units.contains_key(&Program::Kubelet));
}

#[test]
fn api_servers_start_although_kv_is_full() {
    let mut world = World::new(2, 0);
    world.converge();
    (0..2).for_each(|at| world.power_off(at));
    world.is_kv_full = true;
    world.converge();
}
