//! Reads and writes the keys of users and machines. The scheduler's keys are handled in `schedule`.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_unit::{Placement, TargetState, UnitName, UnitOptions};
use kv_client::{Client, KeyValue, LeaseKeeper, Txn, compare, op};

use crate::store::Store;
use crate::{Assignment, AssignmentTarget, Key, Keys, MachineRecord, Operations, StateRecord, StoredUnit};

/// An error in an operation on the registry.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The store did not answer, or refused.
    #[error("the request to the key-value store failed")]
    Store(#[from] kv_client::Error),
    /// A watch on the store failed permanently.
    #[error("the watch on the key-value store ended")]
    Watch(#[from] kv_client::WatchError),
    /// Every attempt conflicted with another writer.
    #[error("{what} changed under our hands, again and again; try again")]
    Contended {
        /// The object that could not be changed.
        what: String,
    },
    /// No such unit.
    #[error("unit does not exist")]
    NoUnit,
    /// Another scheduler has become the leader.
    #[error("this scheduler no longer leads")]
    Deposed,
    /// The machine was removed.
    #[error("this machine was removed from the cluster; join it again with a token")]
    Removed,
    /// Two machines have one id, or this machine has restarted with another address or name.
    #[error(
        "this machine's id is registered with another address or name; after a restart, wait for its former lease to \
         expire; only if this lasts for minutes do two machines share the id, and one needs another /etc/machine-id"
    )]
    Twin,
    /// The machine's own registration from before it restarted has not expired.
    #[error("this machine restarted and registers again within seconds, once its former lease has expired")]
    Restarted,
}

/// The result of writing a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateOutcome {
    /// The unit is new.
    Created,
    /// The unit replaced a unit with the same name and different options.
    Replaced,
    /// The content was already stored; only the desired state may have changed.
    Unchanged,
}

/// The desired state of one machine.
#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// The revision of the read. A watch continues from the next revision.
    pub revision: i64,
    /// The units scheduled on the machine.
    pub scheduled: BTreeMap<UnitName, Assignment>,
    /// The global units, which run on every eligible machine.
    pub global: BTreeMap<UnitName, Assignment>,
    /// The metadata that was set at run time. An empty value removes the configured entry with the same key.
    pub metadata: BTreeMap<String, String>,
    /// Whether the machine is being drained.
    pub draining: bool,
    /// Whether the machine was removed from the cluster and must run nothing.
    pub removed: bool,
    /// The record registered under the machine's id.
    pub registered: Option<MachineRecord>,
}

/// A handle to a cluster's registry. Clones share their connections.
#[derive(Clone)]
pub struct Registry {
    pub(crate) client: Store,
    pub(crate) keys: Keys,
}

/// The maximum number of attempts at a change that conflicts with other writers.
const TRIES: u32 = 8;

impl Registry {
    /// The registry below a prefix of a store.
    #[must_use]
    pub fn new(client: Client, prefix: &str) -> Self {
        Self { client: Store::new(client), keys: Keys::new(prefix) }
    }

