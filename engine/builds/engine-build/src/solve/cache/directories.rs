//! The directories of `RUN --mount=type=cache`, and the locks that control their sharing.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;
use std::sync::Arc;

use engine_image::{Digest, archive, dirfd, overlay};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;

use super::{Cache, Lease, Usage, entries, now, read_record, write_record};
use crate::files::{Copier, Scratch, Selected};
use crate::plan::op::{Access, Mount, MountKind, Selection, Sharing, digest_of};
use crate::solve::{CacheRecord, Tree, blocking};

const RECORD: &str = "record.json";
const DATA: &str = "data";

#[derive(Serialize, Deserialize)]
pub(super) struct MountRecord {
    description: String,
    created: u64,
    #[serde(skip)]
    usage: Usage,
    #[serde(skip)]
    size: u64,
    /// The value of `usage.count` when `size` was last measured. `None` if `size` has not been measured yet, or if a
    /// step had the directory mounted during the measurement.
    #[serde(skip)]
    measured_at: Option<u64>,
}

impl MountRecord {
    pub(super) fn describe(&self, key: &Digest) -> CacheRecord {
        let record = self.usage.describe(key, &self.description, self.created);
        CacheRecord { kind: "exec.cachemount", mutable: true, size: self.size, ..record }
    }
}

/// A guard that lets a step use a cache directory until the guard is dropped.
#[derive(Clone)]
pub(in crate::solve) struct CacheMount {
    directory: PathBuf,
    _lease: Lease,
    _lock: Option<Arc<OwnedMutexGuard<()>>>,
}

impl CacheMount {
    pub(in crate::solve) fn path(&self) -> PathBuf {
        self.directory.join(DATA)
    }
}

/// A cache mount as a step requests it.
struct Wanted {
    description: String,
    sharing: Sharing,
    access: Option<Access>,
    seed: Option<(Tree, Selection)>,
    /// The indexes of the step's mounts that use this cache.
    mounts: Vec<usize>,
}

impl Cache {
    /// Acquires a directory for each cache mount in `mounts`, keyed by the mount's index. A directory last used before
    /// `not_before` is emptied.
    pub(in crate::solve) async fn acquire_mounts(
        self: &Arc<Self>,
        mounts: &[Mount],
        trees: &[Tree],
        not_before: u64,
    ) -> Result<Vec<(usize, CacheMount)>, String> {
        // Acquire the mounts in key order, so that two steps cannot deadlock.
        let mut wanted: BTreeMap<Digest, Wanted> = BTreeMap::new();
        for (position, mount) in mounts.iter().enumerate() {
            let MountKind::Cache { id, sharing, access, seed, .. } = &mount.kind else { continue };
            let seed = seed.clone().map(|selection| (trees[selection.input].clone(), selection));
            let origin = seed.as_ref().map(|(tree, selection)| match tree {
                Tree::Layers(snapshot) => (snapshot.diff_ids(), selection.path.clone()),
                Tree::Directory(_) => (Vec::new(), selection.path.clone()),
            });
            let description = format!("cached mount {} with id {id:?}", mount.target);
            let new = Wanted { description, sharing: *sharing, access: *access, seed, mounts: Vec::new() };
            wanted.entry(digest_of(&("mount.v1", id, access, origin))).or_insert(new).mounts.push(position);
        }
        let mut acquired = Vec::new();
        for (key, wanted) in wanted {
            let lock =
                if wanted.sharing == Sharing::Locked { Some(Arc::new(self.lock(key).await)) } else { None };
            let cache = self.clone();
            let positions = wanted.mounts.clone();
            let open = move || {
                cache
                    .open_mount(key, &wanted, not_before)
                    .map_err(|error| format!("could not create the {}: {error}", wanted.description))
            };
            let (directory, lease) = blocking(open).await?;
            let mount = CacheMount { directory, _lease: lease, _lock: lock };
            acquired.extend(positions.into_iter().map(|position| (position, mount.clone())));
        }
        Ok(acquired)
    }

