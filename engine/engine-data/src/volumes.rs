//! Implements the local volume driver. A volume is a directory in the data root, and outlives containers. A volume can
//! also specify a filesystem, which is mounted on that directory while the volume is in use.
//!
//! The table of volumes also lists the containers that refer to each volume. A volume can therefore be looked up and
//! referenced in one atomic step. Likewise, one atomic step checks that a volume is unused and removes it.

mod cluster;
mod seed;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fs, io};

use engine_core::timestamp::{self, Nanos};
use engine_core::{Error, mounts};
use engine_host::{clock, random};
use engine_image::dirfd::remove_tree;
use engine_node_api::volumes::{Claim, Mark};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::durable;
pub use crate::volume_mounts::VolumeMountError;
use crate::volume_mounts::VolumeMounts;
pub use cluster::Changed;

/// A volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Volume {
    pub name: String,
    pub created: Nanos,
    pub labels: Option<BTreeMap<String, String>>,
    pub options: Option<BTreeMap<String, String>>,
    /// Whether the user gave the volume no name.
    pub anonymous: bool,
}

impl Volume {
    /// Returns the volume as the API shows it. `root` is [`Volumes::root`].
    pub fn json(&self, root: &Path) -> Value {
        json!({
            "CreatedAt": timestamp::rfc3339(self.created / 1_000_000_000 * 1_000_000_000),
            "Driver": "local",
            "Labels": self.labels,
            "Mountpoint": root.join(&self.name).join("_data"),
            "Name": self.name,
            "Options": self.options,
            "Scope": "local",
        })
    }
}

/// Why a volume could not be made or removed.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("{0}")]
    Invalid(String),
    #[error("get {0}: no such volume")]
    Missing(String),
    #[error("could not write volume {name}")]
    Write {
        name: String,
        #[source]
        source: io::Error,
    },
}

/// All volumes.
pub struct Volumes {
    root: PathBuf,
    all: Mutex<Table>,
    mounts: VolumeMounts,
    /// Held while a volume is [seeded](Volumes::seed).
    seeding: Mutex<()>,
}

#[derive(Default)]
struct Table {
    entries: BTreeMap<String, Entry>,
    /// Records which containers mount which volumes, as (volume name, container ID) pairs. A container counts whether
    /// it is running, stopped or still being created.
    references: BTreeSet<(String, String)>,
    /// The marks of the volumes that users have removed, oldest first.
    removed: Vec<Mark>,
}

impl Table {
    fn containers_of(&self, name: &str) -> Vec<String> {
        let from = self.references.range((name.to_owned(), String::new())..);
        from.take_while(|(volume, _)| volume == name).map(|(_, container)| container.clone()).collect()
    }
}

#[derive(Default)]
struct Entry {
    volume: Volume,
    /// The claim of the cluster that the volume belongs to.
    claim: Option<Claim>,
    /// The container that the volume was created for. Rolling back that container's creation also removes the volume.
    /// If another request names the volume, this field is cleared, so that the volume survives the rollback.
    created_for: Option<String>,
    filling: Arc<Mutex<()>>,
}

impl Volumes {
    /// Reads all volumes and removes those whose creation was interrupted.
    pub fn open(root: PathBuf) -> io::Result<Volumes> {
        fs::create_dir_all(&root)?;
        let mut all = Table { removed: cluster::read_removed(&root), ..Table::default() };
        for entry in fs::read_dir(&root)? {
            let dir = entry?.path();
            if dir.ends_with(cluster::DIRECTORY) {
                continue;
            }
            match durable::read::<Volume>(&dir.join("volume.json")) {
                Ok(Some(volume)) => {
                    let claim = cluster::read_claim(&dir);
                    all.entries.insert(volume.name.clone(), Entry { volume, claim, ..Entry::default() });
                }
                // A directory without `volume.json` is left over from an interrupted creation or removal.
                Ok(None) => remove_tree(&dir)?,
                Err(error) => {
                    tracing::error!(path = %dir.display(), %error, "unreadable volume is left alone")
                }
            }
        }
        Ok(Volumes { root, all: Mutex::new(all), mounts: VolumeMounts::default(), seeding: Mutex::default() })
    }

    /// The directory of all volumes.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The volume with exactly this name.
    pub fn get(&self, name: &str) -> Option<Volume> {
        self.table().entries.get(name).map(|entry| entry.volume.clone())
    }

    /// All volumes, ordered by name.
    pub fn list(&self) -> Vec<Volume> {
        self.table().entries.values().map(|entry| entry.volume.clone()).collect()
    }

