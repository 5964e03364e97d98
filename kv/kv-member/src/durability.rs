//! Faults of the storage that no read shows, for the health checks and the log.

use crate::Core;

impl Core {
    /// Why writes do not reach the disk, and what helps.
    pub fn sync_problem(&self) -> Option<String> {
        let member = self.config.data_dir.join("member");
        let log = self.config.wal_dir.clone().unwrap_or_else(|| member.join("wal"));
        let state = member.join("state/state.redb");
        if let Some(waited) = self.node.disk_hung_for() {
            return Some(format!(
                "a write to `{}` or `{}` has been waiting for {} s; check the disk, or stop and replace the member",
                log.display(),
                state.display(),
                waited.as_secs()
            ));
        }
        if let Some(gone) = [state, log].iter().find(|path| matches!(path.try_exists(), Ok(false))) {
            return Some(format!(
                "`{}` was deleted or moved, so this member loses its data when it stops; run `kvctl snapshot save` now",
                gone.display()
            ));
        }
        let seconds = self.node.commit_hung_for()?.as_secs();
        Some(format!("no quorum has stored a write for {seconds} s; check the other members' disks"))
    }
}
