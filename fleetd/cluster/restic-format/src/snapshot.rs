//! Snapshots, each of which names the root of one backup.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::error::{Error, Result};
use crate::lock::Lock;
use crate::repository::Kind;
use crate::{Id, Repository};

/// The name of the backed-up directory within a snapshot. The directory is an entry of the snapshot's root, and not the
/// root itself, because a root has no owner or mode.
pub(crate) const TOP: &str = "_data";
/// The directory that a dump's snapshot has instead.
pub(crate) const DUMP_TOP: &str = "_dump";

/// One backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Snapshot {
    #[serde(skip)]
    pub id: Id,
    /// The instant whose data the backup holds.
    #[serde(with = "time::serde::rfc3339")]
    pub time: OffsetDateTime,
    pub(crate) tree: Id,
    #[serde(default)]
    pub(crate) paths: Vec<String>,
    /// The name of the [`Writer`](crate::Writer) that made the backup.
    #[serde(default, rename = "hostname")]
    pub writer: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    #[serde(default)]
    pub(crate) summary: Summary,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    pub(crate) total_files_processed: u64,
    pub(crate) total_bytes_processed: u64,
    /// Our own addition, which restic ignores.
    pub(crate) total_bytes_allocated: u64,
    /// Another addition, which identifies the directory and the machine's boot. Only a backup of the same source trusts
    /// the snapshot's inodes and ctimes, because a power cut can keep a file's ctime and lose its data.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) source: String,
}

impl Snapshot {
    /// Stores a snapshot whose root `tree` has the directory `top`.
    pub(crate) fn write(
        lock: &Lock<'_>,
        top: &str,
        tree: Id,
        time: OffsetDateTime,
        tags: Vec<String>,
        summary: Summary,
    ) -> Result<Self> {
        let paths = vec![format!("/{top}")];
        let snapshot =
            Self { id: Id::default(), time, tree, paths, writer: lock.writer_name().into(), tags, summary };
        lock.check()?;
        Ok(Self { id: lock.repository().write_document(Kind::Snapshot, &snapshot)?, ..snapshot })
    }

    /// Returns whether the snapshot comes from [`Writer::back_up_dump`](crate::Writer::back_up_dump).
    #[must_use]
    pub fn is_dump(&self) -> bool {
        self.paths.iter().any(|path| path.strip_prefix('/') == Some(DUMP_TOP))
    }

    /// Returns the total size of the files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.summary.total_bytes_processed
    }

    /// Returns the disk space that the files used, which does not count their holes.
    #[must_use]
    pub fn allocated_bytes(&self) -> u64 {
        self.summary.total_bytes_allocated
    }
}

impl Repository<'_> {
    /// Reads one snapshot.
    pub fn snapshot(&self, id: Id) -> Result<Snapshot> {
        let snapshot = self.read_document(Kind::Snapshot, id)?.ok_or(Error::NoSnapshot(id))?;
        Ok(Snapshot { id, ..snapshot })
    }

    /// Lists the snapshots, the oldest first. A damaged one is logged and left out, so that it does not hide the others.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let mut snapshots = Vec::new();
        self.read_documents(Kind::Snapshot, |id, read| {
            match read {
                Err(error @ Error::Damaged(_)) => tracing::warn!(%error, "snapshot skipped"),
                read => snapshots.extend(read?.map(|snapshot| Snapshot { id, ..snapshot })),
            }
            Ok(())
        })?;
        snapshots.sort_by_key(|snapshot| snapshot.time);
        Ok(snapshots)
    }
}
