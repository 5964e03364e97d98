//! Closes the last handle to the state file on a separate thread. Closing a replaced file frees its blocks and cached
//! pages, which takes seconds for gigabytes. The last reader must not wait for that, since it may be serving a request
//! or holding the state's lock.

use std::{fs::File, os::unix::fs::MetadataExt as _, thread};

/// The size from which a file is closed on a separate thread. A smaller file is closed at once, so its disk space is
/// already free when a defragmentation returns.
const LARGE: u64 = 256 << 20;

#[derive(Debug)]
pub(crate) struct LateClose {
    file: Option<File>,
}

impl LateClose {
    pub(crate) fn new(file: File) -> Self {
        Self { file: Some(file) }
    }
}

impl Drop for LateClose {
    fn drop(&mut self) {
        let Some(file) = self.file.take() else { return };
        if file.metadata().is_ok_and(|file| file.nlink() == 0 && file.len() >= LARGE) {
            // If the thread cannot be spawned, the file is closed on this thread instead.
            let _ = thread::Builder::new().spawn(move || drop(file));
        }
    }
}
