//! Compaction. A log entry sets the oldest revision to keep, and each member sweeps older history in small background
//! steps. The sweep's progress never affects a response.

use std::io;

use bytes::Bytes;
use kv_api::{ErrorKind, etcdserverpb::CompactionResponse};

use crate::{
    OpError, State,
    layout::{self, At, Obsolete, Record},
};

impl State {
    pub(crate) fn compact(&mut self, revision: i64) -> Result<CompactionResponse, OpError> {
        // Compacting at revision 0 succeeds and does nothing, unless the store has been compacted before.
        if revision == 0 && self.view.compacted == 0 {
            return Ok(CompactionResponse { header: self.header() });
        }
        if revision <= self.view.compacted {
            return Err(ErrorKind::Compacted.into());
        }
        if revision > self.view.revision {
            return Err(ErrorKind::FutureRev.into());
        }
        self.view.compacted = revision;
        Ok(CompactionResponse { header: self.header() })
    }

    /// Raises the revision by `amount` and compacts all history, which forces every watcher to list again. This is used
    /// after restoring an older state. Does nothing unless `amount` is positive.
    pub fn bump_revision(&mut self, amount: i64) {
        if amount > 0 {
            let raised = self.view.revision.saturating_add(amount).min(i64::MAX / 2);
            self.view.revision = self.view.revision.max(raised);
            self.view.compacted = self.view.revision;
        }
    }

    /// Removes up to `max_versions` obsolete versions, and returns whether more may remain.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn sweep(&mut self, max_versions: usize) -> io::Result<bool> {
        let end = layout::obsolete(At { main: self.view.compacted + 1, sub: 0 });
        let view = self.view.clone();
        let mut swept = 0;
        let mut kept = None;
        let start = self.sweep_from.clone().max(Bytes::from_static(&[layout::OBSOLETE]));
        for entry in view.scan(&start, &end)? {
            let (key, bytes) = entry?;
            let at = layout::parse_stamp(&key)?;
            let obsolete = Obsolete::decode(&bytes)?;
            // A deletion at exactly the compacted revision is kept, for a watch that starts there.
            let keep_deletion = obsolete.deletion && at.main == view.compacted;
            if keep_deletion {
                kept.get_or_insert_with(|| key.clone());
                if obsolete.previous == At::default() {
                    continue;
                }
            }
            if swept == max_versions {
                self.sweep_from = kept.unwrap_or(key);
                return Ok(true);
            }
            swept += 1;
            self.forget(&obsolete, obsolete.previous)?;
            if keep_deletion {
                self.set(key, Obsolete { previous: At::default(), ..obsolete }.encode());
                continue;
            }
            if obsolete.deletion {
                self.forget(&obsolete, at)?;
            }
            self.unset(key);
        }
        self.sweep_from = kept.unwrap_or(end);
        Ok(false)
    }

    /// Returns how many versions were removed since the state was opened.
    #[must_use]
    pub fn swept(&self) -> u64 {
        self.swept
    }

    fn forget(&mut self, obsolete: &Obsolete, at: At) -> io::Result<()> {
        let key = layout::record(at);
        if let Some(bytes) = self.view.get(&key)? {
            self.view.live -= Record::decode(at, &bytes)?.weight();
            self.swept += 1;
            self.unset(key);
            self.unset(layout::old(obsolete.space, &obsolete.key, at));
        }
        Ok(())
    }
}
