//! Stores a member's state in one redb file, which holds the flat key-value pairs of `kv-core`.
//!
//! The Raft log serves as this file's write-ahead log. The state is flushed periodically with its log position, and the
//! log is purged only up to that position, so flushes can be rare. Opening verifies the whole file's checksums. A
//! snapshot from the leader is written to a second file, which is then renamed over the first. [`Store`] also has an
//! in-memory implementation for simulations.

mod deferring;
mod gathering;
mod incoming;
mod late_close;
mod merge;
mod redb_store;
mod stored;

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use kv_core::{Backend, Memory, Overlay};

pub use incoming::{Collected, Incoming};
pub use redb_store::{OpenError, RedbStore};

/// The storage for a member's state.
pub trait Store: Send + Sync + 'static {
    /// Returns the state as stored last.
    ///
    /// # Errors
    /// Fails if the storage fails.
    fn current(&self) -> io::Result<Arc<dyn Backend>>;
    /// Stores changes durably and atomically.
    ///
    /// # Errors
    /// After `StorageFull`, reads still work, and the same changes must be included in a later call. After any other
    /// error, the process must exit.
    fn store(&self, changes: &Overlay) -> io::Result<Arc<dyn Backend>>;
    /// Begins to collect a state that is to replace this one.
    ///
    /// # Errors
    /// Fails if the storage fails.
    fn begin(&self) -> io::Result<Box<dyn Incoming>>;
    /// Durably replaces the state with a state that was received in full.
    ///
    /// # Errors
    /// Fails if the storage fails. The process must then exit.
    fn replace(&self, collected: Collected) -> io::Result<Arc<dyn Backend>>;
    /// Releases unused space without needing room for a copy. Must not run while changes are being stored. Returns
    /// false if readers block it.
    ///
    /// # Errors
    /// Fails in the same ways as [`Store::store`].
    fn shrink(&self) -> io::Result<bool> {
        Ok(true)
    }
    /// Returns the size of the stored state in bytes.
    fn size(&self) -> u64;
    /// Returns the free space of the underlying storage in bytes.
    fn free(&self) -> u64 {
        u64::MAX
    }
}

/// An in-memory store. Clones share the data, which lasts until the last clone is dropped.
#[derive(Clone, Default)]
pub struct MemoryStore {
    memory: Arc<Mutex<Memory>>,
}

impl Store for MemoryStore {
    fn current(&self) -> io::Result<Arc<dyn Backend>> {
        Ok(Arc::new(self.memory.lock().unwrap_or_else(PoisonError::into_inner).clone()))
    }

    fn store(&self, changes: &Overlay) -> io::Result<Arc<dyn Backend>> {
        let mut memory = self.memory.lock().unwrap_or_else(PoisonError::into_inner);
        *memory = memory.with(changes);
        Ok(Arc::new(memory.clone()))
    }

    fn begin(&self) -> io::Result<Box<dyn Incoming>> {
        Ok(Box::new(incoming::InMemory::default()))
    }

    fn replace(&self, collected: Collected) -> io::Result<Arc<dyn Backend>> {
        let Collected::Memory(pairs) = collected else { return Err(io::ErrorKind::InvalidInput.into()) };
        let memory: Memory = pairs.into_iter().collect();
        *self.memory.lock().unwrap_or_else(PoisonError::into_inner) = memory.clone();
        Ok(Arc::new(memory))
    }

    fn size(&self) -> u64 {
        0
    }
}

/// One pair of the flat state.
pub type Pair = (Bytes, Bytes);
