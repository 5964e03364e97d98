//! Finds the mounted ext4 filesystems in which the kernel has found errors. Also defines the files in which PID 1
//! reports a failure or repair of the state disk.
//!
//! The list of mounts does not show errors: Linux 6.12 shuts a damaged filesystem down, but still lists it as writable.
//! Instead, ext4 counts the errors in its superblock until `e2fsck` has repaired the filesystem.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// The file that exists once a machine's state disk has failed. Its one line gives the cause and what happens next.
pub const FAILURE_FILE: &str = "/run/hostos/disk-failed";

/// The file that exists if this boot has repaired the state disk. Its one line begins with [`REPAIRED`].
pub const REPAIR_FILE: &str = "/run/hostos/disk-repaired";

/// The start of the message about a repair, which also appears among the engine's warnings.
pub const REPAIRED: &str = "This boot repaired the state disk";

const EXT4: &str = "/sys/fs/ext4";

/// A mounted filesystem with errors.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damaged {
    /// The filesystem's device, such as `/dev/vda`.
    pub device: String,
    /// The filesystem's first mount point.
    pub mount_point: String,
    /// The number of errors since the filesystem's last check.
    pub count: u64,
    /// The device's `MAJOR:MINOR`.
    number: String,
}

impl Damaged {
    /// Describes the damage, in a phrase that follows the words "the disk of".
    #[must_use]
    pub fn describe(&self) -> String {
        format!("{} has filesystem errors ({} on {})", self.mount_point, self.count, self.device)
    }

    /// Returns whether `directory` is on this filesystem and the kernel no longer writes to the filesystem. Errors
    /// alone do not mean failure: a filesystem that is mounted with `errors=continue` may keep working for years.
    #[must_use]
    pub fn has_failed_at(&self, directory: &Path) -> bool {
        let number = |device| format!("{}:{}", libc::major(device), libc::minor(device));
        if !fs::metadata(directory).is_ok_and(|found| number(found.dev()) == self.number) {
            return false;
        }
        let created = File::options().write(true).custom_flags(libc::O_TMPFILE).open(directory);
        created.is_err_and(|error| matches!(error.raw_os_error(), Some(libc::EIO | libc::EROFS)))
    }
}

/// Lists the filesystems with errors that this process can see, without reading any disk.
#[must_use]
pub fn damaged() -> Vec<Damaged> {
    let entries = fs::read_dir(EXT4).into_iter().flatten().flatten();
    entries.filter_map(|entry| examine(entry.file_name().to_str()?)).collect()
}

fn examine(name: &str) -> Option<Damaged> {
    let count = fs::read_to_string(format!("{EXT4}/{name}/errors_count")).ok()?.trim().parse().ok()?;
    if count == 0 {
        return None;
    }
    let number = fs::read_to_string(format!("/sys/class/block/{name}/dev")).ok()?.trim().to_owned();
    let mounts = fs::read("/proc/self/mountinfo").ok()?;
    let mount_point = mount_point(&String::from_utf8_lossy(&mounts), &number)?;
    Some(Damaged { device: format!("/dev/{name}"), mount_point, count, number })
}

fn mount_point(mounts: &str, number: &str) -> Option<String> {
    let line = mounts.lines().find(|line| line.split(' ').nth(2) == Some(number))?;
    Some(line.split(' ').nth(4)?.replace("\\040", " "))
}

#[test]
fn a_filesystem_is_named_by_its_first_mount() {
    let mounts =
        "30 1 254:16 / /my\\040data rw - ext4 /dev/vdb rw\n31 1 254:16 /a /b rw - ext4 /dev/vdb rw\n";
    assert_eq!(mount_point(mounts, "254:16").as_deref(), Some("/my data"));
    assert_eq!(mount_point(mounts, "254:1"), None);
}
