//! Stores the autoscalers, and lets users list, set and remove them.

use std::collections::BTreeMap;

use autoscale_core::{Policy, PolicyError, Settings};
use fleet_api::autoscale::Autoscaler;
use fleet_registry::{Registry, RegistryError};
use fleet_unit::UnitName;
use kv_client::{Txn, compare, op};
use swarm_store::{Batch, Entry};

const ATTEMPTS: usize = 8;

/// Why an autoscaler cannot be set, removed or run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error(
        "{0} is not a template such as web@.service; swarm services are autoscaled by their labels rmachine.autoscale.*"
    )]
    NotTemplate(String),
    #[error("template {0} does not exist: submit it")]
    NoTemplate(UnitName),
    #[error("{0} is global, so it runs on every machine and cannot be autoscaled")]
    Global(UnitName),
    #[error("{0} has no autoscaler")]
    NoAutoscaler(UnitName),
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl From<kv_client::Error> for Error {
    fn from(error: kv_client::Error) -> Self {
        Self::Registry(error.into())
    }
}

/// All autoscalers, by name.
pub async fn list(registry: &Registry) -> Result<Vec<Autoscaler>, Error> {
    let batch = Batch::read(registry.client(), &key(registry, "")).await?;
    let mut all: Vec<Autoscaler> = batch.entries.iter().filter_map(Entry::record).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

/// Sets a template's autoscaling policy, replacing any existing policy. The recorded history of scaling steps is kept.
pub async fn set(registry: &Registry, template: &str, policy: Settings) -> Result<(), Error> {
    Policy::parse(&policy)?;
    let name = crate::template::name(template)?;
    crate::template::check(&name, registry.unit(&name).await?.as_ref())?;
    let key = key(registry, template);
    for _ in 0..ATTEMPTS {
        let pair = registry.client().get(key.clone()).await?.unwrap_or_default();
        let old = serde_json::from_slice(&pair.value).unwrap_or_default();
        let new =
            Autoscaler { name: name.to_string(), policy: policy.clone(), problem: String::new(), ..old };
        if registry.client().txn(replace(Txn::new(), &key, pair.mod_revision, &new)).await?.succeeded {
            return Ok(());
        }
    }
    Err(RegistryError::Contended { what: format!("the autoscaler of {name}") }.into())
}

/// Ends the autoscaling of a template. Its instances stay.
pub async fn remove(registry: &Registry, template: &str) -> Result<(), Error> {
    let name = crate::template::name(template)?;
    let key = key(registry, template);
    let txn = Txn::new().when([compare::exists(key.clone())]).then([op::delete(key)]);
    if registry.client().txn(txn).await?.succeeded { Ok(()) } else { Err(Error::NoAutoscaler(name)) }
}

pub(crate) fn key(registry: &Registry, id: &str) -> String {
    format!("{}autoscale/{id}", registry.keys().all())
}

/// Extends a transaction to write a key, provided that the key is still at `revision`. A revision of 0 means that the
/// key must not exist.
pub(crate) fn replace(txn: Txn, key: &str, revision: i64, value: &impl serde::Serialize) -> Txn {
    let value = serde_json::to_vec(value).expect("records hold only strings and integers");
    txn.when([compare::modified_at(key.to_owned(), revision)]).then([op::put(key.to_owned(), value)])
}

#[derive(Clone, Default)]
pub(crate) struct Record {
    pub(crate) revision: i64,
    pub(crate) autoscaler: Autoscaler,
}

/// The autoscalers' records, by template name or service id.
pub(crate) type Records = BTreeMap<String, Record>;

/// Applies one change from the store to `records`, and returns the record that it replaced.
pub(crate) fn apply(records: &mut Records, entry: &Entry) -> Option<Record> {
    match entry.record() {
        Some(autoscaler) => {
            records.insert(entry.key.clone(), Record { revision: entry.revision, autoscaler })
        }
        None => records.remove(&entry.key),
    }
}
