//! Writes a release source: plain files for any web server, laid out as [`update_core::channel`] describes.
//!
//! The index is written last, so machines never see a release whose files are missing.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use boot_disk::{DiskError, Release};
use hostos_api::manifest::{MANIFEST_FILE, SIGNATURE_FILE};
use hostos_api::update::is_valid_name;
use update_core::Version;
use update_core::channel::{Channel, Entry, FORMAT};

use crate::SigningKey;

/// Why nothing was published.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The channel's name.
    #[error("`{0}` is not a valid channel name: use letters, digits, dots and hyphens")]
    Name(String),
    /// A file of the source or the release.
    #[error("cannot access {}", .0.display())]
    File(PathBuf, #[source] io::Error),
    /// Another program has the source open.
    #[error("another command is publishing to {}; try again when it has finished", .0.display())]
    Busy(PathBuf),
    /// The existing index is damaged or of a later format.
    #[error("{} is not a channel index of format {FORMAT}", .0.display())]
    Index(PathBuf),
    /// The release cannot boot from a disk.
    #[error(transparent)]
    Release(#[from] DiskError),
    /// Machines compare versions, so they would never take the second build.
    #[error("{} holds another build of this version; publish it with a higher --version", .0.display())]
    VersionTaken(PathBuf),
    /// The version to withdraw.
    #[error("the channel has no release {0}")]
    Unknown(Version),
    /// Machines remember the minimum, so a mistyped one would end all updates.
    #[error("the minimum version {0} is higher than every release of the channel")]
    Minimum(Version),
}

/// A channel that is open for changes. Nothing reaches machines before [`Publisher::commit`].
#[derive(Debug)]
pub struct Publisher {
    dir: PathBuf,
    channel: Channel,
    now: u64,
    _lock: File,
}

impl Publisher {
    /// Opens or begins the channel `name` in `dir`. `now` is in seconds since 1970.
    pub fn open(dir: &Path, name: &str, now: u64) -> Result<Self, PublishError> {
        if !is_valid_name(name) {
            return Err(PublishError::Name(name.to_owned()));
        }
        let lock = fs::create_dir_all(dir).and_then(|()| File::open(dir)).map_err(at(dir))?;
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(PublishError::Busy(dir.to_owned()));
        }
        let path = dir.join(format!("{name}.json"));
        let name = name.to_owned();
        let channel = match fs::read(&path).map(|bytes| serde_json::from_slice::<Channel>(&bytes)) {
            Ok(Ok(channel)) if channel.format == FORMAT => Channel { name, ..channel },
            Ok(_) => return Err(PublishError::Index(path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Channel {
                format: FORMAT,
                name,
                date: 0,
                expires: None,
                minimum_version: None,
                releases: Vec::new(),
            },
            Err(error) => return Err(PublishError::File(path, error)),
        };
        Ok(Self { dir: dir.to_owned(), channel, now, _lock: lock })
    }

    /// Copies a release in, and returns its entry for adjustments. One that is there keeps its rollout.
    pub fn add(&mut self, release: &Release, key: &SigningKey) -> Result<&mut Entry, PublishError> {
        release.check_bootable()?;
        let entry = Entry {
            version: release.version().clone(),
            flavor: release.manifest().flavor,
            digest: release.id().digest,
            rollout_start: self.now,
            rollout_seconds: 0,
            barrier: false,
        };
        copy(release, &self.dir.join(entry.path()), key)?;
        link_without_kernel(&self.dir, &entry)?;
        let releases = &mut self.channel.releases;
        releases.retain(|other| other.path() != entry.path() || other.digest == entry.digest);
        let index = releases.iter().position(|other| other.digest == entry.digest).unwrap_or_else(|| {
            releases.push(entry);
            releases.len() - 1
        });
        Ok(&mut releases[index])
    }

    /// Stops offering a version. Its files stay, since other channels may list them. A version without a kernel
    /// that is not listed as such stands for all of its builds.
    pub fn withdraw(&mut self, version: &Version) -> Result<(), PublishError> {
        let is_listed = self.channel.releases.iter().any(|entry| entry.version == *version);
        let is_meant = |entry: &mut Entry| {
            entry.version == *version || (!is_listed && without_kernel(entry) == version.to_string())
        };
        let removed = self.channel.releases.extract_if(.., is_meant).count();
        if removed == 0 { Err(PublishError::Unknown(version.clone())) } else { Ok(()) }
    }

    /// Forbids older releases.
    pub fn set_minimum(&mut self, version: &Version) -> Result<(), PublishError> {
        if self.channel.releases.iter().all(|entry| entry.version < *version) {
            return Err(PublishError::Minimum(version.clone()));
        }
        self.channel.minimum_version = Some(version.clone());
        Ok(())
    }

    /// Writes the index, signed by each key. It expires after `lifetime` seconds, or after as many as the last did.
    pub fn commit(self, keys: &[SigningKey], lifetime: Option<u64>) -> Result<Channel, PublishError> {
        let mut channel = self.channel;
        let lifetime = lifetime.or(channel.expires.map(|expires| expires.saturating_sub(channel.date)));
        channel.date = self.now.max(channel.date + 1);
        channel.expires = lifetime.map(|lifetime| channel.date.saturating_add(lifetime));
        let text = serde_json::to_string_pretty(&channel).expect("a channel is plain JSON") + "\n";
        let signatures: String = keys.iter().map(|key| key.sign(text.as_bytes())).collect();
        let [index, signature_file] =
            ["json", "json.sig"].map(|end| self.dir.join(format!("{}.{end}", channel.name)));
        // While the index is replaced, the old one and the new one are both signed.
        let both = fs::read_to_string(&signature_file).unwrap_or_default() + &signatures;
        replace(&signature_file, both.as_bytes())?;
        replace(&index, text.as_bytes())?;
        replace(&signature_file, signatures.as_bytes())?;
        Ok(channel)
    }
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

/// `rmachine` looks for its image and for cloud disks under its own version, which names no kernel. That name leads to
/// the first build for good, since caches take these files for immutable.
fn link_without_kernel(source: &Path, entry: &Entry) -> Result<(), PublishError> {
    let dir = source.join(without_kernel(entry));
    let link = dir.join(entry.flavor.name());
    if link.symlink_metadata().is_ok() {
        return Ok(());
    }
    fs::create_dir_all(&dir)
        .and_then(|()| std::os::unix::fs::symlink(format!("../{}", entry.path()), &link))
        .map_err(at(&link))
}

/// Replaces a file atomically with one that a web server may read.
fn replace(path: &Path, mut content: impl Read) -> Result<(), PublishError> {
    let mut write = || {
        let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
        io::copy(&mut content, file.as_file_mut())?;
        file.as_file().set_permissions(Permissions::from_mode(0o644))?;
        file.as_file().sync_all()?;
        file.persist(path).map(drop).map_err(|failure| failure.error)
    };
    write().map_err(at(path))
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
            assert_eq!(publisher.channel.releases.len(), left);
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
