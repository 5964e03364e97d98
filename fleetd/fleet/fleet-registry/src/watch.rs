//! Watches the registry, and reports changes in the order in which the store applied them.

use fleet_unit::UnitName;
use kv_client::{Event, EventType, WatchOptions, Watcher};

use crate::registry::{read, text};
use crate::{Assignment, Key, Keys, MachineRecord, Registry, RegistryError, StateRecord, StoredUnit};

/// One change in the registry. A value of `None` means that the key was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A unit was put or destroyed.
    Unit(UnitName, Option<StoredUnit>),
    /// A global unit was put or destroyed.
    Global(UnitName, Option<Assignment>),
    /// A unit was assigned to a machine or unassigned from it.
    Schedule(String, UnitName, Option<Assignment>),
    /// A machine registered, changed or was lost.
    Machine(String, Option<MachineRecord>),
    /// A unit's state on a machine.
    State(String, UnitName, Option<StateRecord>),
    /// A machine's metadata was changed at run time. The fields are the machine, the key and the value. An empty value
    /// removes a configured entry.
    Metadata(String, String, Option<String>),
    /// A machine's drain began or ended.
    Drain(String, bool),
    /// A machine was removed from the cluster, or admitted again.
    Removed(String, bool),
}

/// Changes of one or more whole revisions.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The store's revision after these changes.
    pub revision: i64,
    /// The changes, in the store's order.
    pub changes: Vec<Change>,
}

/// A running watch; dropping it ends it.
pub struct ChangeWatch {
    watcher: Watcher,
    states: bool,
    keys: Keys,
}

impl Registry {
    /// Returns everything that [`Registry::watch_all`] covers, as a list of changes to an empty cluster. Unlike a
    /// snapshot, this keeps run-time metadata separate from the machine records, so that the metadata survives when a
    /// later change replaces a record.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn contents(&self) -> Result<Changes, RegistryError> {
        let (first, end) = self.keys.fleet();
        let answer = self.client.get_range(first, end).await?;
        let puts = answer.kvs.into_iter().map(|pair| Event { kv: Some(pair), ..Event::default() });
        let changes = puts.filter_map(|put| change(&self.keys, put, true)).collect();
        Ok(Changes { revision: answer.header.map_or(0, |header| header.revision), changes })
    }

    /// Watches all the data that a [`Snapshot`](crate::Snapshot) holds, from the revision after `revision`.
    ///
    /// # Errors
    /// The store does not answer, or has compacted the revision. Take a new snapshot.
    pub async fn watch_all(&self, revision: i64) -> Result<ChangeWatch, RegistryError> {
        let (first, end) = self.keys.fleet();
        let range = WatchOptions { key: first.into(), range_end: end.into(), ..WatchOptions::default() };
        self.watch_range(range, revision).await
    }

    /// Watches what is scheduled on a machine.
    ///
    /// # Errors
    /// The store does not answer, or has compacted the revision.
    pub async fn watch_schedule_of(
        &self,
        machine: &str,
        revision: i64,
    ) -> Result<ChangeWatch, RegistryError> {
        self.watch_prefix(self.keys.schedule_of(machine), revision).await
    }

    /// Watches the global units.
    ///
    /// # Errors
    /// The store does not answer, or has compacted the revision.
    pub async fn watch_globals(&self, revision: i64) -> Result<ChangeWatch, RegistryError> {
        self.watch_prefix(self.keys.globals(), revision).await
    }

    /// Watches what is set for a machine at run time.
    ///
    /// # Errors
    /// The store does not answer, or has compacted the revision.
    pub async fn watch_settings_of(
        &self,
        machine: &str,
        revision: i64,
    ) -> Result<ChangeWatch, RegistryError> {
        self.watch_prefix(self.keys.settings_of(machine), revision).await
    }

    /// Watches for revocations of certificates. The reported changes are empty and serve only as a signal.
    ///
    /// # Errors
    /// The store does not answer, or has compacted the revision.
    pub async fn watch_revoked(&self, revision: i64) -> Result<ChangeWatch, RegistryError> {
        self.watch_prefix(self.keys.revoked(), revision).await
    }

    async fn watch_prefix(&self, prefix: String, revision: i64) -> Result<ChangeWatch, RegistryError> {
        self.watch_range(WatchOptions::prefix(prefix), revision).await
    }

    async fn watch_range(&self, range: WatchOptions, revision: i64) -> Result<ChangeWatch, RegistryError> {
        let options = range.from_revision(revision + 1);
        Ok(ChangeWatch { watcher: self.client.watch(options).await?, states: true, keys: self.keys.clone() })
    }
}

impl ChangeWatch {
    /// Makes the watch skip unit states, which are most of a busy cluster's changes. The values of skipped changes are
    /// not parsed, and `next` does not return for them.
    #[must_use]
    pub fn without_states(self) -> Self {
        Self { states: false, ..self }
    }

    /// Waits for the next changes, without a timeout.
    ///
    /// # Errors
    /// Fails if the watch cannot continue. The caller must then take a new snapshot.
    pub async fn next(&mut self) -> Result<Changes, RegistryError> {
        loop {
            let watched = self.watcher.next().await?;
            let events = watched.events.into_iter();
            let changes: Vec<Change> =
                events.filter_map(|event| change(&self.keys, event, self.states)).collect();
            if self.states || !changes.is_empty() {
                return Ok(Changes { revision: watched.revision, changes });
            }
        }
    }
}

fn change(keys: &Keys, event: Event, states: bool) -> Option<Change> {
    let gone = event.r#type() == EventType::Delete;
    let pair = event.kv?;
    let value = (!gone).then_some(&pair);
    Some(match keys.parse(&pair.key)? {
        Key::Unit(name) => Change::Unit(name, value.and_then(read)),
        Key::Global(name) => Change::Global(name, value.and_then(read)),
        Key::Schedule(machine, name) => Change::Schedule(machine, name, value.and_then(read)),
        Key::Machine(id) => Change::Machine(id, value.and_then(read)),
        Key::State(..) if !states => return None,
        Key::State(machine, name) => Change::State(machine, name, value.and_then(read)),
        Key::Metadata(id, key) => Change::Metadata(id, key, value.map(text)),
        Key::Drain(id) => Change::Drain(id, !gone),
        Key::Removed(id) => Change::Removed(id, !gone),
        Key::Previous(_) | Key::Token(_) | Key::Invitation(_) | Key::Member(_) | Key::Revoked(_) => {
            return None;
        }
    })
}
