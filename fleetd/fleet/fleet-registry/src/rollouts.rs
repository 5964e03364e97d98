//! Stores the records of rolling updates. The caller defines the content of a record. Records are written by
//! compare-and-swap, but removed unconditionally.

use fleet_unit::{UnitName, UnitOptions};
use kv_client::{Txn, compare, op};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::registry::{Expects, json, read};
use crate::{Registry, RegistryError, StoredUnit};

impl Registry {
    /// Returns the key of a template's or unit's rollout. An empty name gives the prefix of all rollouts. Snapshots do
    /// not read these keys.
    #[must_use]
    pub fn rollout_key(&self, name: &str) -> String {
        format!("{}update/rollout/{name}", self.keys.all())
    }

    /// Returns a rollout and its revision. If no rollout is stored under this name, the revision is 0.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn rollout<T: DeserializeOwned>(&self, name: &str) -> Result<(Option<T>, i64), RegistryError> {
        let pair = self.client.get(self.rollout_key(name)).await?;
        Ok((pair.as_ref().and_then(read), pair.map_or(0, |pair| pair.mod_revision)))
    }

    /// Writes a rollout if it is still at `revision`, and returns whether it was written.
    ///
    /// If `replacement` is given, the same transaction replaces a unit's content. The tuple holds the unit's name, its
    /// new content, and whether to leave its [`Registry::previous`] content unchanged. If that unit no longer exists,
    /// nothing is written.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn put_rollout(
        &self,
        name: &str,
        revision: i64,
        rollout: &impl Serialize,
        replacement: Option<(&UnitName, &UnitOptions, bool)>,
    ) -> Result<bool, RegistryError> {
        let key = self.rollout_key(name);
        let txn = Txn::new()
            .when([compare::modified_at(key.clone(), revision)])
            .then([op::put(key, json(rollout))]);
        let Some((unit, options, keeps_previous)) = replacement else {
            return Ok(self.client.txn(txn).await?.succeeded);
        };
        let expects = if keeps_previous { Expects::BadVersion } else { Expects::Something };
        let replace = |old: Option<StoredUnit>| {
            Ok(Some(StoredUnit { options: options.clone(), ..old.ok_or(RegistryError::NoUnit)? }))
        };
        match self.change_unit_within([txn], unit, expects, replace).await {
            Err(RegistryError::NoUnit | RegistryError::Contended { .. }) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    /// Forgets the rollout of a unit that was destroyed.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn remove_rollout(&self, name: &str) -> Result<(), RegistryError> {
        self.client.delete(self.rollout_key(name)).await?;
        Ok(())
    }
}
