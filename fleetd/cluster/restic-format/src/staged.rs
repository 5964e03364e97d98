//! Keeps chunks on the local disk, so that a pass need not wait for the network. The file has no name, and so disappears
//! with the process.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use crate::Id;
use crate::error::{Error, Result, could_not};
use crate::index::BlobKind;
use crate::lock::Lock;
use crate::pack::{Packer, Payload};

/// How much stays free, up to a twentieth of the disk. The disk also holds the store, logs and other volumes.
const RESERVE_BYTES: u64 = 256 << 20;

pub(crate) struct Staged {
    directory: PathBuf,
    file: File,
    /// The ids and lengths of the chunks, in the order of the file.
    chunks: Vec<(Id, usize)>,
}

impl Staged {
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        let file = rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR);
        let file = file.map_err(could_not("create a file in", directory))?.into();
        Ok(Self { directory: directory.to_owned(), file, chunks: Vec::new() })
    }

    pub(crate) fn add(&mut self, id: Id, chunk: &[u8]) -> Result<()> {
        let disk = rustix::fs::fstatvfs(&self.file).map_err(could_not("measure", &self.directory))?;
        let reserve = RESERVE_BYTES.min(disk.f_blocks * disk.f_frsize / 20);
        // Some filesystems have no size.
        if disk.f_blocks > 0 && disk.f_bavail * disk.f_frsize < reserve + chunk.len() as u64 {
            return Err(Error::DiskFull);
        }
        match self.file.write_all(chunk) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(Error::DiskFull),
            written => written.map_err(could_not("write to", &self.directory))?,
        }
        self.chunks.push((id, chunk.len()));
        Ok(())
    }

    pub(crate) fn upload(mut self, lock: &Lock<'_>, packer: &mut Packer<'_>) -> Result<()> {
        let unreadable = could_not("read the staged changes in", &self.directory);
        self.file.rewind().map_err(&unreadable)?;
        for (id, length) in self.chunks {
            lock.check()?;
            let mut chunk = vec![0; length];
            self.file.read_exact(&mut chunk).map_err(&unreadable)?;
            // A chunk under a wrong id would spoil all later backups too.
            if Id::of(&chunk) != id {
                return Err(unreadable(io::Error::other("the disk has returned other data than it got")));
            }
            packer.add(BlobKind::Data, id, Payload::Plain(chunk))?;
        }
        Ok(())
    }
}
