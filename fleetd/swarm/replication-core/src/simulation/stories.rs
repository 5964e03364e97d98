//! Tests of single decisions, each in the situation that calls for it.

use std::collections::BTreeSet;

use super::Fault;
use super::drbd::SIZE;
use super::world::{World, id};
use crate::agent::{Action, next_action};
use crate::leader::{View, advance};
use crate::requests::{self, RequestError};
use crate::status::{self, CopyState};
use crate::{Phase, Record, Summary, moves, reset};

/// The steps after which nothing more happens.
const LONG: usize = 3000;

fn run_until(world: &mut World, is_reached: impl Fn(&Record) -> bool) {
    for _ in 0..LONG {
        if is_reached(world.record()) {
            return;
        }
        world.run(1);
    }
    panic!("the record stays at {:?}", world.record());
}

fn reason(world: &World) -> String {
    status::wait(world.view()).map(|wait| wait.to_string()).unwrap_or_default()
}

#[test]
fn a_stale_copy_takes_over_only_by_an_operators_choice() {
    let mut world = World::mirrored(1);
    assert_eq!(requests::choose_copy(world.view(), "1"), Err(RequestError::NotWaiting));
    world.inject(Fault::PowerCut, 1);
    world.run(LONG);
    assert_eq!(requests::check_departure(world.view(), "0"), Err(RequestError::LastCurrentCopy("m0".into())));
    world.inject(Fault::PowerCut, 0);
    world.heal_machine(1);
    world.run(LONG);
    assert_eq!(reason(&world), "has its only current copy on m0, which is down");
    assert_eq!(status::copy_state(world.view(), &world.record().secondary), CopyState::Stale);

    let (_, loss) = requests::choose_copy(world.view(), "1").unwrap();
    assert_eq!(loss, "Every write since the copy on m1 became stale is lost, and the copy on m0 is erased.");
    assert!(world.choose_copy(1));
    world.heal();
    world.expect_healed();
    assert_eq!(world.members(), [1, 0]);
}

#[test]
fn the_copy_that_a_move_replaces_can_be_chosen_until_its_successor_is_current() {
    for has_restarted in [false, true] {
        let mut world = World::mirrored(1);
        world.inject(Fault::Move, 1);
        run_until(&mut world, |record| record.former.is_some());
        assert_eq!(world.members(), [0, 2]);
        world.inject(Fault::PowerCut, 0);
        if has_restarted {
            world.inject(Fault::PowerCut, 1);
            world.heal_machine(1);
        }
        world.run(LONG);
        let summary = Summary::of(world.view());
        assert_eq!(Vec::from_iter(summary.choices().map(|copy| copy.hostname.as_str())), ["m1"]);
        assert_eq!(summary.describe_copies(), "m0 (unreachable), m2 (stale), m1 (stale)");
        assert!(world.choose_copy(1));
        world.heal();
        world.expect_healed();
        assert_eq!(world.record().former, None);
    }
}

#[test]
fn a_copy_is_shown_as_stale_until_it_has_reached_its_primary() {
    let mut world = World::mirrored(1);
    world.inject(Fault::PowerCut, 1);
    world.run(LONG);
    world.heal_machine(1);
    run_until(&mut world, |record| record.phase == Phase::Syncing);
    assert_eq!(status::copy_state(world.view(), &world.record().secondary), CopyState::Stale);
}

#[test]
fn after_a_power_cut_of_both_machines_neither_continues_without_the_other() {
    for (missing, expected) in [
        (0, "has its only current copy on m0, which is down"),
        (1, "may have newer data on m1 than on m0, which has restarted"),
    ] {
        let mut world = World::mirrored(2);
        world.inject(Fault::PowerCutOfAll, 0);
        (0..4).filter(|machine| *machine != missing).for_each(|machine| world.heal_machine(machine));
        world.run(LONG);
        assert_eq!(reason(&world), expected);
        world.heal();
        world.expect_healed();
    }
}

#[test]
fn a_machine_that_returns_keeps_its_copy_and_a_lost_one_is_replaced() {
    let mut world = World::mirrored(3);
    world.inject(Fault::PowerCut, 0);
    world.run(LONG);
    world.heal();
    world.expect_healed();
    assert_eq!((world.members(), world.record().secondary.copy), ([1, 0], 1));

    world.inject(Fault::PowerCut, 0);
    world.run(LONG);
    world.inject(Fault::Loss, 0);
    world.expect_healed();
    assert_eq!(world.members(), [1, 2]);
    world.heal();
    world.run(LONG);
    assert!(world.hosts[0].drbd.is_none(), "the replaced copy stays");
}

#[test]
fn a_copy_on_a_failed_disk_is_rebuilt_elsewhere() {
    for (failed, expected) in [(0, [1, 2]), (1, [0, 2])] {
        let mut world = World::mirrored(4);
        world.inject(Fault::FailedDisk, failed);
        world.run(LONG);
        world.expect_healed();
        assert_eq!(world.members(), expected);
    }
}

