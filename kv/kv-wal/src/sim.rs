//! An in-memory disk for tests and simulations. The caller can make it lose unsynced data, tear the last write, fail or
//! fill up.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{Disk, DiskFile};

/// What a crash leaves of writes that were not synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsynced {
    /// All unsynced writes are lost.
    Lost,
    /// All unsynced writes survive.
    Kept,
    /// The last write is truncated to this many bytes, and all earlier writes survive.
    Torn(usize),
}

/// The faults that the disk simulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Faults {
    /// The number of bytes that can still be written before the disk is full.
    pub space: Option<u64>,
    /// Writes fail.
    pub write_error: bool,
    /// Syncs fail.
    pub sync_error: bool,
    /// Whether syncs report success without doing anything. This planted bug proves that the tests detect data loss.
    pub sync_lies: bool,
}

#[derive(Default, Clone)]
struct Content {
    durable: Vec<u8>,
    now: Vec<u8>,
    /// Offset and bytes of writes since the last sync.
    pending: Vec<(u64, Vec<u8>)>,
    name_is_durable: bool,
}

#[derive(Default)]
struct Inner {
    files: BTreeMap<String, Content>,
    removed: Vec<(String, Content)>,
    faults: Faults,
    syncs: u64,
}

/// A simulated disk. Clones refer to the same disk.
#[derive(Clone, Default)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

impl SimDisk {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the faults to simulate from now on.
    pub fn set_faults(&self, faults: Faults) {
        self.lock().faults = faults;
    }

    /// Returns how often files were synced.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// Simulates a power loss. The next open sees only the surviving data.
    pub fn crash(&self, unsynced: Unsynced) {
        let mut inner = self.lock();
        for (name, content) in std::mem::take(&mut inner.removed) {
            inner.files.insert(name, content);
        }
        inner.files.retain(|_, content| content.name_is_durable || unsynced != Unsynced::Lost);
        for content in inner.files.values_mut() {
            match unsynced {
                Unsynced::Lost => content.now = content.durable.clone(),
                Unsynced::Kept => {}
                Unsynced::Torn(bytes) => content.tear(bytes),
            }
            content.durable = content.now.clone();
            content.pending.clear();
            content.name_is_durable = true;
        }
        inner.faults = Faults::default();
    }

    /// Marks all file names as not durable, as if the process had exited before syncing the directory.
    pub fn forget_names(&self) {
        self.lock().files.values_mut().for_each(|content| content.name_is_durable = false);
    }

    /// Flips the bits in `mask` of the byte at `offset` in a file.
    pub fn damage(&self, name: &str, offset: usize, mask: u8) {
        if let Some(content) = self.lock().files.get_mut(name)
            && let Some(byte) = content.now.get_mut(offset)
        {
            *byte ^= mask;
            content.durable = content.now.clone();
        }
    }

    /// Returns the bytes of a file as a program would read them.
    #[must_use]
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        self.lock().files.get(name).map(|content| content.now.clone())
    }

    /// Returns an independent copy of the disk.
    #[must_use]
    pub fn copy(&self) -> Self {
        let inner = self.lock();
        let copy = Inner { files: inner.files.clone(), ..Inner::default() };
        Self { inner: Arc::new(Mutex::new(copy)) }
    }
}

impl Content {
    fn tear(&mut self, bytes: usize) {
        let Some((offset, written)) = self.pending.last().cloned() else { return };
        let from = (offset as usize + bytes).min(self.now.len());
        let to = (offset as usize + written.len()).min(self.now.len());
        for at in from.min(to)..to {
            self.now[at] = self.durable.get(at).copied().unwrap_or(0);
        }
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.lock().files.keys().cloned().collect())
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let mut inner = self.lock();
        if !inner.files.contains_key(name) {
            if !create {
                return Err(io::ErrorKind::NotFound.into());
            }
            inner.files.insert(name.to_owned(), Content::default());
        }
        Ok(Arc::new(SimFile { disk: self.clone(), name: name.to_owned() }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut inner = self.lock();
        if let Some(content) = inner.files.remove(name) {
            inner.removed.push((name.to_owned(), content));
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut inner = self.lock();
        inner.removed.clear();
        inner.files.values_mut().for_each(|content| content.name_is_durable = true);
        Ok(())
    }
}

struct SimFile {
    disk: SimDisk,
    name: String,
}

impl SimFile {
    fn with<T>(
        &self,
        work: impl FnOnce(&mut Content, &mut Faults, &mut u64) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut inner = self.disk.lock();
        let Inner { files, faults, syncs, .. } = &mut *inner;
        work(files.get_mut(&self.name).ok_or(io::ErrorKind::NotFound)?, faults, syncs)
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        self.with(|content, _, _| Ok(content.now.len() as u64))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.with(|content, _, _| {
            let from = offset as usize;
            let found = content.now.get(from..from + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
            buffer.copy_from_slice(found);
            Ok(())
        })
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.with(|content, faults, _| {
            if faults.write_error {
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
            let mut fits = data;
            let mut full = false;
            if let Some(space) = &mut faults.space {
                full = (data.len() as u64) > *space;
                fits = &data[..data.len().min(*space as usize)];
                *space -= fits.len() as u64;
            }
            let end = offset as usize + fits.len();
            if content.now.len() < end {
                content.now.resize(end, 0);
            }
            content.now[offset as usize..end].copy_from_slice(fits);
            content.pending.push((offset, fits.to_vec()));
            if full { Err(io::Error::from_raw_os_error(libc::ENOSPC)) } else { Ok(()) }
        })
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.with(|content, faults, _| {
            if faults.space.is_some_and(|space| space < length) {
                return Err(io::Error::from_raw_os_error(libc::ENOSPC));
            }
            if content.now.len() < length as usize {
                content.now.resize(length as usize, 0);
            }
            Ok(())
        })
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.with(|content, _, _| {
            content.now.truncate(length as usize);
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|content, faults, syncs| {
            if faults.sync_error {
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
            *syncs += 1;
            if !faults.sync_lies {
                content.durable = content.now.clone();
                content.pending.clear();
            }
            Ok(())
        })
    }
}
