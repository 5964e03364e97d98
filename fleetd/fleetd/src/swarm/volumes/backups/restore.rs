//! Fills a transfer's staging directory from a backup. The volume itself is not touched.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backup_core::retention::Disk;
use restic_format::{Error, Id, Snapshot};
use swarm_api::volumes::BackupSource;
use volume_copy::Progress;

use super::calls::{Access, Call};
use super::storage::failed;
use super::{REFUSED, has_status, refusal};
use crate::swarm::volumes::transfer::AttemptError;
use crate::swarm::{Node, Result};

/// The free space is checked again after this many bytes, since other programs fill the disk too.
const SPACE_CHECK_INTERVAL: u64 = 32 << 20;
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Node {
    /// Replaces the contents of `directory` with a backup, and syncs it. Returns only when nothing writes to it any
    /// more, also if `progress` is cancelled. An unreachable bucket or manager is worth another attempt.
    pub(in crate::swarm::volumes) async fn restore_into(
        self: &Arc<Self>,
        source: &BackupSource,
        directory: &Path,
        progress: Progress,
    ) -> Result<(), AttemptError> {
        Box::pin(self.restore_backup(source, directory, progress)).await.map_err(|error| {
            let is_hopeless = match error.downcast_ref() {
                Some(Error::Pruned) => false,
                Some(_) => true,
                None => has_status(&error, REFUSED),
            };
            AttemptError { message: format!("could not restore the backup: {error:#}"), is_hopeless }
        })
    }

    async fn restore_backup(
        self: &Arc<Self>,
        source: &BackupSource,
        directory: &Path,
        progress: Progress,
    ) -> Result<()> {
        let name = &source.backup.snapshot;
        let id =
            Id::parse(name).ok_or_else(|| refusal(format!("`{name:.80}` is not a valid id of a backup")))?;
        let access: Access = tokio::select! {
            access = self.call_gateway_for(Call::OpenForRestore { volume: source.volume_id.clone() }) => access?,
            () = until_cancelled(&progress) => anyhow::bail!("it was cancelled"),
        };
        let snapshot =
            self.with_repository(&access, &progress, move |repository, _| repository.snapshot(id)).await?;
        if snapshot.is_dump() {
            self.load_dump(&access, snapshot, directory, &progress).await
        } else {
            self.download(&access, snapshot, directory, &progress).await
        }
    }

    /// Replaces the contents of `directory` with a snapshot's files, and syncs it.
    pub(super) async fn download(
        self: &Arc<Self>,
        access: &Access,
        snapshot: Snapshot,
        directory: &Path,
        progress: &Progress,
    ) -> Result<()> {
        let directory = directory.to_owned();
        let progress = progress.clone();
        self.with_repository(access, &progress.clone(), move |repository, bridge| {
            let could_not = |action, source| Error::File { action, path: directory.clone(), source };
            // `syncfs` reports only the errors since its descriptor was opened.
            let opened = empty(&directory).and_then(|()| std::fs::File::open(&directory));
            let opened = opened.map_err(|error| could_not("empty", error))?;
            check_space(&directory, snapshot.allocated_bytes())?;
            let mut checked = 0;
            repository.restore(&snapshot, &directory, &mut |bytes, total| {
                progress.set(bytes, total);
                if bytes.abs_diff(checked) >= SPACE_CHECK_INTERVAL {
                    checked = bytes;
                    check_space(&directory, 0)?;
                }
                bridge.check()
            })?;
            rustix::fs::syncfs(opened).map_err(|error| could_not("sync", error.into()))
        })
        .await
    }
}

pub(super) async fn until_cancelled(progress: &Progress) {
    while !progress.is_cancelled() {
        tokio::time::sleep(CANCEL_CHECK_INTERVAL).await;
    }
}

/// Removes what an earlier attempt has left. The directory is replaced, so that it keeps no default ACL either.
pub(super) fn empty(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => std::fs::create_dir(directory),
    }
}

/// Checks that `bytes` fit, and leave room for the store and the other volumes.
pub(super) fn check_space(directory: &Path, bytes: u64) -> restic_format::Result<()> {
    let disk = rustix::fs::statvfs(directory).map_err(|error| Error::File {
        action: "measure",
        path: directory.to_owned(),
        source: error.into(),
    })?;
    let disk = Disk::new(disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize);
    let advice = "delete something there, or use a machine with a larger disk";
    disk.make_room(&[], bytes).map(drop).map_err(|reason| failed(refusal(format!("{reason}; {advice}"))))
}
