//! A file that records which fleet units this machine has loaded, so that a restarted daemon knows what it left
//! running. Like the units, the file is in `/run`, so a reboot clears both.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use fleet_unit::{UnitName, UnitOptions};
use replace_file::Durability;
use serde::{Deserialize, Serialize};

use crate::Loaded;
use crate::order::{self, Order};

const MANAGER_FILE: &str = "ledger.manager";

/// The record of the units that are loaded on this machine. Each method that changes it writes the file before
/// returning.
#[derive(Debug)]
pub struct Ledger {
    path: PathBuf,
    units: BTreeMap<UnitName, Loaded>,
    /// The units that were stopped because a dependency stopped. Each unit maps to its dependencies that have not been
    /// started again yet.
    interrupted: BTreeMap<UnitName, BTreeSet<String>>,
    /// The `After=` and `Before=` ordering of each unit. When a unit leaves this machine, the agent needs this ordering
    /// to stop it. By then, the store no longer provides the unit's text.
    orders: BTreeMap<UnitName, Order>,
    revived: BTreeSet<UnitName>,
    /// The number that identifies the unit manager instance into which the units were loaded.
    manager: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    hash: String,
    launched: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    interrupted_by: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    order: Option<Order>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    revived: bool,
}

/// An error while reading or writing the ledger.
#[derive(Debug, thiserror::Error)]
pub enum LedgerError {
    /// The file could not be read.
    #[error("could not read {}", path.display())]
    Read {
        /// The ledger's file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The file is not a valid ledger.
    #[error("{} is damaged; remove it to forget which units this machine has loaded", path.display())]
    Damaged {
        /// The ledger's file.
        path: PathBuf,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The file could not be written.
    #[error("could not write {}", path.display())]
    Write {
        /// The ledger's file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
}

impl Ledger {
    /// Opens the ledger in a directory, creating the directory if necessary.
    ///
    /// # Errors
    /// The ledger is unreadable or damaged.
    pub fn open(dir: &Path) -> Result<Self, LedgerError> {
        let path = dir.join("ledger.json");
        let write = |source| LedgerError::Write { path: path.clone(), source };
        std::fs::create_dir_all(dir).map_err(write)?;
        let entries: BTreeMap<String, Entry> = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|source| LedgerError::Damaged { path: path.clone(), source })?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(source) => return Err(LedgerError::Read { path, source }),
        };
        let mut ledger = Self {
            path,
            units: BTreeMap::new(),
            interrupted: BTreeMap::new(),
            orders: BTreeMap::new(),
            revived: BTreeSet::new(),
            manager: std::fs::read_to_string(dir.join(MANAGER_FILE)).ok().and_then(|text| text.parse().ok()),
        };
        for (name, Entry { hash, launched, interrupted_by, order, revived }) in entries {
            let Ok(name) = name.parse::<UnitName>() else { continue };
            ledger.interrupted.extend(interrupted_by.map(|causes| (name.clone(), causes)));
            ledger.orders.extend(order.map(|order| (name.clone(), order)));
            ledger.revived.extend(revived.then(|| name.clone()));
            ledger.units.insert(name, Loaded { hash, launched });
        }
        Ok(ledger)
    }

    /// Returns the units loaded on this machine.
    #[must_use]
    pub fn units(&self) -> &BTreeMap<UnitName, Loaded> {
        &self.units
    }

    /// Records that a unit was loaded with this content.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn add(&mut self, name: &UnitName, options: &UnitOptions) -> Result<(), LedgerError> {
        self.orders.extend(Order::of(name, options).map(|order| (name.clone(), order)));
        self.set(name, Loaded { hash: options.hash(), launched: false })
    }

