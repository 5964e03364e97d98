//! The steps of one backup that use the volume's repository.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use restic_format::{Error, Id, Writer};
use swarm_api::volumes::{Backup, Volume};
use volume_copy::Progress;

use super::calls::{Access, Call, IN_USE};
use super::{backup_of, has_status};
use crate::swarm::{Node, Result};

impl Node {
    /// Checks that a volume can be backed up, before anything is copied or paused for it.
    pub(super) async fn open_for_backup(&self, volume: &Volume) -> Result<Access> {
        swarm_agent::volumes::data_directory(&self.membership.engine_socket(), volume).await?;
        self.call_gateway_for(Call::OpenForBackup {
            volume: volume.id.clone(),
            generation: volume.generation,
        })
        .await
    }

    /// Lists the backups in a repository, the oldest first.
    pub(super) async fn list_backups(self: &Arc<Self>, access: &Access) -> Result<Vec<Backup>> {
        let snapshots = self.with_repository(access, &Progress::default(), |it, _| it.snapshots()).await?;
        Ok(snapshots.iter().map(backup_of).collect())
    }

    /// Uploads a staged copy.
    pub(super) async fn upload(
        self: &Arc<Self>,
        access: &Access,
        copy: PathBuf,
        time: SystemTime,
    ) -> Result<Backup> {
        let writer = access.writer.clone();
        let progress = Progress::default();
        let snapshot = self.with_repository(access, &progress, move |repository, bridge| {
            Writer::new(repository, &writer, &|| bridge.check()).back_up(&copy, time.into(), Vec::new())
        });
        let backup = backup_of(&snapshot.await?);
        let finish = Call::Finish {
            volume: access.volume.clone(),
            place: access.place.clone(),
            backup: backup.clone(),
        };
        self.call_gateway_for::<()>(finish).await?;
        Ok(backup)
    }

    /// Deletes the backups that `new` has made obsolete. As with the store, a cluster counts only its own, because a
    /// restored copy cannot know whether the original still runs.
    pub(super) async fn prune(self: &Arc<Self>, access: &Access, new: &Backup, keep: usize) -> Result<()> {
        let writer = access.writer.clone();
        let new = new.snapshot.clone();
        let progress = Progress::default();
        let pruned = self.with_repository(access, &progress, move |repository, bridge| {
            let own = repository.snapshots()?.into_iter().filter(|snapshot| snapshot.writer == writer);
            let expired =
                backup_core::volumes::expired(own.map(|it| it.id.to_string()).collect(), &new, keep);
            let expired: Vec<Id> = expired.iter().filter_map(|id| Id::parse(id)).collect();
            if expired.is_empty() {
                return Ok(());
            }
            Writer::new(repository, &writer, &|| bridge.check()).forget_and_prune(&expired)
        });
        match pruned.await {
            Err(error)
                if has_status(&error, IN_USE) || matches!(error.downcast_ref(), Some(Error::Locked(_))) =>
            {
                tracing::info!(volume = %access.volume, %error, "old backups stay until the next backup");
                Ok(())
            }
            outcome => outcome,
        }
    }
}
