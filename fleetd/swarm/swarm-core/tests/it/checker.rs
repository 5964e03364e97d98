//! Checks the invariants that must always hold, even between two writes of the same plan.

use std::collections::BTreeSet;

use swarm_api::{TaskState, UpdateOrder};
use swarm_core::placement::Reservation;
use swarm_core::{Change, State, TaskRecord};

use crate::world::{MEMORY, World};

/// Checks that no task starts while another task of its slot runs on a connected machine, except in a start-first
/// update. Also checks that no task starts while a removed service of the same name still has a running task.
pub(crate) fn check_step(before: &State, step: &[Change]) {
    for change in step {
        let Change::Task(id, Some(task)) = change else { continue };
        let old = before.tasks.get(id);
        assert!(old.is_none_or(|old| old.desired <= task.desired), "the desired state went back");
        assert!(old.is_none_or(|old| old.machine.is_none() || old.machine == task.machine), "a task moved");
        if task.desired == TaskState::Running && old.is_none_or(|old| old.desired < task.desired) {
            let is_rival = |other: &TaskRecord| {
                (&other.service_id, &other.slot) == (&task.service_id, &task.slot) && other.id != *id
            };
            let rivals =
                before.tasks.values().filter(|other| is_rival(other) && before.occupies_machine(other));
            let namesake = before.tasks.values().find(|other| {
                other.service_name == task.service_name
                    && other.service_id != task.service_id
                    && before.occupies_machine(other)
            });
            assert!(namesake.is_none(), "{} starts beside a task of the removed service", task.name());
            let config = &before.services[&task.service_id].spec.update_config;
            let allowed = config.iter().filter(|config| config.order == UpdateOrder::StartFirst).count();
            assert!(rivals.count() <= allowed, "{} is a duplicate", task.name());
        }
    }
}

/// Checks that assignments match their tasks, that no address is allocated twice, and that no machine is overcommitted.
pub(crate) fn check_state(world: &World) {
    let state = &world.state;
    let vips = state.services.values().flat_map(|service| &service.endpoint.virtual_ips);
    let mut addresses: BTreeSet<_> =
        vips.map(|vip| vip.addr.split('/').next().unwrap().parse().unwrap()).collect();
    let assigned = || state.tasks.values().map(Box::as_ref).filter(|task| task.machine.is_some());
    assert_eq!(assigned().count(), world.assignments.len());
    for task in assigned().filter(|task| !task.addresses.is_empty()) {
        for (network, address) in &task.addresses {
            assert!(addresses.insert(*address), "{address} is given twice");
            assert!(state.endpoints[&(network.clone(), *address)].name.ends_with(&task.id));
        }
    }
    for (machine, reserved) in Reservation::of_tasks(state, assigned()) {
        assert!(reserved.memory <= MEMORY as u64, "{machine} is overcommitted");
    }
}

/// Checks that the swarm has converged: each slot has exactly one running container, which has the current spec and
/// gets traffic.
pub(crate) fn check_converged(world: &World, name: &str, slots: usize) {
    let state = &world.state;
    let running = world.containers.iter().filter(|(_, state)| **state == TaskState::Running);
    let running: Vec<_> =
        running.map(|((_, id), _)| &state.tasks[id]).filter(|task| task.service_name == name).collect();
    let distinct: BTreeSet<_> = running.iter().map(|task| &task.slot).collect();
    assert_eq!((running.len(), distinct.len()), (slots, slots), "{name}: {:#?}", world.why(name));
    assert!(
        running.iter().all(|task| state.is_up_to_date(task, world.service(name))),
        "{:#?}",
        world.why(name)
    );
    let ready = state.endpoints.values().filter(|endpoint| endpoint.ready && endpoint.name.starts_with(name));
    assert_eq!(ready.count(), running.iter().map(|task| task.networks.len()).sum::<usize>());
}
