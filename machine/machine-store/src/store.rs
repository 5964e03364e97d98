//! The store's directories, records and locks.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use machine_types::{ARCH_CONFIG_VERSION, CONFIG_VERSION, MachineName, Progress, Record};

use crate::file::{sync_dir, write_atomic, write_unsynced};
use crate::{Lock, StoreError, draft};

const CONFIG: &str = "config.json";
/// The directory that holds a file for each former name of a renamed machine.
const RENAMED: &str = "renamed";

/// A directory with machines, keys and images.
#[derive(Clone, Debug)]
pub struct Store {
    root: PathBuf,
    on_wait: fn(&str),
}

impl Store {
    /// Opens the store in this directory. The directory need not exist, and read-only commands do not create it.
    pub fn at(root: &Path) -> Result<Self, StoreError> {
        let root =
            std::path::absolute(root).map_err(|source| StoreError::Read { path: root.to_owned(), source })?;
        Ok(Self { root, on_wait: |_| {} })
    }

    /// Sets a callback that is called when this process has waited a while for a lock that another rmachine holds. The
    /// callback gets a description of the locked object.
    #[must_use]
    pub fn on_wait(mut self, on_wait: fn(&str)) -> Self {
        self.on_wait = on_wait;
        self
    }

    /// Returns the store's absolute path.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory of the CA and the client certificate.
    #[must_use]
    pub fn certs(&self) -> PathBuf {
        self.root.join("certs")
    }

    /// Returns the directory of a machine.
    #[must_use]
    pub fn machine(&self, name: &MachineName) -> PathBuf {
        self.root.join("machines").join(name.as_str())
    }

    /// Returns the directory of the images.
    #[must_use]
    pub fn images(&self) -> PathBuf {
        self.root.join("images")
    }

    /// Returns the directory for unfinished image downloads.
    #[must_use]
    pub fn downloads(&self) -> PathBuf {
        self.images().join(".download")
    }

    /// Returns the directory for cached data, which can be recreated.
    #[must_use]
    pub fn cache(&self) -> PathBuf {
        self.root.join("cache")
    }

    /// Returns the directory of serial logs of machines that never got ready.
    #[must_use]
    pub fn failed(&self) -> PathBuf {
        self.root.join("failed")
    }

