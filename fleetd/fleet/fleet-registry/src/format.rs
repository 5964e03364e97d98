//! Checks the format version of everything that fleetd keeps in the store, including swarm mode's data. The version is
//! in the key `format` under the prefix, and is 1 if that key is missing.

use kv_client::{Txn, WatchOptions, Watcher, compare, op};

use crate::{Registry, RegistryError};

/// The newest format that this release reads and writes.
pub const FORMAT: u32 = 1;

/// The reason why this release must not use the data in the store.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A later release has changed the format of the keys.
    #[error(
        "the cluster's data has format {found} (key {key}), this release knows up to {FORMAT}: upgrade this machine"
    )]
    Newer {
        /// The key that holds the format version.
        key: String,
        /// The version that was found.
        found: String,
    },
    /// The version could not be read.
    #[error(transparent)]
    Unknown(#[from] RegistryError),
}

impl Registry {
    /// Starts a watch that reports each change of the format.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn watch_format(&self) -> Result<Watcher, RegistryError> {
        Ok(self.client.watch(WatchOptions::key(self.format_key())).await?)
    }

    fn format_key(&self) -> String {
        format!("{}format", self.keys.all())
    }

    /// Checks that this release may use the keys.
    ///
    /// # Errors
    /// The format is too new, or the store does not answer.
    pub async fn check_format(&self) -> Result<(), FormatError> {
        let key = self.format_key();
        let Some(pair) = self.client.get(key.clone()).await.map_err(RegistryError::from)? else {
            let txn = Txn::new().when([compare::absent(key.clone())]).then([op::put(key, "1")]);
            // Errors are ignored: a worker is not allowed to write this key, and does not need to.
            let _ = self.client.txn(txn).await;
            return Ok(());
        };
        let found = crate::registry::text(&pair);
        match found.trim().parse::<u32>() {
            Ok(..=FORMAT) => Ok(()),
            _ => Err(FormatError::Newer { key, found }),
        }
    }
}
