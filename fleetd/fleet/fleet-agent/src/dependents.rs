//! Which units the supervisor stops together with another one. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use fleet_unit::{UnitName, UnitOptions};

/// A unit stops when one that it names in these settings is stopped.
const SETTINGS: [&str; 6] = ["BindsTo", "BindTo", "PartOf", "Requires", "Requisite", "StopPropagatedFrom"];

/// The stop dependencies among a machine's units.
#[derive(Debug)]
pub struct Dependents<'a> {
    /// By the name of the unit that they depend on.
    direct: BTreeMap<String, Vec<&'a UnitName>>,
}

impl<'a> Dependents<'a> {
    /// Reads them from the units' `[Unit]` sections.
    pub fn among(units: impl IntoIterator<Item = (&'a UnitName, &'a UnitOptions)>) -> Self {
        let mut direct = BTreeMap::<_, Vec<_>>::new();
        for (name, options) in units {
            let values = SETTINGS.iter().flat_map(|setting| options.values("Unit", setting));
            for dependency in values.flat_map(str::split_whitespace) {
                // In an instance, a template's name stands for the same instance of that template.
                let dependency = name.expand(&dependency.replace("@.", "@%i."));
                direct.entry(dependency).or_default().push(name);
            }
        }
        Self { direct }
    }

    /// Those that stop with `unit`, directly or through others.
    #[must_use]
    pub fn of(&self, unit: &UnitName) -> BTreeSet<&'a UnitName> {
        let (mut found, mut pending) = (BTreeSet::new(), vec![unit]);
        while let Some(next) = pending.pop() {
            for &dependent in self.direct.get(next.as_str()).into_iter().flatten() {
                if dependent != unit && found.insert(dependent) {
                    pending.push(dependent);
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_reaches_through_instances_chains_and_cycles() {
        let units: BTreeMap<UnitName, UnitOptions> = [
            ("web@1.service", "Requires=announce@%i.service"),
            ("announce@1.service", "BindsTo=web@%i.service"),
            ("announce@2.service", "BindsTo=web@%i.service"),
            ("logs@1.service", "PartOf=web@.service"),
            ("proxy.service", "Requires=docker.service announce@1.service"),
            ("loose.service", "Wants=web@1.service\nAfter=web@1.service"),
        ]
        .map(|(name, text)| {
            (name.parse().unwrap(), UnitOptions::parse(&format!("[Unit]\n{text}\n")).unwrap())
        })
        .into();
        let stopped = Dependents::among(&units).of(&"web@1.service".parse().unwrap());
        let stopped: Vec<&str> = stopped.into_iter().map(UnitName::as_str).collect();
        assert_eq!(stopped, ["announce@1.service", "logs@1.service", "proxy.service"]);
    }
}
