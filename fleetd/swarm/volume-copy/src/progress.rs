//! Lets other threads watch a copy, and cancel it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::error::{CopyError, Result};

/// The progress of one or more passes. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<State>);

#[derive(Debug, Default)]
struct State {
    bytes: AtomicU64,
    total_bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

impl Progress {
    /// Returns how many bytes were copied, or were compared and found equal.
    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Relaxed)
    }

    /// Returns the value that [`bytes`](Self::bytes) will have at the end of the present pass.
    pub fn total_bytes(&self) -> u64 {
        self.0.total_bytes.load(Relaxed)
    }

    /// Sets both numbers, for work other than a pass.
    pub fn set(&self, bytes: u64, total_bytes: u64) {
        self.0.total_bytes.store(total_bytes, Relaxed);
        self.0.bytes.store(bytes, Relaxed);
    }

    /// Makes the present pass and all later ones fail with [`CopyError::Cancelled`], at their next file or block.
    pub fn cancel(&self) {
        self.0.is_cancelled.store(true, Relaxed);
    }

    /// Returns whether any clone was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Relaxed)
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.is_cancelled() { Err(CopyError::Cancelled) } else { Ok(()) }
    }

    pub(crate) fn expect_more(&self, bytes: u64) {
        self.0.total_bytes.store(self.bytes().saturating_add(bytes), Relaxed);
    }

    /// Counts finished bytes, but never beyond the total, since a file can grow after it was listed.
    pub(crate) fn advance(&self, bytes: u64) {
        self.0.bytes.store(self.bytes().saturating_add(bytes).min(self.total_bytes()), Relaxed);
    }
}
