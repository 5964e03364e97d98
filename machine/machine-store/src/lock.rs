//! Locks between rmachine processes: `flock` on files in `locks/`, which the kernel releases when the holder dies. The
//! lock files are outside the machines' directories, so that removing a machine does not delete its lock.
//!
//! `create` locks its machines before they have records. Otherwise another `create` for the same cluster would treat
//! those machines as abandoned.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::StoreError;

/// A lock that is held until it is dropped.
#[derive(Debug)]
pub struct Lock(#[expect(dead_code, reason = "held for its drop")] File);

const POLL: Duration = Duration::from_millis(20);
/// How long to wait for a lock before reporting the wait to the user.
const REPORT_AFTER: Duration = Duration::from_secs(1);

impl Lock {
    /// Takes the lock, waiting up to `limit` or until `give_up` returns true. `on_wait` is called once if the wait
    /// takes a while.
    pub(crate) fn take(
        path: &Path,
        what: &str,
        limit: Duration,
        give_up: &dyn Fn() -> bool,
        on_wait: fn(&str),
    ) -> Result<Self, StoreError> {
        let write = |source| StoreError::Write { path: path.to_owned(), source };
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path).map_err(write)?;
        let start = Instant::now();
        let mut reported = false;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Self(file)),
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(source)) => return Err(write(source)),
            }
            if give_up() {
                return Err(StoreError::Interrupted(what.to_owned()));
            }
            if start.elapsed() >= limit {
                return Err(StoreError::Busy { what: what.to_owned(), limit });
            }
            if !reported && start.elapsed() >= REPORT_AFTER {
                on_wait(what);
                reported = true;
            }
            thread::sleep(POLL);
        }
    }
}