    /// The directory that containers mount.
    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.root.join(name).join("_data")
    }

    /// Adds a user to the volume's filesystem, and mounts the filesystem for its first user. Blocks for about a minute
    /// at most.
    pub fn acquire(&self, volume: &Volume, user: &str) -> Result<(), VolumeMountError> {
        volume
            .filesystem()
            .map_or(Ok(()), |mount| self.mounts.acquire(mount, &self.data_dir(&volume.name), user))
    }

    /// Removes a user from all filesystems, and unmounts those that become unused. Blocks for at most a few seconds per
    /// filesystem.
    pub fn release(&self, user: &str) {
        self.mounts.release(user);
    }

    /// Whether [`Volumes::release`] has anything to do.
    pub fn has_user(&self, user: &str) -> bool {
        self.mounts.has_user(user)
    }

    /// Takes over the filesystems that an earlier engine left mounted, given the users of each volume.
    pub fn adopt(&self, mut users: BTreeMap<String, BTreeSet<String>>) {
        for volume in self.list() {
            if let Some(mount) = volume.filesystem() {
                self.mounts.adopt(
                    mount,
                    &self.data_dir(&volume.name),
                    users.remove(&volume.name).unwrap_or_default(),
                );
            }
        }
    }

    /// The bytes that a volume takes in the data root.
    pub fn size(&self, volume: &Volume) -> u64 {
        if volume.has_filesystem() { 0 } else { directory_size(&self.data_dir(&volume.name)) }
    }

    /// Creates a volume unless its name exists. Returns the volume and whether it is new.
    pub fn create(&self, wanted: Volume) -> Result<(Volume, bool), VolumeError> {
        self.create_for(wanted, None)
    }

    /// Creates or finds a volume, and adds a container's reference to it.
    pub fn create_for(
        &self,
        mut wanted: Volume,
        container: Option<&str>,
    ) -> Result<(Volume, bool), VolumeError> {
        let container = container.map(str::to_owned);
        if wanted.name.is_empty() {
            wanted.name = random::id();
            wanted.anonymous = true;
        } else {
            mounts::check_volume_name(&wanted.name).map_err(VolumeError::Invalid)?;
        }
        check_options(&wanted)?;
        let mut all = self.table();
        let reference = container.clone().map(|container| (wanted.name.clone(), container));
        // The new directory has no mark, so the cluster does not take it for the deleted one.
        if all.claim(&wanted.name).is_some() && cluster::is_deleted(&self.root.join(&wanted.name)) {
            all.entries.remove(&wanted.name);
        }
        if let Some(there) = all.entries.get_mut(&wanted.name) {
            if there.created_for != container {
                there.created_for = None;
            }
            let volume = there.volume.clone();
            all.references.extend(reference);
            return Ok((volume, false));
        }
        wanted.created = clock::now();
        let dir = self.root.join(&wanted.name);
        let write = || {
            fs::create_dir_all(dir.join("_data"))?;
            durable::write_new(&dir.join("volume.json"), &wanted, &[], &[&self.root])
        };
        write().map_err(|source| VolumeError::Write { name: wanted.name.clone(), source })?;
        all.references.extend(reference);
        let entry = Entry { volume: wanted.clone(), created_for: container, ..Entry::default() };
        all.entries.insert(wanted.name.clone(), entry);
        Ok((wanted, true))
    }

    /// Records that a container refers to the volume `name`. This restores the reference when the container is loaded
    /// from disk.
    pub fn add_reference(&self, name: &str, container: &str) {
        self.table().references.insert((name.to_owned(), container.to_owned()));
    }

    /// Drops the reference of a removed container to a volume.
    pub fn remove_reference(&self, name: &str, container: &str) {
        self.table().references.remove(&(name.to_owned(), container.to_owned()));
    }

    /// The IDs of the containers that refer to a volume, in order.
    pub fn references(&self, name: &str) -> Vec<String> {
        self.table().containers_of(name)
    }

    /// Undoes [`Volumes::create_for`] after a container's creation failed. Removes the volumes that only this container
    /// requested.
    pub fn roll_back(&self, container: &str) {
        for Volume { name, .. } in self.list() {
            let mut all = self.table();
            all.references.remove(&(name.clone(), container.to_owned()));
            if all.entries.get(&name).is_some_and(|entry| entry.created_for.as_deref() == Some(container))
                && let Err(error) = self.erase(all, &name)
            {
                tracing::warn!(volume = %name, %error, "could not remove the volume");
            }
        }
    }

    /// Runs `fill` under a per-volume lock, so that it never sees a volume that another caller is still filling.
    pub fn fill_alone<T>(&self, name: &str, fill: impl FnOnce() -> T) -> T {
        let filling = self.table().entries.get(name).map(|entry| entry.filling.clone()).unwrap_or_default();
        let _turn = filling.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        fill()
    }

    /// Removes a volume like [`Volumes::remove`], but reports a conflict if a service or a container refers to it. If
    /// `wanted` returns false for the volume, it is reported as not found.
    pub fn remove_unused(&self, name: &str, wanted: &dyn Fn(&Volume) -> bool) -> Result<(), Error> {
        let mut all = self.table();
        if !all.entries.get(name).is_some_and(|entry| wanted(&entry.volume)) {
            return Err(VolumeError::Missing(name.to_owned()).into());
        }
        if let Some(claim) = all.claim(name).filter(|claim| !claim.users.is_empty()) {
            let noun = if claim.users.len() == 1 { "service" } else { "services" };
            let services = Vec::from_iter(claim.users.iter().cloned()).join(", ");
            return Err(Error::conflict(format!("remove {name}: volume is in use by the {noun} {services}")));
        }
        let containers = all.containers_of(name).join(", ");
        if !containers.is_empty() {
            return Err(Error::conflict(format!("remove {name}: volume is in use - [{containers}]")));
        }
        self.note_removal(&mut all, name);
        Ok(self.erase(all, name)?)
    }

    /// Removes a volume and its directory. If the volume mounts a filesystem, the data on that filesystem is kept. The
    /// caller must ensure that the volume is unused.
    pub fn remove(&self, name: &str) -> Result<(), VolumeError> {
        self.erase(self.table(), name)
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.all.lock().expect("no code panics holding it")
    }

    fn erase(&self, mut all: MutexGuard<'_, Table>, name: &str) -> Result<(), VolumeError> {
        if all.entries.get(name).ok_or_else(|| VolumeError::Missing(name.to_owned()))?.volume.has_filesystem()
        {
            let target = self.data_dir(name);
            self.mounts.remove_mount_point(&target).map_err(|_| {
                VolumeError::Invalid(format!(
                    "remove {name}: a filesystem is still mounted on {}",
                    target.display()
                ))
            })?;
        }
        all.entries.remove(name);
        let dir = self.root.join(name);
        // Remove `volume.json` first. Once it is gone, the engine's next start deletes any remaining files.
        let removed = fs::remove_file(dir.join("volume.json")).and_then(|()| {
            // Move the directory to a name that no volume can have. The lock on the volume table can then be released,
            // so that containers need not wait while the files are deleted.
            let aside = self.root.join(format!(".removed-{}", random::id()));
            if fs::rename(&dir, &aside).is_err() {
                // The rename can fail on a full disk, so delete the directory in place.
                return remove_tree(&dir);
            }
            drop(all);
            remove_tree(&aside)
        });
        match removed {
            // Another process has already removed the files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            done => done.map_err(|source| VolumeError::Write { name: name.to_owned(), source }),
        }
    }
}

