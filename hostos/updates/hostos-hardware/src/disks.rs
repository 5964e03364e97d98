//! Lists the computer's disks and their contents, without mounting them.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use boot_disk::device::Device;
use boot_disk::{BootDisk, DiskError, Medium, installer};
use install_api::takeover::DRIVERS_IN_ROOT;
use install_api::{Content, Disk};
use update_core::paths;

use crate::{boot_drivers, entries_with, text};

const CLASS: &str = "/sys/block";
/// The number of bytes read at each offset when a disk is sampled for data. This is enough to include the superblock of
/// any filesystem that starts at that offset.
const SAMPLE: usize = 128 << 10;

pub(crate) fn all() -> Vec<Disk> {
    let mut names = entries_with(Path::new(CLASS), "device");
    // The hidden ones are the single paths to an NVMe namespace.
    names.retain(|name| text(format!("{CLASS}/{name}/hidden")) != "1");
    names.retain(|name| !name.starts_with("sr") && !name.starts_with("fd"));
    names.iter().map(|name| describe(&Path::new("/dev").join(name))).filter(|disk| disk.size > 0).collect()
}

/// Returns whether `device` is a physical disk, which firmware may be able to see. Files, loop devices and the like do
/// not count.
#[must_use]
pub fn is_physical(device: &Path) -> bool {
    device.starts_with("/dev") && in_sysfs(device).join("device").exists()
}

/// Whether the disk is removable or attached by USB.
#[must_use]
pub fn is_removable(device: &Path) -> bool {
    let directory = fs::canonicalize(in_sysfs(device)).unwrap_or_else(|_| in_sysfs(device));
    text(directory.join("removable")) == "1" || directory.to_string_lossy().contains("/usb")
}

/// Returns whether `device` is the medium that the installer booted from. `command_line` is the installer's kernel
/// command line.
#[must_use]
pub fn is_installer_medium(device: &Path, command_line: &str) -> bool {
    installer::booted_label(command_line)
        .is_some_and(|label| block_devices::probe(device).is_ok_and(|found| found.label == label))
}

fn describe(device: &Path) -> Disk {
    let directory = in_sysfs(device);
    let is_installer = is_installer_medium(device, &text("/proc/cmdline"));
    let mut links = block_devices::links_of(device);
    links.retain(|link| link.starts_with("by-id/") || link.starts_with("by-path/"));
    let mut disk = Disk::default();
    disk.path = device.display().to_string();
    disk.ids = links.iter().map(|link| format!("/dev/disk/{link}")).collect();
    disk.size = text(directory.join("size")).parse::<u64>().unwrap_or(0) * 512;
    // Memory cards have a name instead of a model.
    disk.model = text(directory.join("device/model")) + text(directory.join("device/name")).as_str();
    disk.removable = is_removable(device);
    disk.boot_medium = is_installer || fs::read_link(paths::BOOT_DISK).is_ok_and(|own| own == device);
    if let Some(drivers) = boot_drivers::read(Path::new(DRIVERS_IN_ROOT)) {
        disk.missing_drivers = boot_drivers::missing(device, &drivers);
    }
    disk.has_boot_code = has_boot_code(device);
    (disk.content, disk.detail) = if is_installer {
        (Content::Unusable, "it holds the installer".to_owned())
    } else if text(directory.join("ro")) == "1" {
        (Content::Unusable, "it is read-only".to_owned())
    } else {
        content(device).unwrap_or_else(|error| (Content::Unusable, error.to_string()))
    };
    disk
}

/// Looks for a master boot record that has more than a partition table.
fn has_boot_code(path: &Path) -> bool {
    const CODE_SIZE: usize = 440;
    let mut sector = [0; 512];
    let read = fs::File::open(path).and_then(|mut disk| disk.read_exact(&mut sector));
    read.is_ok() && sector.ends_with(&[0x55, 0xaa]) && sector[..CODE_SIZE] != [0; CODE_SIZE]
}

/// Classifies a disk's contents. This check is more thorough than the one in `hostos install`, because a disk that is
/// reported as empty here is overwritten without confirmation.
fn content(path: &Path) -> Result<(Content, String), DiskError> {
    let device = Device::open(path)?;
    Ok(match boot_disk::inspect(&device)? {
        boot_disk::Content::Blank if has_unlabelled_data(&device)? => {
            (Content::Data, "no partition table".to_owned())
        }
        boot_disk::Content::Blank => (Content::Empty, String::new()),
        boot_disk::Content::Data => (Content::Data, filesystems(path)),
        boot_disk::Content::Installed => {
            let release = BootDisk::open(device).and_then(|disk| disk.release(disk.state()?.good));
            (Content::Installation, release.map_or("damaged".to_owned(), |release| release.id().version))
        }
    })
}

/// Checks whether a disk with a blank first sector holds data. It samples the offsets where partitions usually begin,
/// and others across the whole disk.
fn has_unlabelled_data(disk: &impl Medium) -> io::Result<bool> {
    let has_data = |offset| disk.read_at(SAMPLE, offset).map(|bytes| bytes != vec![0; SAMPLE]);
    // On a disk that `inspect` found blank, data at the start is the mark of an interrupted installation.
    if has_data(0)? {
        return Ok(false);
    }
    let mebibytes = disk.size() >> 20;
    let near_start = (0..10).map(|power| 1 << power);
    let spread = (1..32).map(|part| mebibytes * part / 32);
    for mebibyte in near_start.chain(spread).filter(|mebibyte| *mebibyte < mebibytes) {
        if has_data(mebibyte << 20)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn filesystems(disk: &Path) -> String {
    let partitions = entries_with(&in_sysfs(disk), "partition");
    let mut parts = match partitions.len() {
        0 => Vec::new(),
        1 => vec!["1 partition".to_owned()],
        count => vec![format!("{count} partitions")],
    };
    for device in partitions.iter().map(|name| Path::new("/dev").join(name)).chain([disk.to_owned()]) {
        let found = block_devices::probe(&device).unwrap_or_default();
        if !found.label.is_empty() {
            parts.push(format!("{} `{}`", found.format, found.label));
        } else if !found.format.is_empty() {
            parts.push(found.format);
        }
    }
    parts.join(", ")
}

pub(crate) fn in_sysfs(device: &Path) -> PathBuf {
    Path::new(CLASS).join(device.file_name().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn a_disk_that_has_lost_its_partition_table_is_not_empty() {
        for offset in [(1 << 20) + 1080, 16 << 20, 4 << 30] {
            let disk = tempfile::NamedTempFile::new().unwrap();
            disk.as_file().set_len(8 << 30).unwrap();
            assert_eq!(content(disk.path()).unwrap().0, Content::Empty);
            disk.as_file().write_all_at(b"data", offset).unwrap();
            assert_eq!(content(disk.path()).unwrap().0, Content::Data, "{offset}");
        }
    }

    #[test]
    fn only_a_signed_sector_with_code_boots() {
        for (code, signature, boots) in
            [(0xeb, [0x55, 0xaa], true), (0, [0x55, 0xaa], false), (0xeb, [0, 0], false)]
        {
            let disk = tempfile::NamedTempFile::new().unwrap();
            for (bytes, offset) in [(&[code][..], 0), (&b"a partition"[..], 446), (&signature[..], 510)] {
                disk.as_file().write_all_at(bytes, offset).unwrap();
            }
            assert_eq!(has_boot_code(disk.path()), boots, "{code} {signature:?}");
        }
    }
}
