//! Fetches a backup for a restore: from a file, from a manager's disk or from a bucket. Nothing is changed yet.

use std::io::{BufReader, Read, Seek as _};
use std::path::Path;

use backup_core::names::{self, Backup};
use backup_core::{Bucket, DIRECTORY};
use backup_store::archive;
use backup_store::encryption::PrivateKeys;
use backup_store::s3::S3;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_control::tasks::runtime;
use machine_provision::quote;
use swarm_api::volumes::Volume;

pub use super::application_keys::ApplicationKeys;
use super::data_key::DataKey;
use crate::{kubernetes, replacement};

/// A backup that has been fetched completely.
pub struct Fetched {
    /// Where the backup came from.
    pub(crate) origin: String,
    /// The arguments with which `cluster restore` fetches the same backup again.
    pub(crate) arguments: String,
    pub(crate) snapshot: Vec<u8>,
    /// The CA under which the backup was taken, with its key.
    pub(crate) authority: Option<String>,
    pub(crate) data_key: Option<DataKey>,
    pub(crate) kubernetes: Option<Vec<u8>>,
    pub(crate) application_keys: Option<ApplicationKeys>,
}

impl Fetched {
    /// Reads a file written by `cluster backup` or `kvctl snapshot save`.
    pub fn from_file(file: &Path) -> Result<Self, Failure> {
        let fetched = Self::new(file.display().to_string(), machine_store::read(file)?)?;
        // The files beside a backup that has its own keys may be left from an earlier backup.
        if fetched.data_key.is_some() || fetched.kubernetes.is_some() {
            return Ok(fetched);
        }
        Ok(Self { kubernetes: kubernetes::backup::read(file)?, data_key: DataKey::read(file)?, ..fetched })
    }

    /// Fetches one of a manager's own backups. Only the manager's ssh server has to work.
    pub fn from_manager(machine: &Machine, name: &str) -> Result<Self, Failure> {
        let manager = &machine.record.name;
        let failed = |error: &dyn std::error::Error| {
            Failure::because(format!("could not read the backup {name} of `{manager}`"), error)
                .hint("`rmachine cluster backups ls` lists the backups")
        };
        let command = format!("base64 -w 0 {}", quote(&format!("{DIRECTORY}/{name}")));
        let text = ssh::shell(machine)?.root(&command).map_err(|error| failed(&error))?;
        let fetched =
            Self::new(name.to_owned(), BASE64_STANDARD.decode(text).map_err(|error| failed(&error))?)?;
        Ok(Self { arguments: format!("{name} --from {manager}"), ..fetched })
    }

    /// Decrypts a backup file that the user has downloaded from the bucket.
    pub fn from_archive(file: &Path, key: &Path) -> Result<Self, Failure> {
        Self::decrypt(file.display().to_string(), machine_store::read(file)?.as_slice(), key)
    }

    /// Downloads a backup from a bucket. The bucket's location may name a single backup. Otherwise the newest backup at
    /// that location is used, provided that all of the backups there come from the same cluster.
    pub fn from_bucket(context: &Context, bucket: &Bucket, key: &Path) -> Result<Self, Failure> {
        read_key(key)?;
        let (bucket, name) = choose(bucket)?;
        let origin = format!("{}/{name}", bucket.location);
        eprintln!("downloading {origin}");
        let download = async {
            let mut file = tempfile::tempfile_in(context.store.root())?;
            S3::new(&bucket)?.get(&name, &mut file).await?;
            file.rewind()?;
            anyhow::Ok(file)
        };
        let file = runtime()?
            .block_on(download)
            .map_err(|error| Failure::new(format!("could not download {origin}: {error:#}")))?;
        let mut fetched = Self::decrypt(origin, BufReader::new(file), key)?;
        // Include the bucket's location in the arguments for a retry, because after an interruption the cluster may be
        // unable to report it.
        fetched.arguments.extend(bucket.endpoint.map(|endpoint| format!(" --endpoint {endpoint}")));
        fetched.arguments.extend([" --region ", &bucket.region]);
        Ok(fetched)
    }

    /// Returns where the backup came from.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// Chooses what happens to the keys of applications. Without a choice, a restore refuses to roll back an election.
    #[must_use]
    pub fn with_application_keys(mut self, choice: ApplicationKeys) -> Self {
        self.arguments.push_str(match choice {
            ApplicationKeys::Keep => " --application-keys keep",
            ApplicationKeys::Restore => " --application-keys restore",
        });
        self.application_keys = Some(choice);
        self
    }