    /// Creates a directory in the store that only its owner can access.
    pub fn make_dir(&self, dir: &Path) -> Result<(), StoreError> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|source| StoreError::Write { path: dir.to_owned(), source })
    }

    /// Takes a machine's lock, waiting up to `limit` for another process to release it.
    pub fn lock_machine(
        &self,
        name: &MachineName,
        limit: Duration,
        give_up: &dyn Fn() -> bool,
    ) -> Result<Lock, StoreError> {
        self.lock(&format!("machine-{name}"), &format!("machine `{name}`"), limit, give_up)
    }

    /// Returns whether another rmachine works on this machine right now.
    #[must_use]
    pub fn is_locked(&self, name: &MachineName) -> bool {
        matches!(self.lock_machine(name, Duration::ZERO, &|| false), Err(StoreError::Busy { .. }))
    }

    /// Announces to other processes that this machine is being created, even before it has a record. The announcement
    /// lasts as long as the returned lock is held. Returns `None` if another rmachine has already announced the
    /// machine.
    pub fn announce(&self, name: &MachineName) -> Result<Option<Lock>, StoreError> {
        match self.lock(&format!("making-{name}"), &format!("machine `{name}`"), Duration::ZERO, &|| false) {
            Ok(lock) => Ok(Some(lock)),
            Err(StoreError::Busy { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether an rmachine is creating this machine right now.
    #[must_use]
    pub fn is_announced(&self, name: &MachineName) -> bool {
        matches!(self.announce(name), Ok(None))
    }

    /// Takes the lock for generating the store's keys, waiting up to `limit` for another process to release it.
    pub fn lock_certs(&self, limit: Duration) -> Result<Lock, StoreError> {
        self.lock("certs", "the keys of the store", limit, &|| false)
    }

    /// Takes the lock for changing this cluster, waiting up to `limit` for another process to release it.
    pub fn lock_cluster(&self, name: &MachineName, limit: Duration) -> Result<Lock, StoreError> {
        self.lock(&format!("cluster-{name}"), &format!("cluster `{name}`"), limit, &|| false)
    }

    /// Returns a cluster's directory.
    #[must_use]
    pub fn cluster(&self, name: &MachineName) -> PathBuf {
        self.root.join("clusters").join(name.as_str())
    }

    /// Takes the lock for adding or removing images, waiting up to `limit` for another process to release it.
    pub fn lock_images(&self, limit: Duration) -> Result<Lock, StoreError> {
        self.lock("images", "the images of the store", limit, &|| false)
    }

    /// Takes the lock for image downloads, waiting up to `limit` for another process to release it.
    pub fn lock_downloads(&self, limit: Duration, give_up: &dyn Fn() -> bool) -> Result<Lock, StoreError> {
        self.lock("downloads", "an image that is being fetched", limit, give_up)
    }

    /// Takes the lock for importing a disk image at a provider, waiting up to `limit` for the lock to be free.
    pub fn lock_disk_images(&self, limit: Duration, give_up: &dyn Fn() -> bool) -> Result<Lock, StoreError> {
        self.lock("disk-images", "the import of a disk image", limit, give_up)
    }

    /// Takes the lock for changing the firewalls of this cluster's members, waiting up to `limit` for the lock to be
    /// free.
    pub fn lock_firewalls(
        &self,
        cluster: &MachineName,
        limit: Duration,
        give_up: &dyn Fn() -> bool,
    ) -> Result<Lock, StoreError> {
        self.lock(&format!("firewall-{cluster}"), &format!("the firewall of `{cluster}`"), limit, give_up)
    }

    /// Takes the lock for joining this cluster, waiting up to `limit` while another machine is joining.
    pub fn lock_joins(
        &self,
        cluster: &MachineName,
        limit: Duration,
        give_up: &dyn Fn() -> bool,
    ) -> Result<Lock, StoreError> {
        // The machines of one command wait for each other here, which needs no message.
        self.clone().on_wait(|_| {}).lock(
            &format!("join-{cluster}"),
            &format!("cluster `{cluster}`"),
            limit,
            give_up,
        )
    }

    pub(crate) fn lock(
        &self,
        file: &str,
        what: &str,
        limit: Duration,
        give_up: &dyn Fn() -> bool,
    ) -> Result<Lock, StoreError> {
        let dir = self.root.join("locks");
        self.make_dir(&dir)?;
        Lock::take(&dir.join(file), what, limit, give_up, self.on_wait)
    }

    /// Returns the names of all machines, in natural order without regard to case.
    pub fn names(&self) -> Result<Vec<MachineName>, StoreError> {
        let dir = self.root.join("machines");
        let entries = match fs::read_dir(&dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(StoreError::Read { path: dir, source }),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|source| StoreError::Read { path: dir.clone(), source })?;
            let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if let (true, Ok(name)) = (is_dir, entry.file_name().to_string_lossy().parse()) {
                names.push(name);
            }
        }
        names.sort_by_cached_key(natural_key);
        Ok(names)
    }

    /// Returns whether a machine of this name exists, finished or not. Returns `false` if the store cannot be read;
    /// [`Self::has`] reports that as an error instead.
    #[must_use]
    pub fn exists(&self, name: &MachineName) -> bool {
        self.has(name).unwrap_or(false)
    }

    /// Returns whether a machine of this name exists, finished or not.
    ///
    /// # Errors
    /// The user lacks permission, or the disk failed.
    pub fn has(&self, name: &MachineName) -> Result<bool, StoreError> {
        is_there(&self.machine(name))
    }

    /// Returns whether `create` was interrupted before it could write a record: the machine's directory exists, but is
    /// empty or holds only a partly written record.
    #[must_use]
    pub fn is_unrecorded(&self, name: &MachineName) -> bool {
        let half = |entry: fs::DirEntry| {
            let file = entry.file_name();
            file.as_encoded_bytes().starts_with(b".config.json.")
                && file.as_encoded_bytes().ends_with(b".tmp")
        };
        fs::read_dir(self.machine(name)).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(half)))
    }

    /// The former name of [`Self::is_unrecorded`].
    #[must_use]
    #[deprecated(note = "use `is_unrecorded`")]
    #[doc(hidden)]
    pub fn is_barely_begun(&self, name: &MachineName) -> bool {
        self.is_unrecorded(name)
    }

    /// Returns the error to report when no machine is called `word`. If a machine's name differs from `word` only in
    /// case, the error names that machine.
    #[must_use]
    pub fn missing(&self, word: &str) -> StoreError {
        let names = self.names().unwrap_or_default();
        match names.into_iter().find(|name| name.as_str().eq_ignore_ascii_case(word)) {
            Some(similar) => StoreError::OtherCase { name: word.to_owned(), similar },
            None => StoreError::NoMachine(word.to_owned()),
        }
    }

    /// Loads the record of a machine.
    pub fn load(&self, name: &MachineName) -> Result<Record, StoreError> {
        if !self.has(name)? {
            return Err(match self.new_name(name) {
                Some(new) => StoreError::Renamed { from: name.to_string(), to: new.to_string() },
                None => self.missing(name.as_str()),
            });
        }
        let path = self.machine(name).join(CONFIG);
        let bytes = crate::read(&path)?;
        reject_newer(&path, &bytes)?;
        let record = Record::from_json(&bytes).map_err(|source| StoreError::Parse { path, source })?;
        // docker-machine stores the name both in the record and as the directory's name. The directory's name wins.
        Ok(Record { name: name.clone(), ..record })
    }

    /// Writes the record of a machine. The caller holds the machine's lock.
    ///
    /// The record is synced to disk only once `create` has reached the driver. Before that, the driver has created
    /// nothing that could outlive a crash of the workstation, so the record need not survive a crash either.
    pub fn save(&self, record: &Record) -> Result<(), StoreError> {
        // This name now refers to this machine, so remove any note that redirects it to a renamed machine.
        let _ = fs::remove_file(self.root.join(RENAMED).join(record.name.as_str()));
        self.save_in(&self.machine(&record.name), record)
    }

    /// Writes a machine's record into `dir`, which need not be the machine's final directory.
    pub fn save_in(&self, dir: &Path, record: &Record) -> Result<(), StoreError> {
        self.make_dir(dir)?;
        keep_legacy(dir)?;
        let record = Record { config_version: record.needed_version(), ..record.clone() };
        let mut text = serde_json::to_vec_pretty(&record).expect("a record is plain JSON");
        text.push(b'\n');
        let write = match record.progress {
            Progress::Recorded | Progress::Keys => write_unsynced,
            Progress::Driver | Progress::Done => write_atomic,
        };
        write(&dir.join(CONFIG), &text, 0o600)
    }

    /// Renames a machine's directory, and records the new name for commands that use the old name. The caller holds the
    /// locks of both names, and has checked that the new name is free.
    pub fn rename(&self, from: &MachineName, to: &MachineName) -> Result<(), StoreError> {
        let failed = |source| StoreError::Write { path: self.machine(to), source };
        fs::rename(self.machine(from), self.machine(to)).map_err(failed)?;
        sync_dir(&self.root.join("machines")).map_err(failed)?;
        let notes = self.root.join(RENAMED);
        self.make_dir(&notes)?;
        write_unsynced(&notes.join(from.as_str()), to.as_str().as_bytes(), 0o600)
    }

    /// Returns the current name of the machine that once had this name, following any number of renames.
    fn new_name(&self, name: &MachineName) -> Option<MachineName> {
        let mut name = name.clone();
        // The loop is bounded, because renames may form a cycle.
        for _ in 0..16 {
            name =
                fs::read_to_string(self.root.join(RENAMED).join(name.as_str())).ok()?.trim().parse().ok()?;
            if self.exists(&name) {
                return Some(name);
            }
        }
        None
    }

    /// Removes the disks that killed processes left behind while copying, importing or removing machines. Locked
    /// machines are skipped, since they are still being worked on.
    pub fn sweep(&self) {
        for entry in fs::read_dir(self.root.join("machines")).into_iter().flatten().flatten() {
            let file = entry.file_name();
            let name = draft::name_of(&file.to_string_lossy()).and_then(|name| name.parse().ok());
            let Some(name) = name else { continue };
            if let Ok(_lock) = self.lock_machine(&name, Duration::ZERO, &|| false) {
                // Best effort: the directory is hidden, and the next sweep tries again.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    /// Removes a machine's directory atomically. The caller holds the machine's lock.
    pub fn remove(&self, name: &MachineName) -> Result<(), StoreError> {
        let dir = self.machine(name);
        let aside = replace_file::unique_temporary(&dir);
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| StoreError::Remove { path, source }
        };
        match fs::rename(&dir, &aside) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other.map_err(failed(&dir))?,
        }
        // If a file was put in place of the machine's directory, remove that file.
        let result = if aside.is_dir() { fs::remove_dir_all(&aside) } else { fs::remove_file(&aside) };
        result.map_err(failed(&aside))?;
        sync_dir(&self.root.join("machines")).map_err(failed(&dir))
    }
}

/// Returns whether a file or directory exists. A lack of permission is an error.
pub fn is_there(path: &Path) -> Result<bool, StoreError> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(StoreError::Read { path: path.to_owned(), source }),
    }
}

