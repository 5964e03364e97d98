//! restic's locks, which keep a prune away from other programs that use the repository.
//!
//! A backup holds a shared lock, and a prune an exclusive one. Each program writes its lock first and then looks for
//! conflicting ones, so that at least one of two notices the other.

use std::cell::Cell;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::error::{Error, Result};
use crate::repository::Kind;
use crate::{Id, Repository};

/// The age at which restic considers a lock abandoned.
const STALE: Duration = Duration::from_mins(30);
const RENEWAL: Duration = Duration::from_mins(5);
/// The age from which a lock no longer holds up a backup, because its owner has missed a renewal. If the owner does still
/// prune, it can harm only the new snapshot, and a check finds that. Our own prune waits until the lock is [`STALE`].
const UNRENEWED: Duration = Duration::from_mins(7);
/// The age at which a lock is not relied on any more. The rest of [`STALE`] allows for clocks that differ.
const EXPIRY: Duration = Duration::from_mins(22);

#[derive(Serialize, Deserialize)]
struct LockFile {
    #[serde(with = "time::serde::rfc3339")]
    time: OffsetDateTime,
    exclusive: bool,
    #[serde(default)]
    hostname: String,
}

/// Changes a repository.
pub struct Writer<'a> {
    pub(crate) repository: &'a Repository<'a>,
    pub(crate) name: &'a str,
    check: &'a dyn Fn() -> Result<()>,
}

impl<'a> Writer<'a> {
    /// Creates a writer. The caller ensures that no other writer of this `name` is active, so that the locks of an
    /// earlier one can be deleted at once. `check` is called often, and its error ends the operation.
    pub fn new(repository: &'a Repository<'a>, name: &'a str, check: &'a dyn Fn() -> Result<()>) -> Self {
        Self { repository, name, check }
    }

    pub(crate) fn lock(&self, exclusive: bool) -> Result<Lock<'_>> {
        let lock = Lock { writer: self, exclusive, written: Cell::new(self.write_lock(exclusive)?) };
        let (own, now) = lock.written.get();
        let storage = self.repository.storage;
        self.repository.read_documents::<LockFile>(Kind::Lock, |id, read| match read {
            Ok(Some(_)) if id == own => Ok(()),
            Ok(Some(other)) if other.hostname == self.name || now - other.time > STALE => {
                storage.delete(&Kind::Lock.path(id))
            }
            Ok(Some(other)) if exclusive || other.exclusive && now - other.time < UNRENEWED => {
                Err(Error::Locked(other.hostname))
            }
            // Its owner may just have replaced it with one that the listing does not have.
            Ok(None) if exclusive => Err(Error::Locked("another program".into())),
            Ok(_) => Ok(()),
            Err(error @ Error::Damaged(_)) => {
                tracing::warn!(%error, "lock ignored");
                Ok(())
            }
            Err(error) => Err(error),
        })?;
        Ok(lock)
    }

    fn write_lock(&self, exclusive: bool) -> Result<(Id, OffsetDateTime)> {
        let file = LockFile { time: OffsetDateTime::now_utc(), exclusive, hostname: self.name.to_owned() };
        Ok((self.repository.write_document(Kind::Lock, &file)?, file.time))
    }
}

/// A lock, which is released when it is dropped.
pub(crate) struct Lock<'a> {
    writer: &'a Writer<'a>,
    exclusive: bool,
    written: Cell<(Id, OffsetDateTime)>,
}

impl<'a> Lock<'a> {
    pub(crate) fn repository(&self) -> &'a Repository<'a> {
        self.writer.repository
    }

    pub(crate) fn writer_name(&self) -> &'a str {
        self.writer.name
    }

    /// Renews the lock if that is due. Fails if the work must not continue.
    pub(crate) fn check(&self) -> Result<()> {
        (self.writer.check)()?;
        let (old, time) = self.written.get();
        let age = (OffsetDateTime::now_utc() - time).unsigned_abs();
        if age > EXPIRY {
            return Err(Error::LockExpired);
        }
        if age > RENEWAL {
            self.written.set(self.writer.write_lock(self.exclusive)?);
            self.writer.repository.storage.delete(&Kind::Lock.path(old))?;
        }
        Ok(())
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.writer.repository.storage.delete(&Kind::Lock.path(self.written.get().0)) {
            tracing::info!(%error, "a lock stays until the next backup");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::Range;
    use std::sync::Mutex;

    use super::*;
    use crate::Storage;

    #[derive(Default)]
    struct Memory(Mutex<BTreeMap<String, Vec<u8>>>);

    impl Storage for Memory {
        fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
            let objects = self.0.lock().unwrap();
            Ok(objects
                .keys()
                .filter(|path| path.starts_with(directory))
                .map(|path| (path.clone(), 0))
                .collect())
        }

        fn read(&self, path: &str, _: Option<Range<u64>>) -> Result<Option<Vec<u8>>> {
            Ok(self.0.lock().unwrap().get(path).cloned())
        }

        fn write(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
            self.0.lock().unwrap().insert(path.to_owned(), bytes);
            Ok(())
        }

        fn delete(&self, path: &str) -> Result<()> {
            self.0.lock().unwrap().remove(path);
            Ok(())
        }
    }

    #[test]
    fn the_lock_of_an_interrupted_restic_ends_by_itself() {
        // Returns whether a backup and a prune may begin, and how many locks are left.
        let after = |minutes| {
            let storage = Memory::default();
            let repository = Repository::create(&storage, "password").unwrap();
            let time = OffsetDateTime::now_utc() - Duration::from_mins(minutes);
            let abandoned = LockFile { time, exclusive: true, hostname: "laptop".into() };
            repository.write_document(Kind::Lock, &abandoned).unwrap();
            let writer = Writer::new(&repository, "cluster", &|| Ok(()));
            let may_begin = [false, true].map(|exclusive| writer.lock(exclusive).is_ok());
            (may_begin, storage.list("locks").unwrap().len())
        };
        assert_eq!(after(6), ([false, false], 1));
        assert_eq!(after(8), ([true, false], 1));
        assert_eq!(after(31), ([true, true], 0));
    }
}
