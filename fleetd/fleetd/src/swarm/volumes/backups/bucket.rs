//! A manager's access to the repositories in the bucket, and to their passwords.
//!
//! A password is derived from the volume's id and the data key that the swarm had when it created the repository. A
//! restored cluster therefore has the passwords even of volumes that are younger than the backup of its store, unless
//! the key was replaced in between. Only the passwords that a cluster cannot derive are stored, after an administrator
//! has decrypted them with `backup.key`.

use std::collections::BTreeMap;
use std::sync::Arc;

use backup_core::{Bucket, Settings, Upload, VOLUME_PASSWORDS};
use backup_store::s3::S3;
use backup_store::volumes::Objects;
use restic_format::{Error, Repository};
use swarm_api::volumes::Volume;
use swarm_node::Key;
use swarm_node::data_keys::DataKeys;
use swarm_store::keys;
use volume_copy::Progress;

use super::refusal;
use super::storage::{Bridge, Route};
use crate::swarm::{Node, Result};

pub(super) const NO_BUCKET: &str =
    "the cluster has no bucket for backups; choose one with `rmachine cluster backups set`";
const LOCKED: &str = "another cluster made the volume's backups, and this one lacks their password; pass `--key` with \
                      that cluster's backup.key to `rmachine volume restore`";

/// The passwords that a cluster has.
pub(super) struct Passwords {
    keys: DataKeys,
    /// The sealed passwords of another cluster's backups, by store key.
    imported: BTreeMap<Vec<u8>, Vec<u8>>,
}

fn derived(key: &Key, id: &str) -> String {
    hex::encode(key.derive(&format!("the backups of volume {id}")))
}

impl Passwords {
    /// Returns the passwords that may open a volume's repository.
    pub(super) fn candidates(&self, id: &str) -> Vec<String> {
        let key = format!("{VOLUME_PASSWORDS}{id}");
        // A password that was sealed before the store of another swarm was restored is useless, but harmless.
        let imported = self
            .imported
            .get(key.as_bytes())
            .and_then(|text| self.keys.open(&key, &hex::decode(text).ok()?).ok());
        let own = self.keys.all().iter().map(|key| derived(key, id));
        own.chain(imported.and_then(|it| String::from_utf8(it).ok())).collect()
    }
}

impl Node {
    pub(super) async fn passwords(&self) -> Result<Passwords> {
        // This fails in the middle of a restore, while the store may still hold another cluster's settings.
        let keys = self.membership.read_data_keys().await?;
        let stored = self.membership.cluster.client().get_prefix(VOLUME_PASSWORDS).await?.kvs;
        let imported = stored.into_iter().map(|pair| (pair.key.to_vec(), pair.value.to_vec())).collect();
        Ok(Passwords { keys, imported })
    }

    /// Stores the password of another cluster's backups, if it opens them.
    pub(super) async fn import_password(&self, bucket: &Bucket, id: &str, password: String) -> Result<()> {
        let key = format!("{VOLUME_PASSWORDS}{id}");
        let sealed = self.passwords().await?.keys.present().seal(&key, password.as_bytes());
        let opens = move |bridge: &Bridge| Ok(Repository::open(bridge, &password)?.is_some());
        anyhow::ensure!(
            directly(bucket, id, opens).await?,
            refusal(format!("{} has no backup of it", bucket.location))
        );
        // A restore carries the value over as text.
        self.membership.cluster.client().put(key, hex::encode(sealed)).await?;
        Ok(())
    }

    /// Returns the password that opens a volume's repository, or `None` if there is no repository.
    pub(super) async fn working_password(&self, bucket: &Bucket, id: &str) -> Result<Option<String>> {
        let candidates = self.passwords().await?.candidates(id);
        let find = move |bridge: &Bridge| {
            for password in candidates {
                match Repository::open(bridge, &password) {
                    Err(Error::WrongPassword) => {}
                    opened => return Ok(opened?.map(|_| password)),
                }
            }
            Err(Error::WrongPassword)
        };
        directly(bucket, id, find).await.map_err(|error| match error.downcast_ref() {
            Some(Error::WrongPassword) => refusal(LOCKED),
            Some(Error::Damaged(_)) => refusal(error),
            _ => error,
        })
    }

    /// Creates a volume's repository unless it exists, and returns its password. The encrypted password is in the
    /// bucket before any backup is, and follows a change of the recipient.
    pub(super) async fn prepare_repository(&self, upload: &Upload, id: &str) -> Result<String> {
        let password = match self.working_password(&upload.bucket, id).await? {
            Some(password) => password,
            None => {
                let password = derived(self.passwords().await?.keys.present(), id);
                let create = move |bridge: &Bridge| Repository::create(bridge, &password).map(|_| password);
                directly(&upload.bucket, id, create).await?
            }
        };
        objects(&upload.bucket, id)?.save_password(&password, &upload.recipient).await?;
        Ok(password)
    }

    /// Reads one volume's record from a quorum.
    pub(super) async fn volume_record(&self, id: &str) -> Result<Option<Volume>> {
        let stored = self.membership.cluster.client().get(format!("{}{id}", keys::VOLUMES)).await?;
        match stored {
            Some(pair) => Ok(Some(serde_json::from_slice(&pair.value)?)),
            None => Ok(self.replicated_record(id).await?.map(|record| record.as_volume())),
        }
    }

    pub(super) async fn volume_records(&self) -> Result<BTreeMap<String, Volume>> {
        Ok(self.machine_store().read_volumes().await?)
    }
}

/// Runs blocking work on a volume's repository.
pub(super) async fn directly<T: Send + 'static>(
    bucket: &Bucket,
    id: &str,
    work: impl FnOnce(&Bridge) -> restic_format::Result<T> + Send + 'static,
) -> Result<T> {
    Route::Direct(Arc::new(objects(bucket, id)?)).run(Progress::default(), work).await
}

pub(super) fn objects(bucket: &Bucket, id: &str) -> Result<Objects> {
    Objects::new(S3::new(bucket)?, id).map_err(refusal)
}

/// Returns the settings for uploads, if they include volumes.
pub(super) fn uploading(settings: &Settings) -> Result<&Upload> {
    match &settings.upload {
        Some(upload) if upload.volumes => Ok(upload),
        Some(_) => {
            Err(refusal("the cluster does not upload its volumes; see `rmachine cluster backups set --help`"))
        }
        None if settings.source.is_some() => {
            Err(refusal("the cluster only reads its bucket, and uploads nothing"))
        }
        None => Err(refusal(NO_BUCKET)),
    }
}

/// Identifies a bucket's location at its provider.
pub(super) fn place(bucket: &Bucket) -> String {
    format!("{} at {}", bucket.location, bucket.endpoint.as_deref().unwrap_or(&bucket.region))
}