    /// Returns the registry's key layout.
    #[must_use]
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The store's client, for keys that the registry does not manage.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.client.client()
    }

    /// Returns statistics on the requests sent to the store so far.
    #[must_use]
    pub fn operations(&self) -> Vec<Operations> {
        self.client.operations()
    }

    /// Reads one unit.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn unit(&self, name: &UnitName) -> Result<Option<StoredUnit>, RegistryError> {
        let pair = self.client.get(self.keys.text(&Key::Unit(name.clone()))).await?;
        Ok(pair.as_ref().and_then(read))
    }

    /// Returns the content that a template or plain unit had before it was replaced. Instances use the previous content
    /// of their template.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn previous(&self, name: &UnitName) -> Result<Option<UnitOptions>, RegistryError> {
        let pair = self.client.get(self.keys.text(&Key::Previous(name.clone()))).await?;
        Ok(pair.as_ref().and_then(read))
    }

    /// Creates a unit, or replaces its content.
    ///
    /// # Errors
    /// Fails if the store does not answer, or if other writers keep changing the same unit.
    pub async fn put_unit(&self, name: &UnitName, unit: &StoredUnit) -> Result<CreateOutcome, RegistryError> {
        let mut outcome = CreateOutcome::Created;
        self.change_unit(name, Expects::Nothing, |old| {
            outcome = match old {
                None => CreateOutcome::Created,
                Some(old) if old.options == unit.options => CreateOutcome::Unchanged,
                Some(_) => CreateOutcome::Replaced,
            };
            Ok(Some(unit.clone()))
        })
        .await?;
        Ok(outcome)
    }

    /// Replaces a unit but keeps its [`Registry::previous`] content, so that a rollback can be repeated.
    ///
    /// # Errors
    /// The store does not answer, or other writers keep changing the unit.
    pub async fn roll_back(&self, name: &UnitName, unit: &StoredUnit) -> Result<(), RegistryError> {
        self.change_unit(name, Expects::BadVersion, |_| Ok(Some(unit.clone()))).await
    }

    /// Sets the target state of a unit.
    ///
    /// # Errors
    /// Fails if there is no such unit, or the store does not answer.
    pub async fn set_target(&self, name: &UnitName, target: TargetState) -> Result<(), RegistryError> {
        self.change_unit(name, Expects::Something, |old| {
            let old = old.ok_or(RegistryError::NoUnit)?;
            Ok(Some(StoredUnit { target, ..old }))
        })
        .await
    }

    /// Deletes a unit. The scheduler then removes it from its machine.
    ///
    /// # Errors
    /// Fails if there is no such unit, or the store does not answer.
    pub async fn destroy_unit(&self, name: &UnitName) -> Result<(), RegistryError> {
        self.change_unit(name, Expects::Something, |old| old.map(|_| None).ok_or(RegistryError::NoUnit)).await
    }

    /// Changes a unit by compare-and-swap. If `expects` says that the unit is new, which is the common case, the first
    /// attempt skips reading the unit.
    async fn change_unit(
        &self,
        name: &UnitName,
        expects: Expects,
        change: impl FnMut(Option<StoredUnit>) -> Result<Option<StoredUnit>, RegistryError>,
    ) -> Result<(), RegistryError> {
        self.change_unit_within(std::iter::repeat_with(Txn::new).take(TRIES as usize), name, expects, change)
            .await
    }

    /// Changes a unit as part of the caller's transaction, which is built again for each attempt.
    pub(crate) async fn change_unit_within(
        &self,
        attempts: impl IntoIterator<Item = Txn>,
        name: &UnitName,
        expects: Expects,
        mut change: impl FnMut(Option<StoredUnit>) -> Result<Option<StoredUnit>, RegistryError>,
    ) -> Result<(), RegistryError> {
        let key = self.keys.text(&Key::Unit(name.clone()));
        let global = self.keys.text(&Key::Global(name.clone()));
        let mut found = match expects {
            Expects::Nothing => None,
            Expects::Something | Expects::BadVersion => self.client.get(key.clone()).await?,
        };
        for (attempt, txn) in attempts.into_iter().enumerate() {
            let revision = found.as_ref().map_or(0, |pair| pair.mod_revision);
            let old: Option<StoredUnit> = found.as_ref().and_then(read);
            // A stored unit that cannot be parsed may have been global.
            let was_global = found.is_some() && old.as_ref().is_none_or(|unit| is_global(name, unit));
            let is_kept = name.template().is_none() && !matches!(expects, Expects::BadVersion);
            let replaced = if is_kept { old.as_ref().map(|unit| unit.options.clone()) } else { None };
            let new = change(old)?;
            let for_all = new.as_ref().and_then(|unit| global_assignment(name, unit));
            let mut ops = vec![
                new.as_ref().map_or_else(|| op::delete(key.clone()), |unit| op::put(key.clone(), json(unit))),
            ];
            match for_all {
                Some(it) => ops.push(op::put(global.clone(), json(&it))),
                None if was_global => ops.push(op::delete(global.clone())),
                None => {}
            }
            let previous = self.keys.text(&Key::Previous(name.clone()));
            match (&new, replaced) {
                (Some(new), Some(old)) if new.options != old => ops.push(op::put(previous, json(&old))),
                (None, Some(_)) => ops.push(op::delete(previous)),
                _ => {}
            }
            let txn = txn.when([compare::modified_at(key.clone(), revision)]).then(ops);
            let answer = self.client.txn(txn.or_else([op::get(key.clone())])).await?;
            if answer.succeeded {
                return Ok(());
            }
            found = crate::schedule::pairs(answer).pop();
            tracing::debug!(unit = %name, attempt, "unit is another than was thought");
        }
        Err(RegistryError::Contended { what: format!("unit {name}") })
    }

    /// Grants the lease to which all of a machine's keys are attached.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn machine_lease(&self, ttl: Duration) -> Result<LeaseKeeper, RegistryError> {
        Ok(self.client.lease(ttl).await?)
    }

    /// Registers a machine for the lifetime of its lease.
    ///
    /// # Errors
    /// Fails if the store does not answer, the lease is gone, the machine was removed, or another machine has the same
    /// id.
    pub async fn register_machine(
        &self,
        id: &str,
        record: &MachineRecord,
        lease: &LeaseKeeper,
    ) -> Result<(), RegistryError> {
        let key = self.keys.text(&Key::Machine(id.to_owned()));
        let removed = self.keys.text(&Key::Removed(id.to_owned()));
        let put = op::put_leased(key.clone(), json(record), lease.id());
        let look = [op::get(removed.clone()), op::get(key.clone())];
        let mut revision = 0;
        for _ in 0..TRIES {
            let is_as_known = [compare::absent(removed.clone()), compare::modified_at(key.clone(), revision)];
            let txn = Txn::new().when(is_as_known).then([put.clone()]).or_else(look.clone());
            let answer = self.client.txn(txn).await?;
            if answer.succeeded {
                return Ok(());
            }
            revision = 0;
            for pair in crate::schedule::pairs(answer) {
                match self.keys.parse(&pair.key) {
                    Some(Key::Removed(_)) => return Err(RegistryError::Removed),
                    _ => {
                        if let Some(registered) = read::<MachineRecord>(&pair) {
                            registered.makes_room_for(record)?;
                        }
                        revision = pair.mod_revision;
                    }
                }
            }
        }
        Err(RegistryError::Contended { what: format!("machine {id}") })
    }

    /// Moves a machine's unit states to a new lease, if the machine is still registered under another. Call it before
    /// [`Self::register_machine`]. Otherwise the states could expire while the machine stays registered, and a unit
    /// that moves would not wait for its stop here.
    ///
    /// # Errors
    /// Fails if the store does not answer, or if the registration is another machine's.
    pub async fn inherit_states(
        &self,
        id: &str,
        record: &MachineRecord,
        lease: &LeaseKeeper,
    ) -> Result<(), RegistryError> {
        let stored = self.client.get(self.keys.text(&Key::Machine(id.to_owned()))).await?;
        let Some(registered) = stored.as_ref().and_then(read::<MachineRecord>) else { return Ok(()) };
        registered.makes_room_for(record)?;
        let states = self.client.get_prefix(self.keys.states_of(id)).await?.kvs;
        for chunk in states.chunks(crate::schedule::OPS_PER_TXN) {
            let is_unchanged = chunk.iter().map(|it| compare::modified_at(it.key.clone(), it.mod_revision));
            let puts = chunk.iter().map(|it| op::put_leased(it.key.clone(), it.value.clone(), lease.id()));
            if !self.client.txn(Txn::new().when(is_unchanged).then(puts)).await?.succeeded {
                return Err(RegistryError::Contended { what: format!("the unit states of machine {id}") });
            }
        }
        Ok(())
    }

    /// Whether the store has this record of a machine, under this lease.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn is_registered(
        &self,
        id: &str,
        record: &MachineRecord,
        lease: &LeaseKeeper,
    ) -> Result<bool, RegistryError> {
        let stored = self.client.get(self.keys.text(&Key::Machine(id.to_owned()))).await?;
        Ok(stored.is_some_and(|pair| pair.lease == lease.id() && read(&pair).as_ref() == Some(record)))
    }

    /// Deregisters a machine, and deletes the unit states that it reported.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn sign_off(&self, id: &str) -> Result<(), RegistryError> {
        let machine = op::delete(self.keys.text(&Key::Machine(id.to_owned())));
        self.client.txn(Txn::new().then([machine, op::delete_prefix(self.keys.states_of(id))])).await?;
        Ok(())
    }

    /// Publishes the states of a machine's units in as few writes as the store allows. A state of `None` is deleted.
    ///
    /// # Errors
    /// Fails if the store does not answer, or the lease is gone.
    pub async fn publish_states(
        &self,
        machine: &str,
        states: &BTreeMap<UnitName, Option<StateRecord>>,
        lease: &LeaseKeeper,
    ) -> Result<(), RegistryError> {
        let ops: Vec<_> = states
            .iter()
            .map(|(name, state)| {
                let key = self.keys.text(&Key::State(machine.to_owned(), name.clone()));
                match state {
                    Some(state) => op::put_leased(key, json(state), lease.id()),
                    None => op::delete(key),
                }
            })
            .collect();
        for chunk in ops.chunks(crate::schedule::OPS_PER_TXN) {
            self.client.txn(Txn::new().then(chunk.to_vec())).await?;
        }
        Ok(())
    }

    /// Returns the unit states that a machine has published under this lease.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn states_under(
        &self,
        machine: &str,
        lease: &LeaseKeeper,
    ) -> Result<BTreeMap<UnitName, StateRecord>, RegistryError> {
        let answer = self.client.get_prefix(self.keys.states_of(machine)).await?;
        let states = answer.kvs.iter().filter_map(|pair| match self.keys.parse(&pair.key)? {
            Key::State(_, name) if pair.lease == lease.id() => Some((name, read(pair)?)),
            _ => None,
        });
        Ok(states.collect())
    }

    /// Sets a machine's metadata at run time, or removes it if `value` is `None`. The change outlives the machine's
    /// lease.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn set_metadata(&self, id: &str, key: &str, value: Option<&str>) -> Result<(), RegistryError> {
        let key = self.keys.text(&Key::Metadata(id.to_owned(), key.to_owned()));
        self.client.put(key, value.unwrap_or_default().to_owned()).await?;
        Ok(())
    }

    /// Drains a machine, or lets it have units again.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn set_draining(&self, id: &str, draining: bool) -> Result<(), RegistryError> {
        let key = self.keys.text(&Key::Drain(id.to_owned()));
        if draining {
            self.client.put(key, "draining".to_owned()).await?;
        } else {
            self.client.delete(key).await?;
        }
        Ok(())
    }

    /// Returns whether a machine still reports a unit. A machine keeps reporting a unit until the unit has stopped and
    /// its file is gone, or until the machine's lease expires.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn is_told_of(&self, machine: &str, name: &UnitName) -> Result<bool, RegistryError> {
        let key = self.keys.text(&Key::State(machine.to_owned(), name.clone()));
        Ok(self.client.get(key).await?.is_some())
    }

    /// Returns a machine's current assignments, each with the revision of its last change.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn scheduled_on(
        &self,
        machine: &str,
    ) -> Result<BTreeMap<UnitName, (i64, AssignmentTarget)>, RegistryError> {
        let answer = self.client.get_prefix(self.keys.schedule_of(machine)).await?;
        let scheduled = answer.kvs.iter().filter_map(|pair| match self.keys.parse(&pair.key)? {
            Key::Schedule(_, name) => Some((name, (pair.mod_revision, read(pair)?))),
            _ => None,
        });
        Ok(scheduled.collect())
    }

    /// Reads the desired state of one machine at a single revision.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn desired_of(&self, machine: &str) -> Result<Desired, RegistryError> {
        let reads = [self.keys.schedule_of(machine), self.keys.globals(), self.keys.settings_of(machine)];
        let registered = op::get(self.keys.text(&Key::Machine(machine.to_owned())));
        let reads = reads.map(op::get_prefix).into_iter().chain([registered]);
        let answer = self.client.txn(Txn::new().then(reads)).await?;
        let mut desired = Desired {
            revision: answer.header.as_ref().map_or(0, |header| header.revision),
            ..Desired::default()
        };
        for pair in crate::schedule::pairs(answer) {
            match self.keys.parse(&pair.key) {
                Some(Key::Schedule(_, name)) => {
                    drop(read(&pair).map(|it| desired.scheduled.insert(name, it)))
                }
                Some(Key::Global(name)) => drop(read(&pair).map(|it| desired.global.insert(name, it))),
                Some(Key::Metadata(_, key)) => drop(desired.metadata.insert(key, text(&pair))),
                Some(Key::Drain(_)) => desired.draining = true,
                Some(Key::Removed(_)) => desired.removed = true,
                Some(Key::Machine(_)) => desired.registered = read(&pair),
                _ => {}
            }
        }
        Ok(desired)
    }
}

