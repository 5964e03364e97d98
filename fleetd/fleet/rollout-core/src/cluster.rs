//! The cluster as fleet's API shows it, and how its units relate to each other.

use std::collections::{BTreeMap, BTreeSet};

use fleet_agent::Dependents;
use fleet_api::{Unit, UnitState, Why};
use fleet_unit::{Placement, TargetState, UnitName, UnitOptions};

/// The cluster state on which decisions are based.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Cluster {
    pub(crate) units: BTreeMap<String, Unit>,
    /// The unit states, by unit name.
    pub(crate) states: BTreeMap<String, Vec<UnitState>>,
    /// The placement explanation for the unit returned by [`Check::awaited`](crate::Check::awaited).
    pub why: Option<Why>,
}

impl Cluster {
    /// Builds the cluster from the complete lists of units and states.
    #[must_use]
    pub fn new(units: Vec<Unit>, all_states: Vec<UnitState>) -> Self {
        let mut states = BTreeMap::<_, Vec<_>>::new();
        for state in all_states {
            states.entry(state.name.clone()).or_default().push(state);
        }
        Self { units: units.into_iter().map(|unit| (unit.name.clone(), unit)).collect(), states, why: None }
    }

    pub(crate) fn copies(&self, name: &str) -> &[UnitState] {
        self.states.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a unit is active and should stay active. The result is false for a service that a timer starts,
    /// because such a service is expected to end.
    pub(crate) fn serves(&self, name: &str) -> bool {
        let has_timer = name
            .strip_suffix(".service")
            .is_some_and(|stem| self.states.contains_key(&format!("{stem}.timer")));
        !has_timer && self.copies(name).iter().any(is_active)
    }

    /// Returns whether a unit should run: either it is launched, or a launched unit on the same machine starts it as a
    /// dependency.
    pub(crate) fn is_meant_to_run(&self, unit: &Unit) -> bool {
        if is_launched(unit) {
            return true;
        }
        let Ok(name) = unit.name.parse() else { return false };
        let is_everywhere = is_global(unit);
        let beside = parsed(
            self.units
                .values()
                .filter(|it| is_everywhere || it.machine_id == unit.machine_id || is_global(it)),
        );
        let wanting = Dependents::pulling(&beside).of(&name);
        wanting.iter().filter_map(|name| self.units.get(name.as_str())).any(is_launched)
    }

    /// Returns the units that stop or move with `cause`. Only unplaced units and units on the same machine are
    /// considered.
    pub(crate) fn dependents(&self, cause: &Unit) -> Vec<&Unit> {
        let Ok(cause_name) = cause.name.parse() else { return Vec::new() };
        let machines: BTreeSet<_> =
            self.copies(&cause.name).iter().map(|it| &it.machine_id).chain([&cause.machine_id]).collect();
        let beside = parsed(
            self.units.values().filter(|it| it.machine_id.is_empty() || machines.contains(&it.machine_id)),
        );
        let mut names = Dependents::among(&beside).of(&cause_name);
        for (name, options) in &beside {
            if Placement::of(name, options).is_ok_and(|it| it.machine_of.contains(&cause.name)) {
                names.insert(name);
            }
        }
        names.iter().filter_map(|name| self.units.get(name.as_str())).collect()
    }
}

/// Returns the units whose content differs from `new`, sorted by instance number. If `name` is a template, its
/// instances are compared. Otherwise only the named unit is compared.
pub fn outdated<'a>(
    units: impl IntoIterator<Item = &'a Unit>,
    name: &UnitName,
    new: &UnitOptions,
) -> Vec<&'a Unit> {
    let mut units = members(units, name);
    units.retain(|unit| !new.same_as(&options(unit)));
    units
}

/// Returns all instances of a template, or the unit itself, sorted by instance number.
pub(crate) fn members<'a>(units: impl IntoIterator<Item = &'a Unit>, name: &UnitName) -> Vec<&'a Unit> {
    let mut members = BTreeMap::new();
    for unit in units {
        let Ok(own) = unit.name.parse::<UnitName>() else { continue };
        if !own.is_template() && (own == *name || own.template().as_ref() == Some(name)) {
            let number = own.instance().and_then(|instance| instance.parse().ok());
            members.insert((number.unwrap_or(u64::MAX), &unit.name), unit);
        }
    }
    members.into_values().collect()
}

fn parsed<'a>(units: impl Iterator<Item = &'a Unit>) -> BTreeMap<UnitName, UnitOptions> {
    units.filter_map(|unit| Some((unit.name.parse().ok()?, options(unit)))).collect()
}

pub(crate) fn options(unit: &Unit) -> UnitOptions {
    UnitOptions(unit.options.clone())
}

pub(crate) fn placement(name: &str, options: &UnitOptions) -> Option<Placement> {
    Placement::of(&name.parse().ok()?, options).ok()
}

pub(crate) fn is_global(unit: &Unit) -> bool {
    placement(&unit.name, &options(unit)).is_some_and(|placement| placement.global)
}

pub(crate) fn is_job(unit: &Unit) -> bool {
    options(unit).values("Service", "Type").next_back() == Some("oneshot")
}

pub(crate) fn is_launched(unit: &Unit) -> bool {
    unit.desired_state == TargetState::Launched.as_str()
}

pub(crate) fn is_active(state: &UnitState) -> bool {
    state.systemd_active_state == "active"
}

pub(crate) fn has_failed(state: &UnitState) -> bool {
    state.systemd_active_state == "failed" || state.systemd_sub_state.starts_with("auto-restart")
}
