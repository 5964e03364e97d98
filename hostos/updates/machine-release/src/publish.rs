//! Writes a release source: plain files for any web server, laid out as [`update_core::channel`] describes.
//!
//! The index is written last, so machines never see a release whose files are missing.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use boot_disk::{DiskError, Release};
use hostos_api::Arch;
use hostos_api::manifest::{MANIFEST_FILE, SIGNATURE_FILE};
use hostos_api::update::is_valid_name;
use replace_file::Durability;
use update_core::Version;
use update_core::channel::{Channel, Entry, FORMAT, index_name};

use crate::SigningKey;

/// Why nothing was published.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The channel's name is invalid.
    #[error("`{0}` is not a valid channel name: use letters, digits, dots and hyphens")]
    Name(String),
    /// A file of the source or the release could not be accessed.
    #[error("cannot access {}", .0.display())]
    File(PathBuf, #[source] io::Error),
    /// Another command is publishing to the same release source.
    #[error("another command is publishing to {}; try again when it has finished", .0.display())]
    Busy(PathBuf),
    /// The existing index is damaged or of a later format.
    #[error("{} is not a channel index of format {FORMAT}", .0.display())]
    Index(PathBuf),
    /// The release cannot boot from a disk.
    #[error(transparent)]
    Release(#[from] DiskError),
    /// Another build already has this version. Machines compare only versions, so they would never install the second
    /// build.
    #[error("{} holds another build of this version; publish it with a higher --version", .0.display())]
    VersionTaken(PathBuf),
    /// The version to withdraw is not in the channel.
    #[error("the channel has no release {0}")]
    Unknown(Version),
    /// The requested minimum version is higher than every release in the channel. It is rejected because machines
    /// remember the minimum, so a mistyped value would block all their future updates.
    #[error("the minimum version {0} is higher than every release of the channel")]
    Minimum(Version),
}

/// A channel that is open for changes, with the indexes of all its architectures. Nothing reaches machines before
/// [`Publisher::commit`].
#[derive(Debug)]
pub struct Publisher {
    dir: PathBuf,
    /// The index of each architecture. amd64 always has an index, and other architectures get one with their first
    /// release.
    indexes: BTreeMap<Arch, Channel>,
    now: u64,
    _lock: File,
}

impl Publisher {
    /// Opens or creates the channel `name` in `dir`. `now` is in seconds since 1970.
    pub fn open(dir: &Path, name: &str, now: u64) -> Result<Self, PublishError> {
        if !is_valid_name(name) {
            return Err(PublishError::Name(name.to_owned()));
        }
        let lock = fs::create_dir_all(dir).and_then(|()| File::open(dir)).map_err(at(dir))?;
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(PublishError::Busy(dir.to_owned()));
        }
        let empty = Channel {
            format: FORMAT,
            name: name.to_owned(),
            date: 0,
            expires: None,
            minimum_version: None,
            releases: Vec::new(),
        };
        let mut indexes = BTreeMap::from([(Arch::Amd64, empty)]);
        for arch in Arch::ALL {
            indexes.extend(read_index(dir, index_name(name, arch))?.map(|index| (arch, index)));
        }
        Ok(Self { dir: dir.to_owned(), indexes, now, _lock: lock })
    }

    /// Copies a release into the release source, and returns its index entry so that the caller can adjust it. A
    /// release that is already listed keeps its rollout schedule.
    pub fn add(&mut self, release: &Release, key: &SigningKey) -> Result<&mut Entry, PublishError> {
        release.check_bootable()?;
        // Machines refuse the manifest of an unknown architecture, whichever index lists it.
        let arch = Arch::from_name(release.manifest().arch_name()).unwrap_or_default();
        let entry = Entry {
            version: release.version().clone(),
            flavor: release.manifest().flavor,
            digest: release.id().digest,
            rollout_start: self.now,
            rollout_seconds: 0,
            barrier: false,
        };
        copy(release, &self.dir.join(entry.path_for(arch)), key)?;
        link_without_kernel(&self.dir, &entry, arch)?;
        // A new index has the lifetime and the minimum version of its channel.
        let main = &self.indexes[&Arch::Amd64];
        let empty = Channel { name: index_name(&main.name, arch), releases: Vec::new(), ..main.clone() };
        let releases = &mut self.indexes.entry(arch).or_insert(empty).releases;
        releases.retain(|other| other.path() != entry.path() || other.digest == entry.digest);
        let index = releases.iter().position(|other| other.digest == entry.digest).unwrap_or_else(|| {
            releases.push(entry);
            releases.len() - 1
        });
        Ok(&mut releases[index])
    }

    /// What the channel offers, with the architecture of each release.
    pub fn releases(&self) -> impl Iterator<Item = (Arch, &Entry)> {
        self.indexes.iter().flat_map(|(arch, index)| index.releases.iter().map(|entry| (*arch, entry)))
    }

    /// Stops offering a version, for every architecture. Its files stay, since other channels may list them. If
    /// `version` lacks the kernel suffix and no entry matches it exactly, all builds of that version are withdrawn.
    pub fn withdraw(&mut self, version: &Version) -> Result<(), PublishError> {
        let is_listed = self.releases().any(|(_, entry)| entry.version == *version);
        let is_meant = |entry: &mut Entry| {
            entry.version == *version || (!is_listed && without_kernel(entry) == version.to_string())
        };
        let removed: usize =
            self.indexes.values_mut().map(|index| index.releases.extract_if(.., is_meant).count()).sum();
        if removed == 0 { Err(PublishError::Unknown(version.clone())) } else { Ok(()) }
    }

    /// Sets the minimum version for every architecture, which forbids machines to install older releases.
    pub fn set_minimum(&mut self, version: &Version) -> Result<(), PublishError> {
        if self.releases().all(|(_, entry)| entry.version < *version) {
            return Err(PublishError::Minimum(version.clone()));
        }
        for index in self.indexes.values_mut() {
            index.minimum_version = Some(version.clone());
        }
        Ok(())
    }

    /// Writes the indexes, signed by each key, and returns the index for amd64. The indexes expire after `lifetime`
    /// seconds, which defaults to the previous lifetime.
    pub fn commit(mut self, keys: &[SigningKey], lifetime: Option<u64>) -> Result<Channel, PublishError> {
        for index in self.indexes.values_mut() {
            let lifetime = lifetime.or(index.expires.map(|expires| expires.saturating_sub(index.date)));
            index.date = self.now.max(index.date + 1);
            index.expires = lifetime.map(|lifetime| index.date.saturating_add(lifetime));
            write_index(&self.dir, index, keys)?;
        }
        Ok(self.indexes[&Arch::Amd64].clone())
    }
}