/// What the caller expects to find in the store when it changes a unit.
pub(crate) enum Expects {
    Nothing,
    Something,
    /// The stored content is a bad version, which should not be kept as the previous version.
    BadVersion,
}

fn is_global(name: &UnitName, unit: &StoredUnit) -> bool {
    Placement::of(name, &unit.options).is_ok_and(|placement| placement.global)
}

/// Returns the assignment that all machines get for a global unit, unless the unit is inactive.
fn global_assignment(name: &UnitName, unit: &StoredUnit) -> Option<Assignment> {
    (is_global(name, unit) && !name.is_template() && unit.target != TargetState::Inactive)
        .then(|| Assignment::new(unit.options.clone(), unit.target))
}

/// Overrides configured metadata with a value set at run time. An empty value removes the key.
pub fn override_metadata(metadata: &mut BTreeMap<String, String>, key: String, value: String) {
    if value.is_empty() {
        metadata.remove(&key);
    } else {
        metadata.insert(key, value);
    }
}

/// Parses a stored value. An invalid value is logged and skipped, so that one bad key does not stop a cluster.
pub(crate) fn read<T: serde::de::DeserializeOwned>(pair: &KeyValue) -> Option<T> {
    match serde_json::from_slice(&pair.value) {
        Ok(value) => Some(value),
        Err(error) => {
            tracing::warn!(key = %String::from_utf8_lossy(&pair.key), %error, "value is not understood");
            None
        }
    }
}

pub(crate) fn text(pair: &KeyValue) -> String {
    String::from_utf8_lossy(&pair.value).into_owned()
}

pub(crate) fn json<T: serde::Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("records hold only strings, numbers and maps of them")
}
