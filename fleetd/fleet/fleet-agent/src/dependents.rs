//! Determines which units the supervisor stops or starts together with a given unit. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use fleet_unit::{UnitName, UnitOptions};

use crate::UnitStatus;

/// The settings that propagate a stop. For example, a unit with `Requires=a.service` stops when `a.service` is stopped.
const SETTINGS: [&str; 6] = ["BindsTo", "BindTo", "PartOf", "Requires", "Requisite", "StopPropagatedFrom"];
/// The settings that propagate a start. For example, starting a unit with `Wants=a.service` also starts `a.service`.
const PULLING: [&str; 5] = ["BindsTo", "BindTo", "Requires", "Upholds", "Wants"];
const PULLED_BY: [(&str, &str); 3] =
    [("Install", "RequiredBy"), ("Install", "UpheldBy"), ("Install", "WantedBy")];

/// The dependencies among a machine's units.
#[derive(Debug)]
pub struct Dependents<'a> {
    /// The direct dependents of each unit, by that unit's name.
    direct: BTreeMap<String, Vec<&'a UnitName>>,
}

impl<'a> Dependents<'a> {
    /// Reads the stop dependencies from the units' files.
    pub fn among(units: impl IntoIterator<Item = (&'a UnitName, &'a UnitOptions)>) -> Self {
        Self::by_settings(&SETTINGS, &[("Install", "RequiredBy")], units)
    }

    /// Collects the dependencies through which starting one unit also starts another unit.
    pub fn pulling(units: impl IntoIterator<Item = (&'a UnitName, &'a UnitOptions)>) -> Self {
        Self::by_settings(&PULLING, &PULLED_BY, units)
    }

    /// Collects the dependencies under which one unit's start waits for another unit's start. A unit waits for the
    /// units that it pulls in, and for the units that it is ordered after.
    pub fn waiting(units: impl IntoIterator<Item = (&'a UnitName, &'a UnitOptions)>) -> Self {
        let inverse = [&PULLED_BY[..], &[("Unit", "Before")]].concat();
        Self::by_settings(&[&PULLING[..], &["After"]].concat(), &inverse, units)
    }

    /// Collects dependencies from the units' files. `settings` lists the settings that name a unit's dependencies.
    /// `inverse` lists the settings, each with its section, that name a unit's dependents.
    fn by_settings(
        settings: &[&str],
        inverse: &[(&str, &str)],
        units: impl IntoIterator<Item = (&'a UnitName, &'a UnitOptions)>,
    ) -> Self {
        let units = Vec::from_iter(units);
        let mut by_name = BTreeMap::new();
        for &(name, options) in &units {
            by_name
                .extend(words_of(name, options, "Install", "Alias").into_iter().map(|alias| (alias, name)));
            by_name.insert(name.to_string(), name);
        }
        let mut direct = BTreeMap::<_, Vec<_>>::new();
        for (name, options) in units {
            let named = settings.iter().flat_map(|setting| named_in(name, options, setting));
            for dependency in named.chain(possible_mounts(name, options)) {
                let dependency = by_name.get(&dependency).map_or(dependency, ToString::to_string);
                direct.entry(dependency).or_default().push(name);
            }
            for dependent in
                inverse.iter().flat_map(|(section, setting)| words_of(name, options, section, setting))
            {
                direct.entry(name.to_string()).or_default().extend(by_name.get(&dependent).copied());
            }
        }
        Self { direct }
    }