/// Backs up a record in docker-machine's format as `config.json.bak`, because docker-machine cannot read our format.
/// docker-machine makes the same backup when it upgrades a record.
fn keep_legacy(dir: &Path) -> Result<(), StoreError> {
    let config = dir.join(CONFIG);
    let backup = dir.join("config.json.bak");
    let Ok(text) = fs::read(&config) else { return Ok(()) };
    reject_newer(&config, &text)?;
    let is_legacy = version(&text).is_some_and(|version| version < CONFIG_VERSION.into());
    if is_legacy { write_atomic(&backup, &text, 0o600) } else { Ok(()) }
}

fn version(record: &[u8]) -> Option<u64> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Header {
        config_version: u64,
    }
    serde_json::from_slice(record).ok().map(|header: Header| header.config_version)
}

fn reject_newer(path: &Path, record: &[u8]) -> Result<(), StoreError> {
    let has_arch = || Record::from_json(record).is_ok_and(|it| it.driver["Arch"].is_string());
    match version(record) {
        Some(found) if found == u64::from(ARCH_CONFIG_VERSION) && has_arch() => Ok(()),
        Some(found) if found > CONFIG_VERSION.into() => {
            Err(StoreError::NewerFormat { path: path.to_owned(), found })
        }
        _ => Ok(()),
    }
}

