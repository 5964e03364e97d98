//! What a machine stores about its copy of one volume.
//!
//! | path | content |
//! | --- | --- |
//! | `/var/lib/replicated-volumes/ID/copy-N/` | the copy with the number N |
//! | `/var/lib/replicated-volumes/ID/orphaned` | empty; it is as old as the absence of the volume's record |
//! | `/var/lib/replicated-volumes/ID/generation` | the highest generation of the record that the machine has seen |
//! | `/run/replicated-volumes/ID/attachment.json` | an [`Attachment`], which lasts as long as the kernel's state |
//! | `/run/replicated-volumes/by-name/NAME` | a link to the device, while this machine is the primary |

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use drbd_device::RUN_DIRECTORY;
use replace_file::{Durability, replace};
use replication_core::{DEVICES, Record};
use serde::{Deserialize, Serialize};

const DIRECTORY: &str = "/var/lib/replicated-volumes";

/// What has happened since the copy was attached to DRBD.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attachment {
    pub(crate) id: String,
    pub(crate) minor: u16,
    pub(crate) joined: u64,
    pub(crate) cut: u64,
    /// This machine's and the peer's address in the latest connection.
    pub(crate) ends: Option<[Ipv6Addr; 2]>,
    /// Whether a flush has failed. DRBD does not notice that.
    pub(crate) has_failed: bool,
    /// The size to which the filesystem was grown.
    pub(crate) filesystem: u64,
}

/// The files of one volume.
pub(crate) struct Files {
    directory: PathBuf,
    run_directory: PathBuf,
}

/// Whether a record's id and name are fit to be parts of paths and command lines.
pub(crate) fn is_valid(record: &Record) -> bool {
    let is_id = !record.id.is_empty() && record.id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_id
        && record.name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && !record.name.contains('/')
}

pub(crate) fn has_directory(id: &str) -> bool {
    Path::new(DIRECTORY).join(id).exists()
}

/// The ids of the volumes that have been used since the boot.
pub(crate) fn active_ids() -> Vec<String> {
    names_in(RUN_DIRECTORY)
}

/// The ids of the volumes that have a directory on the disk.
pub(crate) fn stored_ids() -> Vec<String> {
    names_in(DIRECTORY)
}

fn names_in(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Makes the volume's name lead to `device`, or stops it from doing so.
pub(crate) fn set_link(name: &str, device: &Path, is_wanted: bool) -> io::Result<()> {
    let link = Path::new(DEVICES).join(name);
    let is_there = fs::read_link(&link).is_ok_and(|target| target == device);
    if is_there == is_wanted {
        return Ok(());
    }
    unless_missing(fs::remove_file(&link))?;
    if is_wanted {
        fs::create_dir_all(DEVICES)?;
        std::os::unix::fs::symlink(device, link)?;
    }
    Ok(())
}

impl Files {
    pub(crate) fn of(id: &str) -> Self {
        Self { directory: Path::new(DIRECTORY).join(id), run_directory: Path::new(RUN_DIRECTORY).join(id) }
    }

    pub(crate) fn copy(&self, number: u64) -> PathBuf {
        self.directory.join(format!("copy-{number}"))
    }

    /// Returns the number of the copy on the disk, or 0 if there is none.
    pub(crate) fn present_copy(&self) -> u64 {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let numbers =
            entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix("copy-")?.parse().ok());
        numbers.max().unwrap_or(0)
    }

    /// The directory in which a copy is prepared.
    pub(crate) fn draft(&self) -> PathBuf {
        self.directory.join("draft")
    }

    /// Makes the draft the copy with this number.
    pub(crate) fn install_draft(&self, number: u64) -> io::Result<()> {
        fs::File::open(self.draft())?.sync_all()?;
        fs::rename(self.draft(), self.copy(number))?;
        self.directory.ancestors().take(3).try_for_each(|directory| fs::File::open(directory)?.sync_all())
    }

    /// Creates the directories, with an empty draft.
    pub(crate) fn begin_draft(&self) -> io::Result<()> {
        self.discard_draft()?;
        fs::create_dir_all(&self.run_directory)?;
        fs::create_dir_all(self.draft())
    }

    pub(crate) fn discard_draft(&self) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(self.draft()))
    }

    /// Deletes a copy. A rename comes first, so that a power cut leaves no half of it.
    pub(crate) fn delete_copy(&self, number: u64) -> io::Result<()> {
        self.discard_draft()?;
        fs::rename(self.copy(number), self.draft())?;
        self.discard_draft()
    }

    /// Returns since when the volume has had no record, which is now if that has not been noted before.
    pub(crate) fn orphaned_since(&self) -> io::Result<SystemTime> {
        let note = self.directory.join("orphaned");
        fs::OpenOptions::new().append(true).create(true).open(note)?.metadata()?.modified()
    }

    pub(crate) fn forget_orphaning(&self) -> io::Result<()> {
        unless_missing(fs::remove_file(self.directory.join("orphaned")))
    }

    pub(crate) fn generation(&self) -> u64 {
        let text = fs::read_to_string(self.directory.join("generation")).unwrap_or_default();
        text.trim().parse().unwrap_or(0)
    }

    pub(crate) fn set_generation(&self, generation: u64) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        replace(&self.directory.join("generation"), format!("{generation}\n"), 0o600, Durability::Synced)
    }

    /// Reads the attachment, whose id is empty if there is none.
    pub(crate) fn attachment(&self) -> Attachment {
        let text = fs::read(self.run_directory.join("attachment.json")).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    pub(crate) fn set_attachment(&self, attachment: &Attachment) -> io::Result<()> {
        fs::create_dir_all(&self.run_directory)?;
        let path = self.run_directory.join("attachment.json");
        replace(&path, serde_json::to_vec(attachment)?, 0o600, Durability::Unsynced)
    }

    /// Deletes the directories, unless they hold a copy.
    pub(crate) fn clean_up(&self) -> io::Result<()> {
        if self.present_copy() != 0 {
            return Ok(());
        }
        unless_missing(fs::remove_dir_all(&self.run_directory))?;
        unless_missing(fs::remove_dir_all(&self.directory))
    }
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