    fn open_mount(&self, mut key: Digest, wanted: &Wanted, not_before: u64) -> io::Result<(PathBuf, Lease)> {
        let mut made: Option<Scratch> = None;
        loop {
            let mut records = self.records();
            let is_in_use =
                |key: &Digest| records.mounts.get(key).is_some_and(|record| record.usage.is_in_use());
            while wanted.sharing == Sharing::Private && is_in_use(&key) {
                key = digest_of(&key);
            }
            let directory = self.mount_directory(&key);
            if !is_in_use(&key)
                && records.mounts.get(&key).is_some_and(|record| record.usage.last < not_before)
            {
                records.mounts.remove(&key);
                self.store.discard(&directory);
            }
            if let Some(scratch) = made.as_ref()
                && !records.mounts.contains_key(&key)
            {
                let description = wanted.description.clone();
                let record = MountRecord {
                    description,
                    created: now(),
                    usage: Usage::default(),
                    size: 0,
                    measured_at: None,
                };
                write_record(&scratch.path.join(RECORD), &record)?;
                fs::create_dir_all(self.directory.join("mounts"))?;
                fs::rename(&scratch.path, &directory)?;
                records.mounts.insert(key, record);
            }
            if let Some(record) = records.mounts.get_mut(&key) {
                let lease = record.usage.begin(&directory.join(RECORD), now());
                return Ok((directory, lease));
            }
            // Release the lock, because filling the directory may be slow. Another step may create the same cache mount
            // meanwhile.
            drop(records);
            made = Some(self.new_mount(wanted)?);
        }
    }

    fn new_mount(&self, wanted: &Wanted) -> io::Result<Scratch> {
        let scratch = Scratch::new(&self.store)?;
        let data = scratch.path.join(DATA);
        fs::create_dir(&data)?;
        let mut inherited = Access { mode: 0o755, uid: 0, gid: 0 };
        if let Some((tree, selection)) = &wanted.seed {
            let view = tree.open(&self.store).map_err(io::Error::other)?;
            let selected = Selected::find(view.root.as_fd(), selection)?;
            Copier::new(overlay::open_directory(&data)?.as_fd(), "/").copy(
                view.root.as_fd(),
                &selected,
                false,
            )?;
            if let Ok(source) = dirfd::open_directory_in(view.root.as_fd(), selection.path.as_ref()) {
                let stat = rustix::fs::fstat(source)?;
                inherited = Access { mode: stat.st_mode & 0o7777, uid: stat.st_uid, gid: stat.st_gid };
            }
        }
        let access = wanted.access.unwrap_or(inherited);
        chown(&data, Some(access.uid), Some(access.gid))?;
        fs::set_permissions(&data, Permissions::from_mode(access.mode))?;
        Ok(scratch)
    }

    /// Measures the size of each cache mount that was used since its last measurement.
    pub(super) fn measure_mounts(&self) {
        let changed = |(key, record): (&Digest, &MountRecord)| {
            let count = Some(record.usage.count);
            (record.measured_at != count).then(|| (*key, if record.usage.is_in_use() { None } else { count }))
        };
        let changed: Vec<_> = self.records().mounts.iter().filter_map(changed).collect();
        for (key, count) in changed {
            let data = overlay::open_directory(&self.mount_directory(&key).join(DATA));
            let size = data.and_then(|data| archive::tree_size(data.as_fd()));
            if let (Ok(size), Some(record)) = (size, self.records().mounts.get_mut(&key)) {
                record.size = size;
                record.measured_at = count;
            }
        }
    }

    pub(super) fn read_mounts(&self) -> HashMap<Digest, MountRecord> {
        let mut mounts = HashMap::new();
        for (key, directory) in entries(&self.directory.join("mounts")) {
            match key.zip(read_record::<MountRecord>(&directory.join(RECORD))) {
                Some((key, (record, usage))) if directory.join(DATA).is_dir() => {
                    drop(mounts.insert(key, MountRecord { usage, ..record }))
                }
                _ => self.store.discard(&directory),
            }
        }
        mounts
    }

    pub(super) fn mount_directory(&self, key: &Digest) -> PathBuf {
        self.directory.join("mounts").join(key.hex())
    }
}
