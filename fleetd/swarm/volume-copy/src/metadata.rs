//! Reads and sets everything about an inode except a file's contents. ACLs and capabilities are extended attributes.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{
    self, AtFlags, FileType, Gid, Mode, Statx, StatxFlags, Timespec, Timestamps, UTIME_OMIT, Uid, XattrFlags,
};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::tree::descriptor_path;

/// The limit on the total size of one inode's extended attributes.
const ATTRIBUTE_BYTES: usize = 4 << 20;
/// SELinux gives every file this attribute, and does not allow its removal.
const SELINUX_LABEL: &[u8] = b"security.selinux";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Directory,
    File,
    Symlink,
    /// A device, a FIFO or a socket.
    Special,
}

impl Kind {
    pub(crate) fn of(mode: impl Into<u32>) -> Self {
        match FileType::from_raw_mode(mode.into()) {
            FileType::Directory => Self::Directory,
            FileType::RegularFile => Self::File,
            FileType::Symlink => Self::Symlink,
            _ => Self::Special,
        }
    }
}

/// Identifies an inode and its state. No program can set a ctime, and every change of an inode updates it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Stamp {
    device: u32,
    links: u32,
    inode: u64,
    pub(crate) size: u64,
    ctime_nanoseconds: i64,
}

impl Stamp {
    pub(crate) fn of(status: &Statx) -> Self {
        Self {
            device: status.stx_dev_major << 20 | status.stx_dev_minor,
            links: status.stx_nlink,
            inode: status.stx_ino,
            size: status.stx_size,
            ctime_nanoseconds: (status.stx_ctime.tv_sec.wrapping_mul(1_000_000_000))
                .wrapping_add(status.stx_ctime.tv_nsec.into()),
        }
    }
}

/// Returns the status of an entry, or of `directory` itself if the name is empty.
pub fn status(directory: impl AsFd, name: &[u8]) -> rustix::io::Result<Statx> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT | AtFlags::EMPTY_PATH;
    fs::statx(directory, name, flags, StatxFlags::BASIC_STATS)
}

/// An open inode.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Inode<'a> {
    Open(BorrowedFd<'a>),
    /// An `O_PATH` descriptor, which most calls accept only by way of `/proc`.
    Handle(BorrowedFd<'a>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Metadata {
    /// The type and the permissions.
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) size: u64,
    pub(crate) mtime: (i64, u32),
    /// The major and the minor number of a device.
    pub(crate) device: (u32, u32),
    /// The target of a symbolic link.
    pub(crate) target: Vec<u8>,
    pub(crate) attributes: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Metadata {
    pub(crate) fn read(inode: Inode<'_>, status: &Statx) -> io::Result<Self> {
        let target = match (inode, Kind::of(status.stx_mode)) {
            (Inode::Handle(link), Kind::Symlink) => fs::readlinkat(link, "", Vec::new())?.into_bytes(),
            _ => Vec::new(),
        };
        Ok(Self {
            mode: status.stx_mode.into(),
            uid: status.stx_uid,
            gid: status.stx_gid,
            size: status.stx_size,
            mtime: (status.stx_mtime.tv_sec, status.stx_mtime.tv_nsec),
            device: (status.stx_rdev_major, status.stx_rdev_minor),
            target,
            attributes: inode.attributes()?,
        })
    }

    /// Returns whether an inode of this kind can have the metadata. The kernel gives the excluded values other meanings.
    pub(crate) fn is_valid_for(&self, kind: Kind) -> bool {
        let has_owner = self.uid != u32::MAX && self.gid != u32::MAX;
        let is_in_range = self.mtime.1 < 1_000_000_000 && i64::try_from(self.size).is_ok();
        let has_type = FileType::from_raw_mode(self.mode) != FileType::Unknown;
        has_owner && is_in_range && has_type && Kind::of(self.mode) == kind
    }

    /// Sets the metadata. The owner comes first, because changing it clears the setuid bit and the capabilities.
    pub(crate) fn apply(&self, inode: Inode<'_>) -> io::Result<()> {
        let (Inode::Open(descriptor) | Inode::Handle(descriptor)) = inode;
        let uid = Uid::from_raw(self.uid);
        let gid = Gid::from_raw(self.gid);
        fs::chownat(descriptor, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?;
        // Even a new inode can have attributes, since it inherits its directory's default ACL.
        for name in inode.attribute_names()? {
            if name != SELINUX_LABEL && self.attributes.iter().all(|(kept, _)| *kept != name) {
                inode.remove_attribute(&name)?;
            }
        }
        for (name, value) in &self.attributes {
            inode.set_attribute(name, value)?;
        }
        let mode = Mode::from_raw_mode(self.mode);
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: self.mtime.0, tv_nsec: self.mtime.1.into() },
        };
        match inode {
            Inode::Open(file) => {
                fs::fchmod(file, mode)?;
                fs::futimens(file, &times)?;
            }
            Inode::Handle(handle) => {
                if Kind::of(self.mode) != Kind::Symlink {
                    fs::chmod(descriptor_path(handle), mode)?;
                }
                fs::utimensat(fs::CWD, descriptor_path(handle), &times, AtFlags::empty())?;
            }
        }
        Ok(())
    }
}

impl Inode<'_> {
    /// Returns the names and values of the extended attributes.
    pub fn attributes(self) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut attributes = Vec::new();
        let mut bytes = 0;
        for name in self.attribute_names()? {
            let value = read_value(|buffer| match self {
                Self::Open(file) => fs::fgetxattr(file, &name[..], buffer),
                Self::Handle(handle) => fs::getxattr(descriptor_path(handle), &name[..], buffer),
            });
            // The attribute was removed after it was listed.
            if value == Err(Errno::NODATA) {
                continue;
            }
            let value = value?;
            bytes += value.len();
            if bytes > ATTRIBUTE_BYTES {
                return Err(io::Error::other("its extended attributes are larger than 4 MiB"));
            }
            attributes.push((name, value));
        }
        Ok(attributes)
    }

    fn attribute_names(self) -> rustix::io::Result<Vec<Vec<u8>>> {
        let list = read_value(|buffer| match self {
            Self::Open(file) => fs::flistxattr(file, buffer),
            Self::Handle(handle) => fs::listxattr(descriptor_path(handle), buffer),
        });
        if list == Err(Errno::NOTSUP) {
            return Ok(Vec::new());
        }
        Ok(list?.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(<[u8]>::to_vec).collect())
    }

    fn set_attribute(self, name: &[u8], value: &[u8]) -> rustix::io::Result<()> {
        match self {
            Self::Open(file) => fs::fsetxattr(file, name, value, XattrFlags::empty()),
            Self::Handle(handle) => fs::setxattr(descriptor_path(handle), name, value, XattrFlags::empty()),
        }
    }

    fn remove_attribute(self, name: &[u8]) -> rustix::io::Result<()> {
        match self {
            Self::Open(file) => fs::fremovexattr(file, name),
            Self::Handle(handle) => fs::removexattr(descriptor_path(handle), name),
        }
    }
}

/// Reads an attribute or a list of names, with a small buffer and then with the largest that the kernel fills.
fn read_value(call: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
    let mut small = [0; 256];
    match call(&mut small) {
        Err(Errno::RANGE) => {
            let mut large = vec![0; 64 << 10];
            let length = call(&mut large)?;
            Ok(large[..length].to_vec())
        }
        length => Ok(small[..length?].to_vec()),
    }
}
