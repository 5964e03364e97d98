//! The backups of volumes in a bucket. Each volume id has its own repository, so an empty volume of the same name never
//! hides a good backup.
//!
//! | object below `volumes/` | content |
//! | --- | --- |
//! | `ID/…` | a repository in restic's format |
//! | `ID.json` | an [`Entry`], which says whose data that is |
//! | `ID.password.age` | the repository's password, encrypted for the owner of `backup.key` |
//!
//! The pushed images of a swarm are kept in the same way, in `images/SWARM/…` and `images/SWARM.password.age`. The
//! uploads of the store are listed without subdirectories, so no release prunes any of these objects.

use std::io::{Read as _, Write as _};
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use swarm_api::volumes::Volume;

use crate::encryption::{self, PrivateKeys};
use crate::s3::{Depth, S3};

const DIRECTORY: &str = "volumes/";
const IMAGES: &str = "images/";
const MAX_ENTRY: usize = 1 << 20;
const MAX_PASSWORD: u64 = 1024;
const PARALLEL_READS: usize = 16;

/// What a bucket knows about a volume that has a backup. It is not encrypted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Entry {
    /// The record at the time of the newest backup, which is its `last_backup`.
    pub volume: Volume,
    password_digest: String,
}

impl Entry {
    /// Returns whether `password` opens the volume's repository.
    #[must_use]
    pub fn has_password(&self, password: &str) -> bool {
        self.password_digest == digest(password)
    }
}

/// Returns whether `id` can be a volume's id, and so a part of an object's name.
#[must_use]
pub fn is_id(id: &str) -> bool {
    (1..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Lists the volumes that have a backup, sorted by id.
pub async fn list(s3: &S3) -> Result<Vec<Entry>> {
    let objects = s3.list_objects(DIRECTORY, Depth::Direct).await?;
    let ids = objects.iter().filter_map(|(name, _)| name.strip_suffix(".json")).filter(|id| is_id(id));
    let reads: Vec<_> = ids.map(|id| read_entry(s3, id)).collect();
    let entries: Vec<_> = stream::iter(reads).buffered(PARALLEL_READS).try_collect().await?;
    Ok(entries.into_iter().flatten().collect())
}

async fn read_entry(s3: &S3, id: &str) -> Result<Option<Entry>> {
    let name = format!("{DIRECTORY}{id}.json");
    let Some(bytes) = s3.read(&name, None, MAX_ENTRY).await? else { return Ok(None) };
    let entry = serde_json::from_slice::<Entry>(&bytes).ok().filter(|entry| entry.volume.id == id);
    // Skipping it would let a restored cluster start without this volume.
    let mut entry = entry.with_context(|| {
        format!("the object {name} is damaged; take a new backup of that volume, or delete the object")
    })?;
    // The entry is not signed, and options could make a restored volume mount any directory of its machine.
    entry.volume.options.clear();
    entry.volume.transfer = None;
    Ok(Some(entry))
}

/// Decrypts a password that a manager has read with [`Objects::encrypted_password`].
pub fn decrypt_password(encrypted: &str, keys: &PrivateKeys) -> Result<String> {
    let mut password = String::new();
    keys.decrypt(hex::decode(encrypted)?.as_slice())?.take(MAX_PASSWORD).read_to_string(&mut password)?;
    Ok(password.trim_end().to_owned())
}

fn digest(password: &str) -> String {
    hex::encode(Sha256::digest(password))
}

/// Returns the name that stands in place of a volume's id for the repository of a swarm's images.
#[must_use]
pub fn images_of(swarm: &str) -> String {
    format!("{IMAGES}{swarm}")
}

/// The objects of one volume. Paths are relative to its repository.
pub struct Objects {
    s3: S3,
    /// The repository's name within the bucket's location.
    base: String,
}

impl Objects {
    /// Fails unless `id` is a valid id of a volume, or comes from [`images_of`].
    pub fn new(s3: S3, id: &str) -> Result<Self> {
        let (directory, id) = id.strip_prefix(IMAGES).map_or((DIRECTORY, id), |swarm| (IMAGES, swarm));
        ensure!(is_id(id), "`{id:.80}` is not a valid id of a volume");
        Ok(Self { s3, base: format!("{directory}{id}") })
    }

    /// Returns the paths and sizes of all objects below a directory of the repository.
    pub async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let objects = self.s3.list_objects(&(self.name(directory)? + "/"), Depth::Any).await?;
        Ok(objects.into_iter().map(|(name, size)| (format!("{directory}/{name}"), size)).collect())
    }

    /// Reads at most `limit` bytes of an object. Returns `None` if the object does not exist.
    pub async fn read(&self, path: &str, range: Option<Range<u64>>, limit: usize) -> Result<Option<Vec<u8>>> {
        self.s3.read(&self.name(path)?, range, limit).await
    }

    /// Stores an object. All but `config` are named by their SHA-256.
    pub async fn write(&self, path: &str, bytes: Bytes) -> Result<()> {
        let name = self.name(path)?;
        match path.rsplit_once('/') {
            Some((_, digest)) => self.s3.write_with_digest(&name, bytes, digest.to_owned()).await,
            None => self.s3.write(&name, bytes).await,
        }
    }

    /// Deletes an object, and succeeds if there is none.
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.s3.delete(&self.name(path)?).await
    }

    /// Stores the volume's [`Entry`].
    pub async fn save_entry(&self, volume: Volume, password: &str) -> Result<()> {
        let entry = serde_json::to_vec_pretty(&Entry { volume, password_digest: digest(password) })?;
        self.s3.write(&format!("{}.json", self.base), entry.into()).await
    }

    /// Stores the repository's password, encrypted for `recipient`.
    pub async fn save_password(&self, password: &str, recipient: &str) -> Result<()> {
        let mut encrypted = encryption::encrypt(recipient, Vec::new())?;
        writeln!(encrypted, "{password}")?;
        self.s3.write(&self.password_name(), encrypted.finish()?.into()).await
    }

    /// Returns the encrypted password in hexadecimal, or `None` if the bucket has none.
    pub async fn encrypted_password(&self) -> Result<Option<String>> {
        Ok(self.s3.read(&self.password_name(), None, MAX_ENTRY).await?.map(hex::encode))
    }

    fn password_name(&self) -> String {
        format!("{}.password.age", self.base)
    }

    /// Returns the name of a repository's object. No path leads out of the repository.
    fn name(&self, path: &str) -> Result<String> {
        let is_valid = path.split('/').count() <= 3 && path.split('/').all(is_id);
        ensure!(is_valid, "`{path:.80}` is not a valid path in a repository");
        Ok(format!("{}/{path}", self.base))
    }
}

#[cfg(test)]
mod tests {
    use backup_core::Bucket;

    use super::*;

    #[test]
    fn no_id_or_path_leads_to_other_objects() {
        let bucket = Bucket::new("s3://b/p".parse().unwrap(), "id".into(), "secret".into());
        let objects = |id| Objects::new(S3::new(&bucket).unwrap(), id);
        assert!(objects("..").is_err() && objects("a/b").is_err() && objects("").is_err());
        assert!(objects("images/..").is_err());
        let objects = objects("a1").unwrap();
        assert_eq!(objects.name("data/0f/0f12").unwrap(), "volumes/a1/data/0f/0f12");
        for path in ["", "../b/config", "data/../../b.json", "/config", "data//x", "%2e%2e/x", "config?acl"] {
            assert!(objects.name(path).is_err(), "{path}");
        }
    }
}
