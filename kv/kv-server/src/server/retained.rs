//! Implements `--max-wals` by moving obsolete log segments into `purged/` for inspection. The member never reads them
//! again.

use std::{fs, io, path::PathBuf, sync::Arc};

use kv_wal::{Disk, DiskFile};

pub(super) struct Retaining {
    pub(super) disk: Arc<dyn Disk>,
    /// The directory of `disk`.
    pub(super) dir: PathBuf,
    /// The maximum total number of live and purged segments. The limit is exceeded if the log itself needs more
    /// segments. 0 means no limit.
    pub(super) max_files: usize,
}

impl Retaining {
    fn retain(&self, name: &str) -> io::Result<()> {
        let purged = self.dir.join("purged");
        fs::create_dir_all(&purged)?;
        fs::hard_link(self.dir.join(name), purged.join(name))
    }

    fn trim(&self) -> io::Result<()> {
        let Ok(entries) = fs::read_dir(self.dir.join("purged")) else { return Ok(()) };
        let mut old = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        old.sort();
        let needed = self.disk.list()?.iter().filter(|name| name.ends_with(".wal")).count();
        let surplus =
            if self.max_files == 0 { 0 } else { (needed + old.len()).saturating_sub(self.max_files) };
        old.iter().take(surplus).try_for_each(fs::remove_file)
    }
}

/// Logs a retention error. Retained segments are only for operators, so an error must not stop the log.
fn warn(outcome: io::Result<()>) {
    if let Err(error) = outcome {
        tracing::warn!(%error, "could not apply --max-wals");
    }
}

impl Disk for Retaining {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(name, create)?;
        warn(self.trim());
        Ok(file)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        warn(self.retain(name));
        self.disk.remove(name)?;
        warn(self.trim());
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }
}

#[cfg(test)]
mod tests {
    use kv_wal::RealDisk;

    use super::*;

    #[test]
    fn the_newest_segments_stay_up_to_the_limit() {
        for (max_files, expected) in
            [(1, &[][..]), (4, &["2.wal", "3.wal"]), (0, &["1.wal", "2.wal", "3.wal"])]
        {
            let dir = tempfile::tempdir().expect("temporary directory");
            let real = Arc::new(RealDisk::new(dir.path()).expect("made"));
            let disk = Retaining { disk: real, dir: dir.path().into(), max_files };
            (1..=5).for_each(|number| drop(disk.open(&format!("{number}.wal"), true).expect("made")));
            (1..=3).for_each(|number| disk.remove(&format!("{number}.wal")).expect("removed"));
            let mut kept =
                RealDisk::new(&dir.path().join("purged")).and_then(|it| it.list()).expect("listed");
            kept.sort();
            assert_eq!(kept, expected, "{max_files}");
            assert!(dir.path().join("4.wal").exists() && !dir.path().join("3.wal").exists());
        }
    }
}
