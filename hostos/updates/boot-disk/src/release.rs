//! Reads the release that is to be written to a disk. The caller decides whether to trust its manifest.

mod on_disk;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use hostos_api::manifest::{DISK_INITRAMFS_FILE, FORMAT, MANIFEST_FILE, Manifest};
use hostos_api::update::ReleaseId;
use sha2::{Digest, Sha256};
use update_core::Version;

use crate::{DiskError, Extent};

/// Bytes that are copied or hashed at a time.
pub(crate) const CHUNK: usize = 256 << 10;

/// A valid manifest, and the directory with its files.
#[derive(Clone, Debug)]
pub struct Release {
    dir: PathBuf,
    text: Vec<u8>,
    manifest: Manifest,
    version: Version,
    /// The files' locations, if the release is on a boot disk. `dir` is then that disk's device.
    on_disk: Option<on_disk::Files>,
    /// The directory with the boot loader's files, if they are not with the others.
    loader_dir: Option<PathBuf>,
}

impl Release {
    /// Opens the release in `dir`.
    pub fn open(dir: &Path) -> Result<Self, DiskError> {
        let path = dir.join(MANIFEST_FILE);
        Self::new(dir, fs::read(&path).map_err(|error| DiskError::Read(path, error))?)
    }

    /// The release with the manifest `text`, whose files are or will be in `dir`.
    pub fn new(dir: &Path, text: Vec<u8>) -> Result<Self, DiskError> {
        let invalid = DiskError::Manifest;
        let manifest: Manifest = serde_json::from_slice(&text).map_err(|error| invalid(error.to_string()))?;
        if manifest.format != FORMAT {
            return Err(invalid(format!(
                "it has format {}, and this program reads {FORMAT}",
                manifest.format
            )));
        }
        let is_wrong = |name: &&String| {
            name.starts_with('.') || name.contains('/') || !manifest.files.contains_key(*name)
        };
        if let Some(name) =
            manifest.files.keys().chain([&manifest.kernel, &manifest.initramfs]).find(is_wrong)
        {
            return Err(invalid(format!("`{name}` is not the name of a file in it")));
        }
        let version = manifest
            .version
            .parse()
            .map_err(|_| invalid(format!("`{}` is not a version", manifest.version)))?;
        Ok(Self { dir: dir.to_owned(), text, manifest, version, on_disk: None, loader_dir: None })
    }

    /// Makes the release read its boot loader from `dir`, such as [`crate::loader::DIRECTORY`] if the release is
    /// running. The files there must match the manifest.
    #[must_use]
    pub fn with_loader_in(self, dir: &Path) -> Self {
        Self { loader_dir: Some(dir.to_owned()), ..self }
    }

    /// Returns the directory with the release's files.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the release's manifest, which always lists the kernel and the initramfs.
    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the manifest's bytes, which signatures and digests cover.
    #[must_use]
    pub fn manifest_bytes(&self) -> &[u8] {
        &self.text
    }

    /// Returns the release's version in a comparable form.
    #[must_use]
    pub fn version(&self) -> &Version {
        &self.version
    }

    /// Returns the release's id: its version and its manifest's digest.
    #[must_use]
    pub fn id(&self) -> ReleaseId {
        ReleaseId { version: self.manifest.version.clone(), digest: hex::encode(Sha256::digest(&self.text)) }
    }

    /// Fails if the release is too old to support boot disks. Such a release has no boot loader, and would be unable to
    /// confirm or roll back its own trial boot.
    pub fn check_bootable(&self) -> Result<(), DiskError> {
        self.size_of(DISK_INITRAMFS_FILE).map(drop)
    }

    /// Returns the names of the files that an update needs: the kernel, the small initramfs that the boot loader loads,
    /// and the full initramfs that contains the root filesystem.
    #[must_use]
    pub fn slot_files(&self) -> [&str; 3] {
        [&self.manifest.kernel, DISK_INITRAMFS_FILE, &self.manifest.initramfs]
    }

    pub(crate) fn size_of(&self, name: &str) -> Result<u64, DiskError> {
        let file = self.manifest.files.get(name);
        Ok(file.ok_or_else(|| DiskError::NoLoader(self.manifest.version.clone()))?.size)
    }

    /// Passes a file to `take` in chunks, each with its offset.
    pub(crate) fn stream(
        &self,
        name: &str,
        mut take: impl FnMut(&[u8], u64) -> std::io::Result<()>,
    ) -> Result<(), DiskError> {
        let path = self.dir.join(name);
        let size = self.size_of(name)?;
        let unreadable = |error| DiskError::Read(path.clone(), error);
        let (file, extent) = self.locate(name).map_err(unreadable)?;
        if extent.size != size {
            return Err(DiskError::Damaged(path));
        }
        let mut buffer = vec![0; CHUNK];
        for offset in (0..size).step_by(CHUNK) {
            let chunk = &mut buffer[..CHUNK.min((size - offset) as usize)];
            file.read_exact_at(chunk, extent.start + offset).map_err(unreadable)?;
            take(chunk, offset)?;
        }
        Ok(())
    }

    /// Locates one of the release's files. Returns the open file or device that holds the data, and the byte range to
    /// read from it.
    fn locate(&self, name: &str) -> std::io::Result<(File, Extent)> {
        if let Some(extent) = self.on_disk.as_ref().and_then(|files| files.payload.get(name)) {
            return Ok((File::open(&self.dir)?, *extent));
        }
        let file = File::open(self.dir.join(name))?;
        let size = file.metadata()?.len();
        Ok((file, Extent { start: 0, size }))
    }

    /// Compares a file with the manifest.
    pub(crate) fn verify(&self, name: &str) -> Result<(), DiskError> {
        let mut digest = Sha256::new();
        self.stream(name, |chunk, _| {
            digest.update(chunk);
            Ok(())
        })?;
        if self.matches(name, digest) { Ok(()) } else { Err(DiskError::Damaged(self.dir.join(name))) }
    }

    pub(crate) fn matches(&self, name: &str, digest: Sha256) -> bool {
        self.manifest.files.get(name).is_some_and(|file| file.sha256 == hex::encode(digest.finalize()))
    }

    /// A file of the boot loader, verified and unpacked.
    pub(crate) fn loader(&self, name: &str) -> Result<Vec<u8>, DiskError> {
        if let Some(dir) = &self.loader_dir {
            return Self::new(dir, self.text.clone())?.loader(name);
        }
        if let Some(bytes) = self.on_disk.as_ref().and_then(|files| files.loader.get(name)) {
            return Ok(bytes.clone());
        }
        self.verify(name)?;
        let path = self.dir.join(name);
        File::open(&path).and_then(zstd::decode_all).map_err(|error| DiskError::Read(path, error))
    }
}
