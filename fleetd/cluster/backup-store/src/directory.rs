//! The backups on a manager's disk. They are snapshots, as `rmachine cluster backup` writes them, and only root can read them.

use std::fs::{self, DirEntry, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backup_core::DIRECTORY;
use backup_core::names::{self, Backup};
use backup_core::retention::{self, Disk};
use kv_client::Client;

use crate::archive::{self, Keys};
use crate::snapshot;

/// Lists the backups, oldest first.
pub fn list() -> Result<Vec<Backup>> {
    let backup =
        |entry: &DirEntry| Backup::of_file(entry.file_name().to_str()?, entry.metadata().ok()?.len());
    let mut backups: Vec<Backup> = entries()?.iter().filter_map(backup).collect();
    backups.sort();
    Ok(backups)
}

/// Adds a backup with the timestamp `now`, and then deletes the expired backups.
pub async fn add(client: &Client, now: i64, keep: usize) -> Result<()> {
    prepare()?;
    let name = names::file(now);
    snapshot::save(client, &Path::new(DIRECTORY).join(&name), make_room).await?;
    // Sync the new backup's name before deleting old backups, so that a power cut cannot lose both.
    File::open(DIRECTORY)?.sync_all().with_context(|| format!("could not sync {DIRECTORY}"))?;
    retention::expired(&list()?, &name, keep, disk()?.budget())
        .into_iter()
        .try_for_each(|old| remove(&old.name))
}

/// Returns an encrypted archive of the store's current contents. The temporary files have no names, so a crash leaves
/// nothing behind.
pub async fn pack(client: &Client, keys: Keys, recipient: String) -> Result<File> {
    prepare()?;
    let temporary =
        || tempfile::tempfile_in(DIRECTORY).with_context(|| format!("could not write to {DIRECTORY}"));
    let mut snapshot = tokio::fs::File::from_std(temporary()?);
    snapshot::write(client, &mut snapshot, |size| make_room(size.saturating_mul(2))).await?;
    let snapshot = snapshot.into_std().await;
    let output = temporary()?;
    let packing = tokio::task::spawn_blocking(move || archive::pack(snapshot, &keys, &recipient, output));
    packing.await?.context("could not encrypt the backup")
}

/// Returns the age of the backup directory, creating the directory if it is missing.
pub fn age() -> Result<Duration> {
    prepare()?;
    let metadata = fs::metadata(DIRECTORY)?;
    Ok(metadata.created().or_else(|_| metadata.modified())?.elapsed().unwrap_or_default())
}

/// Deletes all backups.
pub fn erase() -> Result<()> {
    remove_unfinished()?;
    list()?.iter().try_for_each(|backup| remove(&backup.name))
}

fn prepare() -> Result<()> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(DIRECTORY);
    created.with_context(|| format!("could not create {DIRECTORY}"))?;
    remove_unfinished()
}

fn remove_unfinished() -> Result<()> {
    for entry in entries()? {
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some((complete, snapshot::PART)) = name.rsplit_once('.')
            && Backup::of_file(complete, 0).is_some()
        {
            remove(&name)?;
        }
    }
    Ok(())
}

fn make_room(size: u64) -> Result<()> {
    disk()?
        .make_room(&list()?, size)
        .map_err(anyhow::Error::msg)?
        .iter()
        .try_for_each(|old| remove(&old.name))
}

fn disk() -> Result<Disk> {
    let stat = rustix::fs::statvfs(DIRECTORY).with_context(|| format!("could not measure {DIRECTORY}"))?;
    Ok(Disk::new(stat.f_blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize))
}

fn entries() -> Result<Vec<DirEntry>> {
    match fs::read_dir(DIRECTORY).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.with_context(|| format!("could not read {DIRECTORY}")),
    }
}

fn remove(name: &str) -> Result<()> {
    fs::remove_file(Path::new(DIRECTORY).join(name))
        .with_context(|| format!("could not delete {DIRECTORY}/{name}"))
}
