//! A storage in a local directory that can fail on demand, and directories to back up and compare.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use rand::{Rng as _, SeedableRng as _};
use restic_format::{Error, Id, Repository, Result, Snapshot, Storage, Writer};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use time::OffsetDateTime;

pub(crate) const PASSWORD: &str = "a password that stands for a random one";

/// A repository, and a directory to back up into it.
pub(crate) struct Fixture {
    directory: TempDir,
    /// How many more writes and deletions succeed.
    pub(crate) changes_left: AtomicI64,
    pub(crate) written_bytes: AtomicU64,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("_data")).unwrap();
        Self { directory, changes_left: i64::MAX.into(), written_bytes: 0.into() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn object(&self, path: &str) -> PathBuf {
        self.path("repository").join(path)
    }

    pub(crate) fn repository(&self) -> Result<Repository<'_>> {
        Repository::open(self, PASSWORD)?.map_or_else(|| Repository::create(self, PASSWORD), Ok)
    }

    pub(crate) fn back_up(&self) -> Result<Snapshot> {
        Writer::new(&self.repository()?, "test", &|| Ok(())).back_up(
            &self.path("_data"),
            OffsetDateTime::now_utc(),
            Vec::new(),
        )
    }

    pub(crate) fn prune(&self, expired: &[Id]) -> Result<()> {
        Writer::new(&self.repository()?, "test", &|| Ok(())).forget_and_prune(expired)
    }

    /// Restores a snapshot into a new directory.
    pub(crate) fn restore(&self, snapshot: &Snapshot) -> Result<TempDir> {
        let target = tempfile::tempdir_in(self.directory.path()).unwrap();
        self.repository()?.restore(snapshot, target.path(), &mut |_, _| Ok(()))?;
        Ok(target)
    }

    fn change(&self) -> Result<()> {
        if self.changes_left.fetch_sub(1, Ordering::Relaxed) > 0 {
            return Ok(());
        }
        Err(Error::Caller("the bucket is unreachable".into()))
    }
}

impl Storage for Fixture {
    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let mut objects = Vec::new();
        for entry in fs::read_dir(self.object(directory)).into_iter().flatten().map(Result::unwrap) {
            let path = format!("{directory}/{}", entry.file_name().display());
            match entry.metadata().unwrap() {
                metadata if metadata.is_dir() => objects.extend(self.list(&path)?),
                metadata => objects.push((path, metadata.len())),
            }
        }
        Ok(objects)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Vec<u8>>> {
        let mut bytes = match fs::read(self.object(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.unwrap(),
        };
        if let Some(range) = range {
            bytes.truncate(range.end as usize);
            bytes.drain(..bytes.len().min(range.start as usize));
        }
        Ok(Some(bytes))
    }

    fn write(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        self.change()?;
        self.written_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        fs::create_dir_all(self.object(path).parent().unwrap()).unwrap();
        fs::write(self.object(path), bytes).unwrap();
        Ok(())
    }

    fn delete(&self, path: &str) -> Result<()> {
        self.change()?;
        fs::remove_file(self.object(path)).unwrap();
        Ok(())
    }
}

/// Returns bytes that cannot be compressed.
pub(crate) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::rngs::SmallRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

/// Describes everything about a directory's entries that a backup must keep, by relative path.
pub(crate) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut entries = BTreeMap::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(relative) = pending.pop() {
        let path = root.join(&relative);
        let it = fs::symlink_metadata(&path).unwrap();
        let mut text = format!(
            "mode {:o}, owner {}:{}, links {}, time {}.{}, device {}, target {:?}",
            it.mode(),
            it.uid(),
            it.gid(),
            it.nlink(),
            it.mtime(),
            it.mtime_nsec(),
            it.rdev(),
            fs::read_link(&path).ok()
        );
        if it.is_file() {
            text += &format!(", content {}", hex::encode(Sha256::digest(fs::read(&path).unwrap())));
        } else if it.is_dir() {
            pending
                .extend(fs::read_dir(&path).unwrap().map(|entry| relative.join(entry.unwrap().file_name())));
        }
        entries.insert(relative, format!("{text}, attributes {:?}", attributes(&path)));
    }
    entries
}

fn attributes(path: &Path) -> BTreeMap<String, String> {
    let mut buffer = [0_u8; 1024];
    let length = rustix::fs::llistxattr(path, &mut buffer[..]).unwrap();
    let names = String::from_utf8(buffer[..length].to_vec()).unwrap();
    let read = |name: &str| {
        let length = rustix::fs::lgetxattr(path, name, &mut buffer[..]).unwrap();
        (name.to_owned(), hex::encode(&buffer[..length]))
    };
    names.split_terminator('\0').map(read).collect()
}