fn read_index(dir: &Path, name: String) -> Result<Option<Channel>, PublishError> {
    let path = dir.join(format!("{name}.json"));
    match fs::read(&path).map(|bytes| serde_json::from_slice::<Channel>(&bytes)) {
        Ok(Ok(index)) if index.format == FORMAT => Ok(Some(Channel { name, ..index })),
        Ok(_) => Err(PublishError::Index(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(PublishError::File(path, error)),
    }
}

fn write_index(dir: &Path, index: &Channel, keys: &[SigningKey]) -> Result<(), PublishError> {
    let text = serde_json::to_string_pretty(index).expect("a channel is plain JSON") + "\n";
    let signatures: String = keys.iter().map(|key| key.sign(text.as_bytes())).collect();
    let [path, signature_file] = ["json", "json.sig"].map(|end| dir.join(format!("{}.{end}", index.name)));
    fs::create_dir_all(path.parent().unwrap_or(dir)).map_err(at(&path))?;
    // While the index is replaced, the old one and the new one are both signed.
    let both = fs::read_to_string(&signature_file).unwrap_or_default() + &signatures;
    replace(&signature_file, both.as_bytes())?;
    replace(&path, text.as_bytes())?;
    replace(&signature_file, signatures.as_bytes())
}

fn copy(release: &Release, target: &Path, key: &SigningKey) -> Result<(), PublishError> {
    let manifest = release.manifest_bytes();
    if fs::read(target.join(MANIFEST_FILE)).is_ok_and(|there| there != manifest) {
        return Err(PublishError::VersionTaken(target.to_owned()));
    }
    fs::create_dir_all(target).map_err(at(target))?;
    for name in release.manifest().files.keys() {
        let source = release.dir().join(name);
        replace(&target.join(name), File::open(&source).map_err(at(&source))?)?;
    }
    replace(&target.join(SIGNATURE_FILE), key.sign(manifest).as_bytes())?;
    replace(&target.join(MANIFEST_FILE), manifest)
}

fn without_kernel(entry: &Entry) -> String {
    entry.version.to_string().split('+').next().unwrap_or_default().to_owned()
}

/// Creates a symlink to a release under its version without the kernel suffix, which is where `rmachine` looks for its
/// image and cloud disks. An existing link is never changed to a later build, because caches treat these files as
/// immutable.
fn link_without_kernel(source: &Path, entry: &Entry, arch: Arch) -> Result<(), PublishError> {
    let dir = source.join(without_kernel(entry));
    let link = dir.join(arch.release_directory(entry.flavor));
    if link.symlink_metadata().is_ok() {
        return Ok(());
    }
    fs::create_dir_all(&dir)
        .and_then(|()| std::os::unix::fs::symlink(format!("../{}", entry.path_for(arch)), &link))
        .map_err(at(&link))
}

/// Replaces a file atomically with one that a web server may read.
fn replace(path: &Path, mut content: impl Read) -> Result<(), PublishError> {
    let fill = |file: &mut File| {
        io::copy(&mut content, file)?;
        file.set_permissions(Permissions::from_mode(0o644))
    };
    replace_file::replace_via(&replace_file::unique_temporary(path), path, 0o644, Durability::OldOrNew, fill)
        .map_err(at(path))
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> PublishError {
    move |error| PublishError::File(path.to_owned(), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_with_different_kernels_are_different_releases() {
        let dir = tempfile::tempdir().unwrap();
        let key = SigningKey::parse(&SigningKey::generate_pem().unwrap()).unwrap();
        let mut publisher = Publisher::open(dir.path(), "stable", 100).unwrap();
        for version in ["1.0.0+6.1.9", "1.0.0+6.1.10", "1.0.0+6.1.11", "1.0.1+6.1.11"] {
            let release =
                boot_disk::testing::release(&dir.path().join("builds").join(version), version).unwrap();
            publisher.add(&release, &key).unwrap();
        }
        assert_eq!(Release::open(&dir.path().join("1.0.0/vm")).unwrap().id().version, "1.0.0+6.1.9");
        for (version, left) in [("1.0.0+6.1.10", 3), ("1.0.0", 1)] {
            publisher.withdraw(&version.parse().unwrap()).unwrap();
            assert_eq!(publisher.releases().count(), left);
        }
    }

    #[test]
    fn each_architecture_has_its_own_index_and_changes_reach_both() {
        let dir = tempfile::tempdir().unwrap();
        let keys = [SigningKey::parse(&SigningKey::generate_pem().unwrap()).unwrap()];
        let amd = boot_disk::testing::release(&dir.path().join("build"), "1.0.0+6.1").unwrap();
        let mut manifest = amd.manifest().clone();
        manifest.set_arch(Arch::Arm64);
        let arm = Release::new(amd.dir(), serde_json::to_vec(&manifest).unwrap()).unwrap();
        for (release, lifetime) in [(&amd, Some(50)), (&arm, None)] {
            let mut publisher = Publisher::open(dir.path(), "stable", 100).unwrap();
            publisher.add(release, &keys[0]).unwrap();
            publisher.commit(&keys, lifetime).unwrap();
        }
        let index = |name: &str| -> Channel {
            serde_json::from_slice(&fs::read(dir.path().join(format!("{name}.json"))).unwrap()).unwrap()
        };
        for (name, path, release) in [("stable", "1.0.0/vm", &amd), ("arm64/stable", "1.0.0/vm-arm64", &arm)]
        {
            let index = index(name);
            assert_eq!((index.name.as_str(), index.expires), (name, Some(151)));
            assert_eq!(index.releases.iter().map(Entry::id).collect::<Vec<_>>(), [release.id()]);
            assert_eq!(Release::open(&dir.path().join(path)).unwrap().id(), release.id());
        }
        let mut publisher = Publisher::open(dir.path(), "stable", 200).unwrap();
        publisher.withdraw(&Version::new(1, 0, 0)).unwrap();
        publisher.commit(&keys, None).unwrap();
        for index in ["stable", "arm64/stable"].map(index) {
            assert_eq!((index.releases.len(), index.expires), (0, Some(250)));
        }
    }

    #[test]
    fn publishing_again_renews_the_index_and_never_replaces_a_build() {
        let dir = tempfile::tempdir().unwrap();
        let keys = [SigningKey::parse(&SigningKey::generate_pem().unwrap()).unwrap()];
        let release = boot_disk::testing::release(&dir.path().join("build"), "1.0.0").unwrap();
        let mut first = Publisher::open(dir.path(), "stable", 100).unwrap();
        assert!(matches!(Publisher::open(dir.path(), "beta", 100), Err(PublishError::Busy(_))));
        first.add(&release, &keys[0]).unwrap().rollout_seconds = 7;
        let first = first.commit(&keys, Some(50)).unwrap();

        let mut second = Publisher::open(dir.path(), "stable", 200).unwrap();
        let rebuilt = Release::new(release.dir(), [release.manifest_bytes(), b"\n"].concat()).unwrap();
        assert!(matches!(second.add(&rebuilt, &keys[0]), Err(PublishError::VersionTaken(_))));
        assert!(matches!(second.set_minimum(&Version::new(10, 0, 0)), Err(PublishError::Minimum(_))));
        second.add(&release, &keys[0]).unwrap();
        assert_eq!(second.commit(&keys, None).unwrap(), Channel { date: 200, expires: Some(250), ..first });
    }
}