/// Returns a sort key that compares the numbers in a name by value, as docker-machine does: `w` sorts before `w2`, and
/// `w2` before `w10`.
fn natural_key(name: &MachineName) -> (Vec<(String, Option<(usize, String)>)>, usize, MachineName) {
    let lower = name.as_str().to_lowercase();
    let mut key = Vec::new();
    let mut rest = lower.as_str();
    while !rest.is_empty() {
        let text = rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len());
        let (word, tail) = rest.split_at(text);
        let digits = tail.find(|c: char| !c.is_ascii_digit()).unwrap_or(tail.len());
        let (number, tail) = tail.split_at(digits);
        let value = number.trim_start_matches('0');
        key.push((word.to_owned(), (!number.is_empty()).then(|| (value.len(), value.to_owned()))));
        rest = tail;
    }
    (key, lower.len(), name.clone())
}

#[cfg(test)]
mod tests {
    use machine_types::HostOptions;

    use super::*;

    fn record(name: &str) -> Record {
        Record {
            config_version: CONFIG_VERSION,
            name: name.parse().expect("a name"),
            id: uuid::Uuid::nil(),
            created: "2026-01-01T00:00:00Z".into(),
            progress: Progress::Done,
            driver_name: "none".into(),
            driver: serde_json::json!({"URL": "tcp://127.0.0.1:1"}),
            host_options: HostOptions::default(),
        }
    }