    /// Records the [instance](crate::UnitManager::instance) of the unit manager, and returns true if it has replaced
    /// another instance. In that case all units are marked as outdated, so that they are unloaded, loaded and started
    /// again.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn set_manager(&mut self, instance: u64) -> Result<bool, LedgerError> {
        let previous = self.manager.replace(instance);
        if previous == Some(instance) {
            return Ok(false);
        }
        if previous.is_some() {
            self.units.values_mut().for_each(|unit| *unit = Loaded { hash: String::new(), launched: false });
            self.interrupted.clear();
            self.revived.clear();
            self.write()?;
        }
        let path = self.path.with_file_name(MANAGER_FILE);
        replace_file::replace(&path, instance.to_string(), 0o666, Durability::Unsynced)
            .map_err(|source| LedgerError::Write { path, source })?;
        Ok(previous.is_some())
    }

    /// Sorts units by their `After=` and `Before=`. They stop in the opposite order.
    pub fn sort_for_start(&self, names: &mut [UnitName]) {
        order::sort_for_start(names, &self.orders);
    }

    /// Records that a unit was loaded, started or stopped.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn set(&mut self, name: &UnitName, loaded: Loaded) -> Result<(), LedgerError> {
        self.interrupted.remove(name);
        self.revived.remove(name);
        if loaded.launched {
            for causes in self.interrupted.values_mut() {
                causes.remove(name.as_str());
            }
        }
        self.units.insert(name.clone(), loaded);
        self.write()
    }

    /// Records that a unit's start is about to be requested.
    ///
    /// Until [`Self::set`] confirms the start, the unit counts both as launched and as still needing a start. If the
    /// daemon restarts in between, it cannot know whether the request arrived. This record makes it either repeat the
    /// request or, if the unit should no longer run, stop the unit.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn begin_start(&mut self, name: &UnitName) -> Result<(), LedgerError> {
        if let Some(loaded) = self.units.get_mut(name) {
            loaded.launched = true;
            self.interrupted.insert(name.clone(), BTreeSet::new());
        }
        self.write()
    }

    /// Records that a unit was unloaded.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn remove(&mut self, name: &UnitName) -> Result<(), LedgerError> {
        self.units.remove(name);
        self.orders.remove(name);
        self.revived.remove(name);
        self.interrupted.remove(name);
        self.write()
    }

    /// Records that the agent has restarted a unit whose target state is only `loaded`. The agent does that if the unit
    /// was running before an update. The record lets a rollback start the unit again even if the new version has
    /// exited. A one-shot service without `RemainAfterExit=` is not recorded, since it is expected to exit.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn revive(&mut self, name: &UnitName, options: &UnitOptions) -> Result<(), LedgerError> {
        self.revived.extend((!crate::dependents::is_job(options)).then(|| name.clone()));
        self.write()
    }

    /// Whether [`Self::revive`] was the last thing that happened to a unit.
    #[must_use]
    pub fn is_revived(&self, name: &UnitName) -> bool {
        self.revived.contains(name)
    }

    /// Returns whether the unit still needs a start, either because [`Self::interrupt`] recorded it as a dependent of
    /// another unit, or because a start recorded by [`Self::begin_start`] has not been confirmed.
    #[must_use]
    pub fn is_interrupted(&self, name: &UnitName) -> bool {
        self.interrupted.contains_key(name)
    }

    /// Records that `dependent` must start again. If `cause` is given, `dependent` starts after the next start of
    /// `cause`.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn interrupt(&mut self, dependent: &UnitName, cause: Option<&UnitName>) -> Result<(), LedgerError> {
        self.interrupted.entry(dependent.clone()).or_default().extend(cause.map(UnitName::to_string));
        self.write()
    }

    /// The interrupted units whose causes have all been started again.
    pub fn resumable(&self) -> impl Iterator<Item = &UnitName> {
        self.interrupted.iter().filter(|(_, causes)| causes.is_empty()).map(|(name, _)| name)
    }

    /// Serialises the units by name, each with its hash and whether its start was requested.
    #[must_use]
    pub fn to_json(&self) -> String {
        let entry = |name: &UnitName, it: &Loaded| Entry {
            hash: it.hash.clone(),
            launched: it.launched,
            interrupted_by: self.interrupted.get(name).cloned(),
            order: self.orders.get(name).cloned(),
            revived: self.revived.contains(name),
        };
        let entries: BTreeMap<&str, Entry> =
            self.units.iter().map(|(name, it)| (name.as_str(), entry(name, it))).collect();
        serde_json::to_string(&entries).expect("entries hold only strings and truth values")
    }

    fn write(&self) -> Result<(), LedgerError> {
        let failed = |source| LedgerError::Write { path: self.path.clone(), source };
        replace_file::replace(&self.path, self.to_json(), 0o666, Durability::Unsynced).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revived_unit_is_remembered_until_it_is_stopped() -> Result<(), LedgerError> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let name = "side.service".parse().expect("a valid name");
        let options = UnitOptions(Vec::new());
        let mut ledger = Ledger::open(dir.path())?;
        ledger.add(&name, &options)?;
        ledger.revive(&name, &options)?;
        assert!(Ledger::open(dir.path())?.is_revived(&name));
        ledger.set(&name, Loaded { hash: options.hash(), launched: false })?;
        assert!(!Ledger::open(dir.path())?.is_revived(&name));
        Ok(())
    }

    #[test]
    fn an_interrupted_unit_resumes_once_when_all_that_it_needs_is_started() -> Result<(), LedgerError> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let [app, job, db, cache] = ["app", "job", "db", "cache"]
            .map(|it| format!("{it}.service").parse::<UnitName>().expect("a valid name"));
        let launched = || Loaded { hash: "1".into(), launched: true };
        let mut ledger = Ledger::open(dir.path())?;
        ledger.set(&app, launched())?;
        ledger.set(&job, launched())?;
        ledger.interrupt(&app, Some(&db))?;
        ledger.interrupt(&job, Some(&db))?;
        ledger.set(&job, Loaded { launched: false, ..launched() })?;
        ledger.interrupt(&app, Some(&cache))?;

        let mut ledger = Ledger::open(dir.path())?;
        ledger.set(&db, launched())?;
        assert_eq!(ledger.resumable().count(), 0);
        ledger.set(&cache, launched())?;
        assert_eq!(Vec::from_iter(ledger.resumable()), [&app]);
        ledger.set(&app, launched())?;
        assert_eq!(ledger.resumable().count(), 0);
        Ok(())
    }

    #[test]
    fn a_ledger_outlives_its_keeper() -> Result<(), LedgerError> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let a: UnitName = "a.service".parse().expect("a valid name");
        let loaded = Loaded { hash: "1".into(), launched: true };
        let mut ledger = Ledger::open(dir.path())?;
        ledger.set(&a, loaded.clone())?;
        assert_eq!(Ledger::open(dir.path())?.units().get(&a), Some(&loaded));
        ledger.remove(&a)?;
        assert!(Ledger::open(dir.path())?.units().is_empty());
        std::fs::write(dir.path().join("ledger.json"), "{").expect("writes");
        assert!(matches!(Ledger::open(dir.path()), Err(LedgerError::Damaged { .. })));
        Ok(())
    }
}