    /// Returns the units that depend on `unit`, directly or indirectly.
    #[must_use]
    pub fn of(&self, unit: &UnitName) -> BTreeSet<&'a UnitName> {
        let mut found = BTreeSet::new();
        let mut pending = vec![unit];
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

/// Returns the units that a setting in `[Unit]` names. If `name` is an instance, a template name in the setting refers
/// to the same instance of that template.
pub(crate) fn named_in(name: &UnitName, options: &UnitOptions, setting: &str) -> Vec<String> {
    words_of(name, options, "Unit", setting)
}

/// Returns the names of the mount units that a unit may need for its paths.
fn possible_mounts(name: &UnitName, options: &UnitOptions) -> Vec<String> {
    let mut mounts = Vec::new();
    for (section, setting, base) in [
        ("Unit", "RequiresMountsFor", "/"),
        ("Service", "WorkingDirectory", "/"),
        ("Service", "RootDirectory", "/"),
        ("Service", "StateDirectory", "/var/lib"),
        ("Service", "CacheDirectory", "/var/cache"),
        ("Service", "LogsDirectory", "/var/log"),
        ("Mount", "Where", "/"),
        ("Mount", "What", "/"),
    ] {
        for path in words_of(name, options, section, setting) {
            let path = Path::new(base).join(path.trim_start_matches('-'));
            mounts
                .extend(path.ancestors().map(|it| unit_file::escape_path(&it.to_string_lossy()) + ".mount"));
        }
    }
    mounts
}

fn words_of(name: &UnitName, options: &UnitOptions, section: &str, setting: &str) -> Vec<String> {
    let named = options.values(section, setting).flat_map(str::split_whitespace);
    named.map(|other| name.expand(&other.replace("@.", "@%i."))).collect()
}

/// Returns whether a dependent unit should be started again together with `dependency`, which is about to stop.
/// `options` and `status` describe the dependent unit.
///
/// A dependent that exited successfully while the dependency was running stays stopped, and so does a finished one-shot
/// job.
#[must_use]
pub fn returns_with(options: &UnitOptions, status: &UnitStatus, dependency: &UnitStatus) -> bool {
    let runs =
        ["active", "activating", "reloading"].contains(&status.active.as_str()) || status.job == "start";
    runs || (!is_job(options) && (dependency.active != "active" || status.active == "failed"))
}

/// Whether a unit is meant to become inactive by itself.
pub(crate) fn is_job(options: &UnitOptions) -> bool {
    let setting = |name| options.values("Service", name).next_back().unwrap_or_default().to_lowercase();
    let remains = ["1", "yes", "true", "on"].contains(&setting("RemainAfterExit").as_str());
    setting("Type") == "oneshot" && !remains
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_ended_by_itself_does_not_return() {
        let status = |active: &str| UnitStatus { active: active.into(), ..UnitStatus::default() };
        for (settings, own, dependency, expected) in [
            ("Type=simple", "active", "active", true),
            ("Type=simple", "inactive", "active", false),
            ("Type=simple", "inactive", "failed", true),
            ("Type=simple", "failed", "active", true),
            ("Type=oneshot", "activating", "active", true),
            ("Type=oneshot", "inactive", "failed", false),
            ("Type=oneshot\nRemainAfterExit=Yes", "inactive", "failed", true),
        ] {
            let options = UnitOptions::parse(&format!("[Service]\n{settings}\n")).unwrap();
            let returns = returns_with(&options, &status(own), &status(dependency));
            assert_eq!(returns, expected, "{settings}, {own} beside {dependency}");
        }
    }

    #[test]
    fn a_start_waits_for_what_is_ordered_before_it() {
        let units: BTreeMap<UnitName, UnitOptions> = [
            ("a.mount", "Before=b.service"),
            ("b.service", "Description=b"),
            ("c.service", "After=b.service"),
            ("d.service", "Wants=c.service"),
        ]
        .map(|(name, line)| {
            (name.parse().unwrap(), UnitOptions::parse(&format!("[Unit]\n{line}\n")).unwrap())
        })
        .into();
        let waiting = Dependents::waiting(&units);
        assert_eq!(Vec::from_iter(units.keys().map(|name| waiting.of(name).len())), [3, 2, 1, 0]);
    }

    #[test]
    fn mounts_aliases_and_install_sections_count() {
        let units: BTreeMap<UnitName, UnitOptions> = [
            ("db.service", "[Service]\nStateDirectory=db/main\n[Install]\nAlias=sql.service\n"),
            ("pool.service", "[Unit]\nRequires=sql.service\n[Install]\nRequiredBy=api.service\n"),
            ("api.service", "[Install]\nWantedBy=shop.target\n"),
            ("shop.target", "[Unit]\nDescription=all\n"),
        ]
        .map(|(name, text)| (name.parse().unwrap(), UnitOptions::parse(text).unwrap()))
        .into();
        let mount = "var-lib-db.mount".parse().unwrap();
        let stopped = Vec::from_iter(Dependents::among(&units).of(&mount).into_iter().map(UnitName::as_str));
        assert_eq!(stopped, ["api.service", "db.service", "pool.service"]);
        assert_eq!(Dependents::pulling(&units).of(&mount), units.keys().collect());
    }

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