    #[test]
    fn records_come_back_sorted_as_a_person_counts() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(&dir.path().join("new")).expect("a store");
        assert_eq!(store.names().expect("empty"), []);
        for name in ["w10", "W2", "a", "w1", "w", "w01", "w99999999999999999999999"] {
            store.save(&record(name)).expect("saved");
        }
        fs::create_dir(store.root().join("machines/.w9.1.tmp")).expect("a leftover");
        let names: Vec<String> = store.names().expect("names").into_iter().map(String::from).collect();
        assert_eq!(names, ["a", "w", "w1", "w01", "W2", "w10", "w99999999999999999999999"]);
        assert_eq!(store.load(&"a".parse().expect("a name")).expect("loaded"), record("a"));
    }

    #[test]
    fn a_record_with_an_architecture_has_a_version_that_release_0_2_0_refuses() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let mut arm = record("a");
        arm.driver["Arch"] = "arm64".into();
        for _ in 0..2 {
            store.save(&arm).expect("saved");
            assert_eq!(store.load(&arm.name).expect("loaded"), Record { config_version: 5, ..arm.clone() });
        }
    }

    #[test]
    fn docker_machines_own_record_is_kept_beside_ours() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let name: MachineName = "old".parse().expect("a name");
        let text =
            r#"{"ConfigVersion": 3, "Name": "old", "DriverName": "none", "Driver": {"URL": "tcp://h:1"}}"#;
        let directory = store.machine(&name);
        store.make_dir(&directory).expect("a directory");
        fs::write(directory.join(CONFIG), text).expect("written");
        let record = store.load(&name).expect("readable");
        assert_eq!(record.driver["URL"], "tcp://h:1");
        for _ in 0..2 {
            store.save(&record).expect("saved");
        }
        assert_eq!(fs::read_to_string(directory.join("config.json.bak")).expect("a copy"), text);
        assert_eq!(store.load(&name).expect("ours"), record);
    }

    #[test]
    fn the_error_for_an_old_name_has_the_new_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let name = |text: &str| text.parse::<MachineName>().expect("a name");
        store.save(&record("a")).expect("saved");
        store.rename(&name("a"), &name("b")).expect("renamed");
        store.rename(&name("b"), &name("c")).expect("renamed");
        let error = store.load(&name("a")).expect_err("it is gone").to_string();
        assert!(error.contains("called \"c\" now"), "{error}");
        assert_eq!(store.load(&name("c")).expect("there").name, name("c"));
        store.rename(&name("c"), &name("a")).expect("renamed back");
        assert_eq!(store.load(&name("a")).expect("there").name, name("a"));
        store.remove(&name("a")).expect("removed");
        assert!(matches!(store.load(&name("b")), Err(StoreError::NoMachine(_))));
    }

    #[test]
    fn what_killed_processes_left_goes_unless_it_is_worked_on() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        store.save(&record("w.1")).expect("saved");
        for leftover in [".w.1.77.0.tmp", ".busy.78.3.tmp", ".other"] {
            fs::create_dir(dir.path().join("machines").join(leftover)).expect("made");
        }
        let busy =
            store.lock_machine(&"busy".parse().expect("a name"), Duration::ZERO, &|| false).expect("free");
        store.sweep();
        let left = || fs::read_dir(dir.path().join("machines")).expect("there").count();
        assert_eq!(left(), 3);
        drop(busy);
        store.sweep();
        assert_eq!(left(), 2);
    }

    #[test]
    fn a_store_that_one_may_not_read_is_not_empty() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        // A file where a directory should be cannot be listed, not even by root.
        fs::write(dir.path().join("machines"), "").expect("written");
        let name = "w1".parse().expect("a name");
        assert!(matches!(store.has(&name), Err(StoreError::Read { .. })));
        assert!(matches!(store.load(&name), Err(StoreError::Read { .. })));
    }

    #[test]
    fn a_machine_is_removed_even_when_it_is_half_made_or_vanished() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let name = "w1".parse().expect("a name");
        assert!(matches!(store.load(&name), Err(StoreError::NoMachine(_))));
        store.make_dir(&store.machine(&"W1".parse().expect("a name"))).expect("made");
        let similar = store.load(&name).expect_err("there is none");
        assert!(matches!(similar, StoreError::OtherCase { similar, .. } if similar.as_str() == "W1"));
        store.remove(&"W1".parse().expect("a name")).expect("removed");
        store.make_dir(&store.machine(&name)).expect("half made");
        assert!(matches!(store.load(&name), Err(StoreError::Read { .. })));
        store.remove(&name).expect("removed");
        store.remove(&name).expect("removed again");
        assert_eq!(fs::read_dir(dir.path().join("machines")).expect("list").count(), 0);
    }

    #[test]
    fn a_directory_with_half_a_record_is_unrecorded() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let name = "w1".parse().expect("a name");
        assert!(!store.is_unrecorded(&name), "nothing is there");
        let directory = store.machine(&name);
        store.make_dir(&directory).expect("a directory");
        fs::write(directory.join(".config.json.1.0.tmp"), "{").expect("written");
        assert!(store.is_unrecorded(&name));
        fs::write(directory.join("disk.qcow2"), "").expect("written");
        assert!(!store.is_unrecorded(&name));
    }

    #[test]
    fn a_lock_holds_off_another_taker_for_the_named_limit_only() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let name = "w1".parse().expect("a name");
        let held = store.lock_machine(&name, Duration::ZERO, &|| false).expect("free");
        let error = store.lock_machine(&name, Duration::from_millis(30), &|| false).expect_err("held");
        assert!(error.to_string().contains("machine `w1`"), "{error}");
        drop(held);
        store.lock_machine(&name, Duration::ZERO, &|| false).expect("free again");
    }

    #[test]
    fn a_machine_is_being_made_as_long_as_its_maker_holds_on() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let name = "w1".parse().expect("a name");
        assert!(!store.is_announced(&name));
        let maker = store.announce(&name).expect("a lock").expect("the first");
        assert!(store.is_announced(&name));
        assert!(store.announce(&name).expect("a lock").is_none(), "one maker is enough");
        drop(maker);
        assert!(!store.is_announced(&name));
    }
}
