//! A template's instances, as the autoscaler sees them. The autoscaler manages only instances that are numbered and
//! launched. It leaves an instance alone if the name is not a number, or if a user stopped the instance.

use fleet_registry::{Key, Keys, Snapshot, StoredUnit};
use fleet_unit::{Placement, TargetState, UnitName};
use kv_client::{Txn, op};

use crate::measure::Instance;
use crate::records::{Error, replace};

pub(crate) fn name(text: &str) -> Result<UnitName, Error> {
    let name = text.parse().ok().filter(|name: &UnitName| name.is_template() && text.ends_with(".service"));
    name.ok_or_else(|| Error::NotTemplate(text.to_owned()))
}

pub(crate) fn check<'a>(name: &UnitName, unit: Option<&'a StoredUnit>) -> Result<&'a StoredUnit, Error> {
    let unit = unit.ok_or_else(|| Error::NoTemplate(name.clone()))?;
    if is_global(name, unit) { Err(Error::Global(name.clone())) } else { Ok(unit) }
}

fn is_global(name: &UnitName, unit: &StoredUnit) -> bool {
    Placement::of(name, &unit.options).is_ok_and(|placement| placement.global)
}

pub(crate) struct Template<'a> {
    name: UnitName,
    unit: &'a StoredUnit,
    snapshot: &'a Snapshot,
    /// The instances and their machines, sorted so that scaling down can remove from the end. Instances that are not
    /// running are removed first, and then the instances with the highest numbers.
    instances: Vec<(&'a UnitName, Option<&'a String>)>,
}

impl<'a> Template<'a> {
    pub(crate) fn find(snapshot: &'a Snapshot, template: &str) -> Result<Self, Error> {
        let name = name(template)?;
        let unit = check(&name, snapshot.units.get(&name))?;
        let number = |instance: &UnitName| instance.instance()?.parse::<u32>().ok();
        let managed = snapshot.units.iter().filter(|(instance, unit)| {
            instance.template().as_ref() == Some(&name)
                && number(instance).is_some()
                && unit.target == TargetState::Launched
                && !is_global(instance, unit)
        });
        let mut instances: Vec<_> =
            managed.map(|(instance, _)| (instance, running_on(snapshot, instance))).collect();
        instances.sort_by_key(|(instance, machine)| (machine.is_none(), number(instance)));
        Ok(Self { name, unit, snapshot, instances })
    }

    pub(crate) fn instances(&self) -> Vec<Instance> {
        let all = self.instances.iter();
        all.map(|(name, machine)| Instance {
            id: name.to_string(),
            name: name.to_string(),
            machine: machine.cloned(),
        })
        .collect()
    }

    /// Builds the transaction that scales the template to `count` instances.
    pub(crate) fn rescale(&self, keys: &Keys, count: u32) -> Txn {
        let (added, removed) = self.plan(count as usize);
        let unit = StoredUnit { options: self.unit.options.clone(), target: TargetState::Launched };
        let txn = Txn::new().then(removed.into_iter().map(|name| op::delete(keys.text(&Key::Unit(name)))));
        added.into_iter().fold(txn, |txn, name| replace(txn, &keys.text(&Key::Unit(name)), 0, &unit))
    }

    fn plan(&self, count: usize) -> (Vec<UnitName>, Vec<UnitName>) {
        let names = (1..=u32::MAX).map_while(|number| self.name.with_instance(&number.to_string()).ok());
        let free = names.filter(|name| !self.snapshot.units.contains_key(name));
        let surplus = self.instances.iter().skip(count).map(|(name, _)| (*name).clone());
        (free.take(count.saturating_sub(self.instances.len())).collect(), surplus.collect())
    }
}

/// Returns the machine on which a unit runs. Only the report of its assigned machine counts.
fn running_on<'a>(snapshot: &'a Snapshot, unit: &UnitName) -> Option<&'a String> {
    let reports =
        snapshot.states.range((unit.clone(), String::new())..).take_while(|((name, _), _)| name == unit);
    let mut machines = reports.filter(|(_, state)| state.active == "active").map(|((_, machine), _)| machine);
    machines.find(|machine| snapshot.schedule.contains_key(&((*machine).clone(), unit.clone())))
}

#[cfg(test)]
mod tests {
    use fleet_registry::{Assignment, StateRecord};
    use fleet_unit::TargetState::{Inactive, Launched, Loaded};
    use fleet_unit::UnitOptions;

    use super::*;

    #[test]
    fn failed_instances_go_first_and_those_of_users_stay() {
        let mut snapshot = Snapshot::default();
        for (name, target, active) in [
            ("web@", Inactive, ""),
            ("web@1", Launched, "failed"),
            ("web@2", Loaded, "inactive"),
            ("web@4", Launched, "active"),
            ("web@10", Launched, "active"),
            ("web@canary", Launched, "active"),
            ("webhook@3", Launched, "active"),
        ] {
            let name = format!("{name}.service").parse::<UnitName>().unwrap();
            let options = UnitOptions(Vec::new());
            let state = StateRecord { active: active.into(), ..StateRecord::default() };
            snapshot.states.insert((name.clone(), "m".into()), state);
            snapshot.schedule.insert(("m".into(), name.clone()), Assignment::new(options.clone(), target));
            snapshot.units.insert(name, StoredUnit { options, target });
        }
        let template = Template::find(&snapshot, "web@.service").unwrap();
        let numbers =
            |names: Vec<UnitName>| names.iter().filter_map(UnitName::instance).collect::<Vec<_>>().join(" ");
        for (count, expected) in [(5, ["3 5", ""]), (3, ["", ""]), (2, ["", "1"]), (1, ["", "10 1"])] {
            assert_eq!(<[_; 2]>::from(template.plan(count)).map(numbers), expected);
        }
    }
}
