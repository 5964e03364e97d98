//! Marks in the store that say which keys should be replaced. `rmachine status --cluster` shows them
//! until that is done.

use anyhow::Result;
use kv_client::{Txn, compare, op};

use crate::cluster::Cluster;
use crate::fingerprint;

/// The prefix of all marks.
pub const PREFIX: &str = "/_rmachine/cluster/exposed/";
/// A former manager may have kept the keys. The value has the fingerprints of the CAs that it had.
pub const MANAGER: &str = "/_rmachine/cluster/exposed/manager";
/// The CA was replaced, but not the keys of secrets or those of Kubernetes.
pub const OLDER_THAN_CA: &str = "/_rmachine/cluster/exposed/older-than-ca";
/// The value is the recipient for which uploads were encrypted before the last rotation.
pub const RECIPIENT: &str = "/_rmachine/cluster/exposed/recipient";
/// The value is the id of the access key that the bucket had before the last rotation.
pub const BUCKET_KEY: &str = "/_rmachine/cluster/exposed/bucket-key";
/// The value is the fingerprint of the CA that the last saved recovery key has.
pub const RECOVERY_KEY: &str = "/_rmachine/cluster/exposed/recovery-key";

impl Cluster {
    /// Notes that a machine which has the present keys is no longer a manager.
    pub async fn note_former_manager(&self) -> Result<()> {
        let roots = Vec::from_iter(self.roots().await?.iter().map(|root| fingerprint(root)));
        Ok(self.client().put(MANAGER, roots.join(" ")).await.map(drop)?)
    }

    /// Updates the marks after a rotation to the CA `root`. `is_complete` says whether it has replaced all other keys.
    pub async fn note_rotation(&self, root: &str, is_complete: bool) -> Result<()> {
        // A manager that left during an interrupted rotation may have the new CA.
        if let Some(mark) = self.client().get(MANAGER).await?
            && !String::from_utf8_lossy(&mark.value).contains(&fingerprint(root))
        {
            let unchanged = compare::modified_at(MANAGER, mark.mod_revision);
            self.client().txn(Txn::new().when([unchanged]).then([op::delete(MANAGER)])).await?;
        }
        let change = if is_complete { op::delete(OLDER_THAN_CA) } else { op::put(OLDER_THAN_CA, "") };
        Ok(self.client().txn(Txn::new().then([change])).await.map(drop)?)
    }
}
