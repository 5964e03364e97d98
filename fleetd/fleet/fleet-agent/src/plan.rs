//! Compares the desired and the loaded units, and returns the tasks to perform, in order.

use std::collections::BTreeMap;

use fleet_unit::{TargetState, UnitName};

/// A unit that should be loaded on the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    /// The hash of the unit's content.
    pub hash: String,
    /// The target state: `Loaded` or `Launched`.
    pub target: TargetState,
}

/// A unit that is loaded on the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loaded {
    /// Hash of the content that was loaded.
    pub hash: String,
    /// Whether a start was requested and no stop has followed.
    pub launched: bool,
}

/// One step of a plan. Steps run in the order of the variants: units are unloaded first, and all files are written
/// before any unit starts, so that units find their dependencies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Stop the unit and remove its file.
    Unload(UnitName),
    /// Write the unit's file.
    Load(UnitName),
    /// Stop the unit but keep its file.
    Stop(UnitName),
    /// Start the unit.
    Start(UnitName),
}

/// Returns the tasks that turn `loaded` into `desired`. A unit whose content changed is unloaded and loaded again.
#[must_use]
pub fn plan(desired: &BTreeMap<UnitName, Desired>, loaded: &BTreeMap<UnitName, Loaded>) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (name, has) in loaded {
        match desired.get(name).filter(|desired_unit| {
            desired_unit.hash == has.hash && desired_unit.target != TargetState::Inactive
        }) {
            None => tasks.push(Task::Unload(name.clone())),
            Some(desired_unit) if has.launched && desired_unit.target == TargetState::Loaded => {
                tasks.push(Task::Stop(name.clone()))
            }
            Some(desired_unit) if !has.launched && desired_unit.target == TargetState::Launched => {
                tasks.push(Task::Start(name.clone()));
            }
            Some(_) => {}
        }
    }
    for (name, desired_unit) in
        desired.iter().filter(|(_, desired_unit)| desired_unit.target != TargetState::Inactive)
    {
        if loaded.get(name).is_some_and(|has| has.hash == desired_unit.hash) {
            continue;
        }
        tasks.push(Task::Load(name.clone()));
        if desired_unit.target == TargetState::Launched {
            tasks.push(Task::Start(name.clone()));
        }
    }
    tasks.sort();
    tasks
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name(text: &str) -> UnitName {
        text.parse().expect("a valid name")
    }

    fn desired_unit(hash: &str, target: TargetState) -> Desired {
        Desired { hash: hash.into(), target }
    }

    fn has(hash: &str, launched: bool) -> Loaded {
        Loaded { hash: hash.into(), launched }
    }

    #[test]
    fn everything_is_written_before_anything_starts() {
        let desired = [
            (name("a.service"), desired_unit("1", TargetState::Launched)),
            (name("b.service"), desired_unit("1", TargetState::Loaded)),
            (name("c.service"), desired_unit("2", TargetState::Launched)),
            (name("d.service"), desired_unit("1", TargetState::Loaded)),
        ]
        .into();
        let loaded = [
            (name("c.service"), has("1", true)),
            (name("d.service"), has("1", true)),
            (name("e.service"), has("1", false)),
        ]
        .into();
        assert_eq!(
            plan(&desired, &loaded),
            [
                Task::Unload(name("c.service")),
                Task::Unload(name("e.service")),
                Task::Load(name("a.service")),
                Task::Load(name("b.service")),
                Task::Load(name("c.service")),
                Task::Stop(name("d.service")),
                Task::Start(name("a.service")),
                Task::Start(name("c.service")),
            ]
        );
    }

    fn apply(loaded: &mut BTreeMap<UnitName, Loaded>, desired: &BTreeMap<UnitName, Desired>, task: &Task) {
        match task {
            Task::Unload(unit) => drop(loaded.remove(unit)),
            Task::Load(unit) => drop(loaded.insert(unit.clone(), has(&desired[unit].hash, false))),
            Task::Stop(unit) => loaded.get_mut(unit).expect("it is loaded").launched = false,
            Task::Start(unit) => loaded.get_mut(unit).expect("it is loaded").launched = true,
        }
    }

    proptest! {
        #[test]
        fn a_plan_once_done_leaves_nothing_to_do(
            targets in prop::collection::btree_map(0..9u8, (0..3u8, 0..3u8), 0..9),
            have in prop::collection::btree_map(0..9u8, (0..3u8, any::<bool>()), 0..9),
        ) {
            let unit = |n: u8| name(&format!("u{n}.service"));
            let target = |n: u8| [TargetState::Inactive, TargetState::Loaded, TargetState::Launched][usize::from(n)];
            let desired: BTreeMap<_, _> =
                targets.iter().map(|(n, (h, t))| (unit(*n), desired_unit(&h.to_string(), target(*t)))).collect();
            let mut loaded: BTreeMap<_, _> =
                have.iter().map(|(n, (h, l))| (unit(*n), has(&h.to_string(), *l))).collect();
            for task in plan(&desired, &loaded) {
                apply(&mut loaded, &desired, &task);
            }
            prop_assert_eq!(plan(&desired, &loaded), vec![]);
            for (unit, desired_unit) in &desired {
                let is = loaded.get(unit).map(|has| (has.hash.clone(), has.launched));
                let should = (desired_unit.target != TargetState::Inactive)
                    .then(|| (desired_unit.hash.clone(), desired_unit.target == TargetState::Launched));
                prop_assert_eq!(is, should);
            }
        }
    }
}