/// Validates the local driver's options, which describe a filesystem to mount or a host directory to bind.
fn check_options(volume: &Volume) -> Result<(), VolumeError> {
    let Some(options) = volume.options.as_ref().filter(|o| !o.is_empty()) else { return Ok(()) };
    for key in options.keys() {
        if !matches!(key.as_str(), "type" | "o" | "device" | "size") {
            return Err(VolumeError::Invalid(format!("create {}: invalid option: \"{key}\"", volume.name)));
        }
    }
    let mounted = ["type", "device", "o"].iter().any(|key| options.contains_key(*key));
    let missing = ["device", "type"].into_iter().find(|key| !options.contains_key(*key));
    if let Some(key) = missing
        && mounted
    {
        let what = format!("create {}: missing required option: \"{key}\"", volume.name);
        return Err(VolumeError::Invalid(what));
    }
    // Reject `size` rather than accept a limit that would not be enforced.
    if let Some(size) = options.get("size") {
        return Err(VolumeError::Invalid(match engine_api::size::parse(size) {
            Some(_) => format!("create {}: quota size requested but no quota support", volume.name),
            None => format!("create {}: invalid size: '{size}'", volume.name),
        }));
    }
    Ok(())
}

/// The storage that is mounted in place of a volume's directory, as selected by the volume's options.
#[derive(Debug, PartialEq, Eq)]
pub enum Backing {
    Directory,
    /// A directory of the host, `type=none,o=bind,device=/path`.
    Bind(PathBuf),
    /// `type=tmpfs`, with mount options.
    Tmpfs(String),
    /// Any other type of filesystem.
    Other(String),
}

impl Volume {
    /// Whether the option `o` contains `flag` without a later `opposite`.
    pub fn has_flag(&self, flag: &str, opposite: &str) -> bool {
        let all = self.options.as_ref().and_then(|options| options.get("o"));
        all.and_then(|all| all.split(',').rfind(|one| *one == flag || *one == opposite)) == Some(flag)
    }

    /// Whether a filesystem is mounted on the volume's directory while the volume is in use.
    pub fn has_filesystem(&self) -> bool {
        matches!(self.backing(), Backing::Tmpfs(_) | Backing::Other(_))
    }

