//! Receives a snapshot of the state. No part of it is used before it is complete.

use std::{io, path::PathBuf};

use crate::Pair;

/// Collects the key-value pairs of a new state, in key order. The new state will replace the stored state. Dropping the
/// collector discards the pairs.
pub trait Incoming: Send {
    /// Adds the next pairs.
    ///
    /// # Errors
    /// Fails if the storage fails.
    fn add(&mut self, pairs: Vec<Pair>) -> io::Result<()>;
    /// Completes the state after the last pair.
    ///
    /// # Errors
    /// Fails if the storage fails.
    fn finish(self: Box<Self>) -> io::Result<Collected>;
}

/// A complete received state that is ready to replace the current one.
pub enum Collected {
    Memory(Vec<Pair>),
    /// A closed, synced file in the store's directory.
    File(PathBuf),
}

#[derive(Default)]
pub(crate) struct InMemory {
    pairs: Vec<Pair>,
}

impl Incoming for InMemory {
    fn add(&mut self, pairs: Vec<Pair>) -> io::Result<()> {
        self.pairs.extend(pairs);
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<Collected> {
        Ok(Collected::Memory(self.pairs))
    }
}
