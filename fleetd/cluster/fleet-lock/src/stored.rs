//! JSON values in the store that change by compare-and-swap.

use kv_client::{Client, Txn, compare, op};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

/// How often a change is tried while others change the value too.
const ATTEMPTS: usize = 5;

/// A value with the revision at which it was read.
pub(crate) struct Stored<T> {
    key: String,
    pub(crate) revision: i64,
    pub(crate) value: T,
}

impl<T: Default + Serialize + DeserializeOwned> Stored<T> {
    /// Reads the value at `key`. A missing key gives the default value.
    pub(crate) async fn read(client: &Client, key: String) -> Result<Self, Error> {
        let Some(found) = client.get(key.clone()).await? else {
            return Ok(Self { key, revision: 0, value: T::default() });
        };
        let value = serde_json::from_slice(&found.value).map_err(|_| Error::Corrupt(key.clone()))?;
        Ok(Self { key, revision: found.mod_revision, value })
    }

    /// Applies `change` to the value at `key`, and repeats it if another client comes first.
    pub(crate) async fn change(
        client: &Client,
        key: String,
        change: impl Fn(&mut T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for _ in 0..ATTEMPTS {
            let mut stored = Self::read(client, key.clone()).await?;
            let before = json(&stored.value);
            change(&mut stored.value)?;
            if json(&stored.value) == before {
                return Ok(());
            }
            match stored.write(client).await {
                Err(Error::Contended) => {}
                result => return result,
            }
        }
        Err(Error::Contended)
    }

    /// Writes the value, provided that the key has not changed.
    pub(crate) async fn write(&self, client: &Client) -> Result<(), Error> {
        if client.txn(self.write_in(Txn::new())).await?.succeeded { Ok(()) } else { Err(Error::Contended) }
    }

    /// Extends `txn` to write the value, provided that the key has not changed.
    pub(crate) fn write_in(&self, txn: Txn) -> Txn {
        txn.when([compare::modified_at(self.key.clone(), self.revision)])
            .then([op::put(self.key.clone(), json(&self.value))])
    }
}

/// The values below a prefix, each with the rest of its key. Values that cannot be read are skipped.
pub(crate) async fn list<T: DeserializeOwned>(
    client: &Client,
    prefix: String,
) -> Result<Vec<(String, T)>, Error> {
    let found = client.get_prefix(prefix.clone()).await?.kvs.into_iter().filter_map(|entry| {
        let name = std::str::from_utf8(&entry.key).ok()?.strip_prefix(&prefix)?;
        Some((name.to_owned(), serde_json::from_slice(&entry.value).ok()?))
    });
    Ok(found.collect())
}

pub(crate) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("these values are plain JSON")
}