    /// Whether the volume's files are on an NFS or CIFS server.
    pub fn is_remote(&self) -> bool {
        self.filesystem().is_some_and(|mount| mount.is_remote())
    }

    fn filesystem(&self) -> Option<fs_mount::Mount> {
        if !self.has_filesystem() {
            return None;
        }
        let options = self.options.as_ref()?;
        let get = |key: &str| options.get(key).map_or("", String::as_str);
        Some(fs_mount::Mount::new(get("device"), get("type"), get("o")))
    }

    /// Interprets the options of the local driver.
    pub fn backing(&self) -> Backing {
        let Some(options) = self.options.as_ref().filter(|o| !o.is_empty()) else {
            return Backing::Directory;
        };
        let get = |key: &str| options.get(key).map_or("", String::as_str);
        let is_bind = get("o").split(',').any(|o| matches!(o, "bind" | "rbind"));
        match get("type") {
            _ if is_bind => Backing::Bind(get("device").into()),
            "tmpfs" => {
                let is_data = |option: &&str| !mounts::is_mount_flag(option);
                Backing::Tmpfs(get("o").split(',').filter(is_data).collect::<Vec<_>>().join(","))
            }
            "" => Backing::Directory,
            other => Backing::Other(other.to_owned()),
        }
    }
}

impl From<VolumeError> for Error {
    fn from(error: VolumeError) -> Error {
        match error {
            VolumeError::Invalid(text) => Error::bad(text),
            VolumeError::Missing(_) => Error::missing(error.to_string()),
            VolumeError::Write { .. } => Error::from_error(&error),
        }
    }
}

/// Returns the total size of the files below a directory, skipping anything unreadable.
pub fn directory_size(path: &Path) -> u64 {
    use std::os::fd::AsFd;
    std::fs::File::open(path).and_then(|dir| engine_image::archive::tree_size(dir.as_fd())).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Volume {
        Volume { name: name.into(), ..Volume::default() }
    }

    #[test]
    fn volumes_survive_and_go() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Volumes::open(dir.path().to_owned()).unwrap();
        let volumes = open();
        assert!(volumes.create(named("data")).unwrap().1);
        assert!(!volumes.create(named("data")).unwrap().1);
        let (anonymous, _) = volumes.create(named("")).unwrap();
        assert!(anonymous.anonymous && anonymous.name.len() == 64);
        fs::write(volumes.data_dir("data").join("f"), "x").unwrap();
        fs::create_dir(dir.path().join("half")).unwrap();
        let volumes = open();
        assert_eq!(volumes.list().len(), 2);
        assert!(!dir.path().join("half").exists());
        volumes.remove("data").unwrap();
        assert!(volumes.remove("data").is_err() && !dir.path().join("data").exists());
        fs::remove_dir_all(dir.path().join(&anonymous.name)).unwrap();
        volumes.remove(&anonymous.name).unwrap();
    }

    #[test]
    fn a_failed_container_takes_along_only_what_no_other_request_has_named() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(dir.path().to_owned()).unwrap();
        for name in ["own", "own", "requested", "shared"] {
            volumes.create_for(named(name), Some("failed")).unwrap();
        }
        volumes.create(named("requested")).unwrap();
        volumes.create_for(named("shared"), Some("other")).unwrap();
        volumes.roll_back("failed");
        let remove = |name| volumes.remove_unused(name, &|_| true).map_err(|error| error.message);
        assert_eq!(remove("own").unwrap_err(), "get own: no such volume");
        assert_eq!(remove("shared").unwrap_err(), "remove shared: volume is in use - [other]");
        volumes.remove_reference("shared", "other");
        assert_eq!((remove("requested"), remove("shared")), (Ok(()), Ok(())));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn names_and_options_are_checked() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(dir.path().to_owned()).unwrap();
        assert!(volumes.create(named("a/b")).is_err());
        assert!(volumes.create(named("..")).is_err());
        let mut v = named("vv");
        v.options = Some([("foo".to_owned(), "x".to_owned())].into());
        assert!(volumes.create(v.clone()).is_err());
        for options in [&[("type", "tmpfs")][..], &[("o", "bind")], &[("device", "/srv")], &[("size", "1g")]]
        {
            v.options = Some(options.iter().map(|(k, o)| ((*k).to_owned(), (*o).to_owned())).collect());
            assert!(volumes.create(v.clone()).is_err(), "{options:?}");
        }
        v.options = Some(
            [("type", "none"), ("o", "bind"), ("device", "/srv")]
                .map(|(a, b)| (a.to_owned(), b.to_owned()))
                .into(),
        );
        assert_eq!(volumes.create(v).unwrap().0.backing(), Backing::Bind("/srv".into()));
    }
}
