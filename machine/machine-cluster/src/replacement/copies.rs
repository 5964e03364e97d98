//! Copies the store that a restore or a recovery replaces. The workstation never overwrites such a copy.

use std::io::{self, Write as _};
use std::path::Path;

use kv_snapshot::Snapshot;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use swarm_node::restore::corrections::Admissions;
use time::OffsetDateTime;

use super::Manager;
use crate::quorum::Observation;
use crate::{backup, kubernetes};

/// The file in the cluster's directory through which a running member's snapshot passes.
const DOWNLOAD: &str = "download.db";

/// A snapshot of one manager's store.
pub(crate) struct StoreCopy {
    pub(crate) machine: MachineName,
    pub(crate) bytes: Vec<u8>,
    pub(crate) revision: i64,
    pub(crate) admissions: Admissions,
}

impl StoreCopy {
    /// Returns the newest copy that any of these managers has, and warns about each that cannot be read.
    pub(crate) fn newest(
        context: &Context,
        cluster: &MachineName,
        managers: &[Manager],
        observation: &Observation,
    ) -> Option<Self> {
        let serving = observation.leader().and(observation.newest());
        let serving = serving.and_then(|(name, _)| managers.iter().find(|manager| manager.name() == name));
        if let Some(copy) = serving.and_then(|manager| Self::of_running(context, cluster, manager).ok()) {
            return Some(copy);
        }
        let read = |manager| {
            let copy = Self::without_quorum(context, cluster, manager);
            copy.inspect_err(|failure| eprintln!("warning: {}", failure.message)).ok()
        };
        managers.iter().filter_map(read).max_by_key(|copy| copy.revision)
    }

    /// Copies a store that has no leader. The disk is preferred, because it also has the writes that a lost leader
    /// acknowledged just before its end.
    pub(crate) fn without_quorum(
        context: &Context,
        cluster: &MachineName,
        manager: &Manager,
    ) -> Result<Self, Failure> {
        let from_disk = manager.export().and_then(|bytes| Self::new(context, manager, bytes));
        from_disk
            .or_else(|failure| Self::of_running(context, cluster, manager).map_err(|_| failure))
            .map_err(|failure| failure.within(&format!("could not read the store of `{}`", manager.name())))
    }

    fn of_running(context: &Context, cluster: &MachineName, manager: &Manager) -> Result<Self, Failure> {
        let file = context.store.cluster(cluster).join(DOWNLOAD);
        backup::save(context, cluster, &manager.machine, &file)?;
        let bytes = machine_store::read(&file)?;
        crate::leave::remove_file(file)?;
        Self::new(context, manager, bytes)
    }

    fn new(context: &Context, manager: &Manager, bytes: Vec<u8>) -> Result<Self, Failure> {
        if !kv_snapshot::is_intact(&bytes) {
            return Err(Failure::new("its snapshot is cut short"));
        }
        let snapshot = open(context, &bytes)?;
        // A member that has lost its disk answers with an empty store, which says nothing about the cluster.
        if snapshot.revision() <= 1 {
            return Err(Failure::new("it has no data"));
        }
        let admissions =
            Admissions::of(&snapshot).map_err(|error| Failure::because("its snapshot is damaged", &error))?;
        Ok(Self { machine: manager.name().clone(), bytes, revision: snapshot.revision(), admissions })
    }

    /// Writes the copy to `file`. An earlier file of that name is [kept](keep_earlier).
    pub(crate) fn save(&self, file: &Path) -> Result<(), Failure> {
        keep_earlier(file)?;
        Ok(machine_store::write_atomic(file, &self.bytes, 0o600)?)
    }
}

/// If `file` exists, adds the time at which it was written to its name, and to the name of its Kubernetes keys.
pub(crate) fn keep_earlier(file: &Path) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::because(format!("could not rename {}", file.display()), &error);
    let written = match file.metadata().and_then(|it| it.modified()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        written => OffsetDateTime::from(written.map_err(failed)?),
    };
    let format =
        time::macros::format_description!("[year][month][day]T[hour][minute][second].[subsecond digits:3]Z");
    let kept =
        file.with_extension(format!("{}.db", written.format(format).expect("the time has all these parts")));
    std::fs::rename(file, &kept).map_err(failed)?;
    kubernetes::backup::move_keys(file, &kept)
}

pub(crate) fn open(context: &Context, bytes: &[u8]) -> Result<Snapshot, Failure> {
    let open = || {
        let mut file = tempfile::tempfile_in(context.store.root())?;
        file.write_all(bytes)?;
        Snapshot::open(file)
    };
    open().map_err(|error| Failure::because("could not read the snapshot", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_copy_keeps_the_first() {
        let dir = tempfile::tempdir().unwrap();
        for bytes in [b"one", b"two"] {
            let machine = "a".parse().unwrap();
            let copy =
                StoreCopy { machine, bytes: bytes.into(), revision: 2, admissions: Admissions::default() };
            copy.save(&dir.path().join("before-restore.db")).unwrap();
        }
        let read = |entry: io::Result<std::fs::DirEntry>| std::fs::read(entry.unwrap().path()).unwrap();
        let mut contents = Vec::from_iter(std::fs::read_dir(dir.path()).unwrap().map(read));
        contents.sort();
        assert_eq!(contents, [b"one", b"two"]);
    }
}
