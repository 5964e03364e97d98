//! `--memory-mlock`: keeps the state file in the page cache by mapping it into memory and locking the mapping. The
//! mapping itself is never read.
#![expect(unsafe_code, reason = "mmap and mlock have no safe wrappers")]

use std::{
    fs::File,
    io,
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

/// How often the file is checked for growth or replacement.
const INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the file locked in memory until the task is cancelled.
pub(super) async fn run(path: PathBuf) {
    let mut seen = None;
    let mut locked = None;
    loop {
        let current = path.metadata().ok().map(|file| (file.ino(), file.len()));
        if std::mem::replace(&mut seen, current) != current {
            // Two mappings would count twice against the limit.
            drop(locked.take());
            let path = path.clone();
            match tokio::task::spawn_blocking(move || Mapping::lock(&path)).await {
                Ok(Ok(mapping)) => locked = Some(mapping),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "could not lock the state in memory; raise LimitMEMLOCK")
                }
                Err(_) => return,
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

struct Mapping {
    address: usize,
    length: usize,
}

impl Mapping {
    fn lock(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        // SAFETY: the kernel chooses a free address, and nothing reads through it.
        let address = unsafe {
            libc::mmap(std::ptr::null_mut(), length, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0)
        };
        if address == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let mapping = Self { address: address as usize, length };
        // SAFETY: this range was just mapped.
        if unsafe { libc::mlock(address, length) } == 0 {
            Ok(mapping)
        } else {
            Err(io::Error::last_os_error())
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range is ours, and no reference into it exists.
        unsafe { libc::munmap(self.address as *mut _, self.length) };
    }
}