    /// Removes the floating addresses from the backup, so that a restored copy leaves them to the original cluster.
    pub fn without_addresses(self, context: &Context) -> Result<Self, Failure> {
        let mut snapshot = replacement::open_snapshot(context, &self.snapshot)?;
        let edit = || {
            swarm_node::restore::remove_floating_addresses(&mut snapshot)?;
            snapshot.encode()
        };
        let snapshot = edit().map_err(|error| Failure::because("could not read the snapshot", &error))?;
        Ok(Self { snapshot, ..self })
    }

    fn decrypt(origin: String, input: impl Read, key: &Path) -> Result<Self, Failure> {
        let (snapshot, keys) = archive::unpack(input, &read_key(key)?).map_err(|error| {
            Failure::new(format!("could not open {origin} with {}: {error:#}", key.display()))
        })?;
        let arguments = format!("{origin} --key {}", key.display());
        Ok(Self {
            arguments,
            authority: Some(keys.authority),
            kubernetes: keys.kubernetes,
            ..Self::new(origin, snapshot)?
        })
    }

    /// Verifies a snapshot, which ends with the SHA-256 of all preceding bytes.
    fn new(origin: String, snapshot: Vec<u8>) -> Result<Self, Failure> {
        if snapshot.starts_with(b"age-encryption.org/") {
            return Err(Failure::new(format!("{origin} is encrypted")).hint("name its key with `--key FILE`"));
        }
        if !kv_snapshot::is_intact(&snapshot) {
            return Err(Failure::new(format!("{origin} is not a backup of a store, or is damaged"))
                .hint("use a file from `rmachine cluster backup` or `kvctl snapshot save`"));
        }
        // serde's message could quote a key.
        let (snapshot, keys) = super::file::decode(snapshot)
            .map_err(|_| Failure::new(format!("the keys in {origin} are damaged")))?;
        Ok(Self {
            arguments: origin.clone(),
            origin,
            snapshot,
            authority: None,
            data_key: keys.swarm,
            kubernetes: keys.kubernetes.map(String::into_bytes),
            application_keys: None,
        })
    }
}

/// Returns the backups in a bucket, the oldest first, as this workstation sees them.
pub fn list(bucket: &Bucket) -> Result<Vec<Backup>, Failure> {
    runtime()?.block_on(async { S3::new(bucket)?.list().await }).map_err(|error| {
        Failure::new(format!("{}: {error:#}", bucket.location)).hint(
            "if this workstation reaches the server at another URL than the managers, add `--endpoint URL`",
        )
    })
}

/// Returns the records of the volumes that have a backup in a bucket.
pub fn volumes(bucket: &Bucket) -> Result<Vec<Volume>, Failure> {
    let listed = runtime()?.block_on(async { backup_store::volumes::list(&S3::new(bucket)?).await });
    let entries = listed.map_err(|error| Failure::new(format!("{}: {error:#}", bucket.location)))?;
    Ok(entries.into_iter().map(|entry| entry.volume).collect())
}

/// Returns the location and the name of the backup to restore.
fn choose(bucket: &Bucket) -> Result<(Bucket, String), Failure> {
    let mut place = bucket.clone();
    if let Some((parent, name)) = bucket.location.split_last()
        && Backup::of_object(name, 0).is_some()
    {
        place.location = parent;
        return Ok((place, name.to_owned()));
    }
    let location = &bucket.location;
    let backups = list(bucket)?;
    match names::newest_of_each_living(&backups).as_slice() {
        [] => Err(Failure::new(format!("{location} has no backups"))
            .hint("name the whole prefix that they went to")),
        [newest] => Ok((place, newest.name.clone())),
        several => {
            let urls: Vec<String> =
                several.iter().map(|backup| format!("{location}/{}", backup.name)).collect();
            Err(Failure::new(format!(
                "several clusters have uploaded to {location}, such as an original and its restored copy"
            ))
            .hint(format!("name one backup; these are the newest of each cluster:\n  {}", urls.join("\n  "))))
        }
    }
}

/// Reads the file with the private keys of encrypted backups.
pub fn read_key(file: &Path) -> Result<PrivateKeys, Failure> {
    let text = text_input::read(file)
        .map_err(|error| Failure::because(format!("could not read {}", file.display()), &error))?;
    PrivateKeys::parse(&text)
        .map_err(|error| Failure::new(format!("{} is not a key file: {error}", file.display())))
}
