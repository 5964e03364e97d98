//! Stores digests of the settings that a cluster cannot report, so that `rmachine apply` can detect changes to them.
//! The digests also cover secrets, so they are stored in a part of kv that only administrators can read.

use std::collections::BTreeMap;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use scaled_timeout::scaled;

use crate::connection::{self, Connection};

/// The key prefix under which releases up to 0.5.0 store the digests of stacks, by stack name. Losing a digest is
/// harmless: such a release merely deploys the stack once more.
pub const STACKS: &str = "/_rmachine/apply/stacks/";
/// The key prefix for each machine's options, by machine id. They are stored in the cluster so that workstations other
/// than the one that created the machine can read them.
pub const MACHINES: &str = "/_rmachine/apply/machines/";

/// The file in a machine's directory with the digests of the options with which `apply` created the machine.
pub const DIGESTS_FILE: &str = "applied.json";

/// A connection to a cluster's store.
pub struct Applied {
    connection: Connection,
}

impl Applied {
    /// Connects to the cluster's store, which must have a quorum.
    pub fn open(context: &Context, cluster: &MachineName) -> Result<Self, Failure> {
        Ok(Self { connection: Connection::open(context, cluster, scaled(connection::TIMEOUT))? })
    }

    /// Returns the values below a prefix, keyed by the part of each key after the prefix.
    pub fn list(&self, prefix: &str) -> Result<BTreeMap<String, String>, Failure> {
        let key = prefix.to_owned();
        let stored = self.connection.call(async |client| client.get_prefix(key).await)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(stored.kvs.iter().map(|pair| (text(&pair.key[prefix.len()..]), text(&pair.value))).collect())
    }

    /// Stores a value, or with `None` removes it.
    pub fn set(&self, prefix: &str, name: &str, value: Option<String>) -> Result<(), Failure> {
        let key = format!("{prefix}{name}");
        match value {
            Some(value) => self.connection.call(async |client| client.put(key, value).await).map(drop),
            None => self.connection.call(async |client| client.delete(key).await).map(drop),
        }
    }

    /// Returns the ids that `image push` has recorded for an image, by architecture.
    pub fn builds(&self, image: &str) -> Result<BTreeMap<String, String>, Failure> {
        swarm_store::keys::builds_of(image).map_or(Ok(BTreeMap::new()), |prefix| self.list(&prefix))
    }
}
