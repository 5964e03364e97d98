//! Reads the header of a qcow2 disk to find the disk's size and whether it depends on other files.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The length of the version 3 header as we write it. Fields that QEMU adds come after it.
const LENGTH: usize = 80;
/// The incompatible-feature bit for a disk that was not closed cleanly. QEMU repairs such a disk.
const DIRTY: u64 = 1;

/// The information in the header of a qcow2 disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskHeader {
    /// The virtual size of the disk in bytes.
    pub size: u64,
    /// Whether the disk is unencrypted and refers to no other file. Check this for an untrusted disk, which could
    /// otherwise refer to any file of this workstation and so expose that file to the machine.
    pub is_alone: bool,
}

impl DiskHeader {
    /// Reads the header of the disk at `path`.
    ///
    /// # Errors
    /// The file cannot be read, or is not a qcow2 disk.
    pub fn read(path: &Path) -> io::Result<Self> {
        let mut bytes = [0; LENGTH];
        File::open(path)?.read_exact(&mut bytes)?;
        let long = |at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let short = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        if &bytes[..4] != b"QFI\xfb" || short(4) != 3 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not a qcow2 disk of version 3"));
        }
        let backing_file = long(8);
        let encryption = short(32);
        let features = long(72);
        let is_alone = backing_file == 0 && encryption == 0 && features & !DIRTY == 0;
        Ok(Self { size: long(24), is_alone })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use boot_disk::MemoryDisk;

    #[test]
    fn a_disk_that_names_other_files_does_not_stand_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("disk.qcow2");
        let mut image = MemoryDisk::new(20_000_000_000).into_qcow2().expect("an image");
        let mut read = |change: Option<(usize, u8)>| {
            if let Some((at, byte)) = change {
                image[at] = byte;
            }
            std::fs::write(&path, &image).expect("written");
            let header = DiskHeader::read(&path);
            if let Some((at, _)) = change {
                image[at] = 0;
            }
            header
        };
        assert_eq!(read(None).expect("ours"), DiskHeader { size: 20_000_000_000, is_alone: true });
        // The offset of a backing file's name, the method of encryption, and a data file.
        for (at, byte) in [(14, 1), (35, 1), (79, 4)] {
            assert!(!read(Some((at, byte))).expect("a header").is_alone, "{at}");
        }
        assert!(read(Some((79, 1))).expect("a header").is_alone, "QEMU repairs it");
        assert!(read(Some((0, 1))).is_err());
        std::fs::write(&path, "short").expect("written");
        assert!(DiskHeader::read(&path).is_err());
    }
}