#[test]
fn a_drain_hands_over_without_a_reset() {
    let mut world = World::mirrored(5);
    assert_eq!(requests::check_departure(world.view(), "0"), Ok(()));
    world.inject(Fault::Drain, 0);
    world.run(LONG);
    world.expect_healed();
    assert_eq!((world.members(), &world.record().reset), ([1, 0], &None));
    assert_eq!(moves::begin(world.view(), "0"), Err(RequestError::Unsuitable("m0".into(), "is drained")));
}

#[test]
fn a_move_to_a_third_machine_ends_with_a_handover() {
    let mut world = World::mirrored(10);
    world.store(moves::begin(world.view(), "3").unwrap().unwrap());
    world.expect_healed();
    world.run(LONG);
    assert_eq!((world.members(), &world.record().reset), ([3, 0], &None));
    assert!(world.hosts[1].drbd.is_none(), "the former secondary stays");

    world.store(moves::begin(world.view(), "2").unwrap().unwrap());
    world.inject(Fault::PowerCut, 2);
    world.run(LONG);
    assert_eq!((world.members()[0], &world.record().destination), (3, &None));
}

#[test]
fn a_volume_grows_only_after_both_machines_have_reserved_the_space() {
    let world = World::mirrored(11);
    let mut record = Record { wanted_size: 2 * SIZE, ..world.record().clone() };
    let mut reports = world.view().reports.clone();
    for machine in ["1", "0"] {
        assert_eq!(advance(View::new(&record, &reports, &world.cluster)), None);
        assert_eq!(
            next_action(&record, machine, &reports[machine]),
            Some(Action::Reserve { size: 2 * SIZE })
        );
        reports.get_mut(machine).unwrap().capacity = 2 * SIZE;
        assert_eq!(next_action(&record, machine, &reports[machine]), None);
    }
    record = advance(View::new(&record, &reports, &world.cluster)).unwrap();
    let mut primary = reports["0"].clone();
    assert_eq!(next_action(&record, "1", &reports["1"]), None);
    assert_eq!(next_action(&record, "0", &primary), Some(Action::GrowDevice { size: 2 * SIZE }));
    primary.device.size = 2 * SIZE;
    assert_eq!(next_action(&record, "0", &primary), Some(Action::GrowFilesystem { size: 2 * SIZE }));
    primary.filesystem = 2 * SIZE;
    assert_eq!(next_action(&record, "0", &primary), None);
}

#[test]
fn a_deposed_manager_resets_only_while_the_other_two_run() {
    let mut world = World::mirrored(6);
    world.inject(Fault::Partition, 0);
    world.run(LONG);
    world.inject(Fault::PowerCut, 2);
    world.machine(2).is_down = true;
    world.heal_machine(0);
    world.run(LONG);
    assert_eq!((world.members(), &world.record().reset), ([1, 0], &None));

    world.machine(2).is_down = false;
    assert!(reset::allow(world.view(), &BTreeSet::from([id(2)])).is_none());
    assert!(reset::allow(world.view(), &BTreeSet::new()).is_some());
    world.heal();
    world.expect_healed();
}

#[test]
fn a_record_from_a_backup_changes_nothing() {
    let mut world = World::mirrored(7);
    let old = world.records.iter().rfind(|record| record.phase == Phase::Alone).unwrap().clone();
    world.inject(Fault::Handover, 0);
    world.run(LONG);
    world.store(Record { is_new: false, ..old.clone() });
    world.run(LONG);
    assert_eq!(world.record().generation, old.generation);
    assert_eq!(status::wait(world.view()), Some(status::Wait::RolledBack));
    assert!(world.choose_copy(1));
    world.expect_healed();
}

#[test]
fn a_removed_volume_is_deleted_on_both_machines() {
    let mut world = World::mirrored(8);
    world.store(requests::remove(world.record()));
    assert!(!crate::leader::is_gone(world.view()));
    world.run(LONG);
    assert!(crate::leader::is_gone(world.view()) && world.hosts.iter().all(|host| host.drbd.is_none()));
}

#[test]
fn a_cluster_that_cannot_replicate_is_refused_with_the_reason() {
    let mut world = World::new(9, true);
    world.machine(3).is_capable = false;
    world.machine(1).free = Some(1 << 20);
    assert_eq!(requests::check_cluster(&world.cluster, SIZE, None), Ok(()));
    world.machine(0).is_draining = true;
    assert_eq!(
        requests::check_cluster(&world.cluster, SIZE, None).unwrap_err().to_string(),
        "needs two machines for its copies, but m0 is drained, and m1 has too little free space, and m3 lacks the \
         kernel module drbd or a current host image"
    );
    world.machine(0).is_manager = false;
    assert_eq!(requests::check_cluster(&world.cluster, SIZE, None), Err(RequestError::TooFewManagers(2)));
}
