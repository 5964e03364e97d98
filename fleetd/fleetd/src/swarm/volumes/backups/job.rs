//! The steps of one backup that use the volume's repository.

use std::sync::Arc;

use restic_format::{Error, Id, Snapshot, Writer};
use swarm_api::volumes::{Backup, Volume};
use volume_copy::Progress;

use super::calls::{Access, Call, IN_USE};
use super::capture::capture;
use super::dump::Dumper;
use super::{backup_of, has_status};
use crate::swarm::{Node, Result};

/// Volumes whose files are backed up at the same instant, or one volume that a dump stands for.
pub(super) struct Job {
    pub(super) group: Vec<(Volume, Access)>,
    pub(super) dumper: Option<Dumper>,
}

impl Node {
    /// Checks that a volume can be backed up, before anything is read or paused for it.
    pub(super) async fn open_for_backup(&self, volume: &Volume) -> Result<Access> {
        self.open_volume(volume).await?;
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

    /// Backs up the volumes of a job, and adds each finished backup to `backups`.
    pub(super) async fn run_job(self: &Arc<Self>, job: &Job, backups: &mut Vec<Backup>) -> Result<()> {
        if let (Some(dumper), [(volume, access)]) = (&job.dumper, &job.group[..]) {
            let snapshot = self.back_up_dump(volume, access, dumper).await?;
            backups.push(self.record_backup(access, &snapshot).await?);
            return Ok(());
        }
        let (time, drafts) = capture(self, &job.group).await?;
        for ((_, access), draft) in job.group.iter().zip(drafts) {
            let snapshot = draft.finish(time).await?;
            backups.push(self.record_backup(access, &snapshot).await?);
        }
        Ok(())
    }

    async fn record_backup(&self, access: &Access, snapshot: &Snapshot) -> Result<Backup> {
        let backup = backup_of(snapshot);
        let finish = Call::Finish {
            volume: access.volume.clone(),
            place: access.place.clone(),
            backup: backup.clone(),
        };
        self.call_gateway_for::<()>(finish).await?;
        Ok(backup)
    }

    /// Checks a volume's repository, and returns the damage that it has.
    pub(super) async fn find_damage(self: &Arc<Self>, volume: &Volume) -> Result<Option<String>> {
        let access = self.open_for_backup(volume).await?;
        let writer = access.writer.clone();
        let progress = Progress::default();
        let checked =
            self.with_repository(&access, &progress, move |repository, bridge| {
                match Writer::new(repository, &writer, &|| bridge.check()).check() {
                    Err(Error::Damaged(damage)) => Ok(Some(damage)),
                    outcome => outcome.map(|()| None),
                }
            });
        checked.await
    }

    /// Deletes the backups that `new` has made obsolete. As with the store, a cluster counts only its own, because a
    /// restored copy cannot know whether the original still runs. Those of an original that has long been silent go too.
    pub(super) async fn prune(self: &Arc<Self>, access: &Access, new: &Backup, keep: usize) -> Result<()> {
        let writer = access.writer.clone();
        let new = new.snapshot.clone();
        let progress = Progress::default();
        let pruned = self.with_repository(access, &progress, move |repository, bridge| {
            let mut snapshots = repository.snapshots()?;
            // Snapshots that a user has made with restic stay.
            snapshots.retain(|snapshot| snapshot.writer.starts_with("rmachine-"));
            let own = snapshots.iter().filter(|snapshot| snapshot.writer == writer);
            let expired =
                backup_core::volumes::expired(own.map(|it| it.id.to_string()).collect(), &new, keep);
            let mut expired: Vec<Id> = expired.iter().filter_map(|id| Id::parse(id)).collect();
            let times =
                Vec::from_iter(snapshots.iter().map(|it| (it.writer.as_str(), it.time.unix_timestamp())));
            let abandoned = backup_core::retention::abandoned(&times, &writer, keep);
            expired.extend(abandoned.into_iter().map(|position| snapshots[position].id));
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
