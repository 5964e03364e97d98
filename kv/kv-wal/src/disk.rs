//! The minimal file operations that the log needs, without caching or retries.

use std::{
    fs::{File, OpenOptions},
    io,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::{Path, PathBuf},
    sync::Arc,
};

/// A directory of files.
pub trait Disk: Send + Sync + 'static {
    /// Lists the names of the directory's files.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file, creating it if `create` is set. A new name is durable only after [`Disk::sync`].
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>>;
    /// Removes a file.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes file creations and removals durable.
    ///
    /// # Errors
    /// Fails if the changes may not be durable.
    fn sync(&self) -> io::Result<()>;
}

/// An open file of the log.
pub trait DiskFile: Send + Sync {
    /// Returns the file's length in bytes.
    ///
    /// # Errors
    /// Fails if the file's length cannot be read.
    fn len(&self) -> io::Result<u64>;
    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// Fails if the file is too short or cannot be read.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `data` at `offset`.
    ///
    /// # Errors
    /// Fails if the write fails, in which case part of the data may have been written.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Extends the file with zeros to `length` bytes, and reserves the disk space.
    ///
    /// # Errors
    /// Fails if there is no room.
    fn allocate(&self, length: u64) -> io::Result<()>;
    /// Truncates the file to `length` bytes.
    ///
    /// # Errors
    /// Fails if the file cannot be truncated.
    fn truncate(&self, length: u64) -> io::Result<()>;
    /// Makes all written data durable.
    ///
    /// # Errors
    /// Fails if the data may not be durable. A failed sync must not be retried.
    fn sync(&self) -> io::Result<()>;
    /// Returns whether the file is empty.
    ///
    /// # Errors
    /// Fails if the file's length cannot be read.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A directory of the file system.
pub struct RealDisk {
    dir: PathBuf,
}

impl RealDisk {
    /// Opens the directory, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn new(dir: &Path) -> io::Result<Self> {
        // A new directory is durable only once its parent directory is synced.
        let above: Vec<&Path> = dir.ancestors().skip(1).take_while(|above| !above.exists()).collect();
        if !dir.exists() {
            std::fs::create_dir_all(dir)?;
            let first = above.last().copied().unwrap_or(dir).parent();
            for made in above.into_iter().chain(first) {
                let listing = if made.as_os_str().is_empty() { Path::new(".") } else { made };
                File::open(listing)?.sync_all()?;
            }
        }
        Ok(Self { dir: dir.to_owned() })
    }
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let names =
            std::fs::read_dir(&self.dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect()
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.dir.join(name);
        Ok(Arc::new(OpenOptions::new().read(true).write(true).create(create).truncate(false).open(path)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.dir.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.dir)?.sync_all()
    }
}

impl DiskFile for File {
    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(data, offset)
    }

    #[allow(unsafe_code, reason = "std has no fallocate")]
    fn allocate(&self, length: u64) -> io::Result<()> {
        let length = libc::off_t::try_from(length).map_err(|_| io::ErrorKind::InvalidInput)?;
        // SAFETY: the descriptor is open for as long as `self` lives, and no memory is passed.
        match unsafe { libc::posix_fallocate(self.as_raw_fd(), 0, length) } {
            0 => Ok(()),
            libc::EOPNOTSUPP | libc::EINVAL => self.set_len(length as u64),
            error => Err(io::Error::from_raw_os_error(error)),
        }
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
