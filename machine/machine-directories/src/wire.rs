//! The messages of FUSE 7.31, as defined in `include/uapi/linux/fuse.h` and with the kernel's field names. Only what
//! the server uses is here.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use hostos_api::directories::{NOTICE_CHANGED, NOTICE_INVALID_NAME};
use rustix::fs::StatxFlags;
use rustix::io::Errno;

use crate::frames::HEADER;
use crate::object::Stat;

/// The opcodes of the kernel's requests.
pub(crate) mod opcode {
    pub(crate) const LOOKUP: u32 = 1;
    pub(crate) const FORGET: u32 = 2;
    pub(crate) const GETATTR: u32 = 3;
    pub(crate) const SETATTR: u32 = 4;
    pub(crate) const READLINK: u32 = 5;
    pub(crate) const SYMLINK: u32 = 6;
    pub(crate) const MKNOD: u32 = 8;
    pub(crate) const MKDIR: u32 = 9;
    pub(crate) const UNLINK: u32 = 10;
    pub(crate) const RMDIR: u32 = 11;
    pub(crate) const RENAME: u32 = 12;
    pub(crate) const LINK: u32 = 13;
    pub(crate) const OPEN: u32 = 14;
    pub(crate) const READ: u32 = 15;
    pub(crate) const WRITE: u32 = 16;
    pub(crate) const STATFS: u32 = 17;
    pub(crate) const RELEASE: u32 = 18;
    pub(crate) const FSYNC: u32 = 20;
    pub(crate) const SETXATTR: u32 = 21;
    pub(crate) const GETXATTR: u32 = 22;
    pub(crate) const LISTXATTR: u32 = 23;
    pub(crate) const REMOVEXATTR: u32 = 24;
    pub(crate) const INIT: u32 = 26;
    pub(crate) const OPENDIR: u32 = 27;
    pub(crate) const READDIR: u32 = 28;
    pub(crate) const RELEASEDIR: u32 = 29;
    pub(crate) const FSYNCDIR: u32 = 30;
    pub(crate) const ACCESS: u32 = 34;
    pub(crate) const CREATE: u32 = 35;
    pub(crate) const INTERRUPT: u32 = 36;
    pub(crate) const DESTROY: u32 = 38;
    pub(crate) const BATCH_FORGET: u32 = 42;
    pub(crate) const FALLOCATE: u32 = 43;
    pub(crate) const READDIRPLUS: u32 = 44;
    pub(crate) const RENAME2: u32 = 45;
    pub(crate) const LSEEK: u32 = 46;
    pub(crate) const COPY_FILE_RANGE: u32 = 47;
    // These opcodes belong to later protocol versions, but the kernel tries them whatever version was negotiated.
    pub(crate) const TMPFILE: u32 = 51;
    pub(crate) const STATX: u32 = 52;
}

/// The capability flags that `INIT` negotiates.
pub(crate) mod ability {
    pub(crate) const ASYNC_READ: u32 = 1;
    pub(crate) const ATOMIC_O_TRUNC: u32 = 1 << 3;
    pub(crate) const BIG_WRITES: u32 = 1 << 5;
    pub(crate) const DONT_MASK: u32 = 1 << 6;
    pub(crate) const AUTO_INVAL_DATA: u32 = 1 << 12;
    pub(crate) const DO_READDIRPLUS: u32 = 1 << 13;
    pub(crate) const PARALLEL_DIROPS: u32 = 1 << 18;
    pub(crate) const POSIX_ACL: u32 = 1 << 20;
    pub(crate) const MAX_PAGES: u32 = 1 << 22;
    pub(crate) const CACHE_SYMLINKS: u32 = 1 << 23;
    pub(crate) const HANDLE_KILLPRIV_V2: u32 = 1 << 28;
}

/// The flags that mark the valid fields of `SETATTR`.
pub(crate) mod set {
    pub(crate) const MODE: u32 = 1;
    pub(crate) const UID: u32 = 1 << 1;
    pub(crate) const GID: u32 = 1 << 2;
    pub(crate) const SIZE: u32 = 1 << 3;
    pub(crate) const ATIME: u32 = 1 << 4;
    pub(crate) const MTIME: u32 = 1 << 5;
    pub(crate) const FH: u32 = 1 << 6;
    pub(crate) const ATIME_NOW: u32 = 1 << 7;
    pub(crate) const MTIME_NOW: u32 = 1 << 8;
    pub(crate) const KILL_SUIDGID: u32 = 1 << 11;
}

/// Flags in the reply to an `OPEN`.
pub(crate) mod opened {
    pub(crate) const DIRECT_IO: u32 = 1;
    pub(crate) const KEEP_CACHE: u32 = 1 << 1;
    pub(crate) const CACHE_DIR: u32 = 1 << 3;
    pub(crate) const NOFLUSH: u32 = 1 << 5;
}

/// A FUSE request: its caller, operation and node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) opcode: u32,
    pub(crate) unique: u64,
    pub(crate) node: u64,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The id of the calling thread.
    pub(crate) pid: u32,
    pub(crate) body: Fields<'a>,
}

impl<'a> Request<'a> {
    /// Parses a message, which must be at least as long as its header.
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, Errno> {
        let mut fields = Fields { rest: message };
        fields.u32()?;
        let opcode = fields.u32()?;
        let unique = fields.u64()?;
        let node = fields.u64()?;
        let uid = fields.u32()?;
        let gid = fields.u32()?;
        let pid = fields.u32()?;
        Ok(Self {
            opcode,
            unique,
            node,
            uid,
            gid,
            pid,
            body: Fields { rest: message.get(HEADER..).ok_or(Errno::INVAL)? },
        })
    }
}

/// A cursor that reads the fields of a message in order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fields<'a> {
    pub(crate) rest: &'a [u8],
}

impl<'a> Fields<'a> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], Errno> {
        let (first, rest) = self.rest.split_first_chunk::<N>().ok_or(Errno::INVAL)?;
        self.rest = rest;
        Ok(*first)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Errno> {
        self.take().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Errno> {
        self.take().map(u64::from_le_bytes)
    }

    /// Reads a NUL-terminated string.
    pub(crate) fn text(&mut self) -> Result<&'a OsStr, Errno> {
        let end = self.rest.iter().position(|byte| *byte == 0).ok_or(Errno::INVAL)?;
        let text = &self.rest[..end];
        self.rest = &self.rest[end + 1..];
        Ok(OsStr::from_bytes(text))
    }

    /// Reads and validates the name of a directory entry. An honest kernel sends only valid names, but the machine is
    /// not trusted.
    pub(crate) fn name(&mut self) -> Result<&'a OsStr, Errno> {
        let name = self.text()?;
        let is_plain = !matches!(name.as_bytes(), b"" | b"." | b"..") && !name.as_bytes().contains(&b'/');
        if is_plain { Ok(name) } else { Err(Errno::INVAL) }
    }
}

/// A reply or notification under construction. The length and result in its header are filled in last.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) buffer: Vec<u8>,
}

/// Bytes of the header of a [`Reply`].
pub(crate) const REPLY_HEADER: usize = 16;

impl Reply {
    pub(crate) fn new() -> Self {
        let mut bytes = Vec::with_capacity(REPLY_HEADER + ENTRY_SIZE + 16);
        bytes.resize(REPLY_HEADER, 0);
        Self { buffer: bytes }
    }

    /// Fills in the header and returns the whole message.
    pub(crate) fn finish(self, code: i32, unique: u64) -> Vec<u8> {
        self.finish_before(0, code, unique)
    }

    /// Finishes the first part of a message whose last `rest` bytes have already been written to the reply buffer.
    pub(crate) fn finish_before(mut self, rest: usize, code: i32, unique: u64) -> Vec<u8> {
        let length =
            u32::try_from(self.buffer.len() + rest).expect("a reply is as short as the request wants");
        self.buffer[..4].copy_from_slice(&length.to_le_bytes());
        self.buffer[4..8].copy_from_slice(&code.to_le_bytes());
        self.buffer[8..16].copy_from_slice(&unique.to_le_bytes());
        self.buffer
    }

    pub(crate) fn u16(&mut self, value: u16) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn u32(&mut self, value: u32) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn u64(&mut self, value: u64) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Appends a `fuse_entry_out` for a file that was looked up.
    pub(crate) fn entry(&mut self, node: u64, validity: Validity, stat: &Stat) {
        self.u64(node);
        self.u64(0); // generation: numbers are never used again
        self.u64(validity.name);
        self.u64(validity.attributes);
        self.u64(0); // nanoseconds of both
        self.stat(stat);
    }

    /// Appends a `fuse_entry_out` without a node, so that the kernel caches the name as missing for `seconds`.
    pub(crate) fn no_entry(&mut self, seconds: u64) {
        self.entry(0, Validity { name: seconds, attributes: 0 }, &Stat::default());
    }

    /// Appends a `fuse_attr_out`.
    pub(crate) fn attributes(&mut self, seconds: u64, stat: &Stat) {
        self.u64(seconds);
        self.u64(0);
        self.stat(stat);
    }

    /// Appends a `fuse_statx_out`.
    pub(crate) fn statx(&mut self, seconds: u64, stat: &Stat) {
        let mut mask = StatxFlags::BASIC_STATS;
        mask.set(StatxFlags::BTIME, stat.identity.born != (0, 0));
        self.u64(seconds);
        self.bytes(&[0; 24]);
        // The zeros are `attributes`. The mode has 16 bits, followed by 16 bits of padding.
        for value in [mask.bits(), 4096, 0, 0, stat.links, stat.uid, stat.gid, stat.mode] {
            self.u32(value);
        }
        for value in [stat.serial, stat.size, stat.blocks, 0] {
            self.u64(value);
        }
        for (seconds, nanoseconds) in [stat.accessed, stat.identity.born, stat.changed, stat.modified] {
            self.u64(seconds.cast_unsigned());
            self.u64(nanoseconds.into());
        }
        self.bytes(&[0; 128]);
    }

    /// Appends a `fuse_open_out`.
    pub(crate) fn opened(&mut self, handle: u64, flags: u32) {
        self.u64(handle);
        self.u32(flags | opened::NOFLUSH);
        self.u32(0);
    }

    /// Appends a `fuse_attr`.
    fn stat(&mut self, stat: &Stat) {
        for value in [stat.serial, stat.size, stat.blocks] {
            self.u64(value);
        }
        let times = [stat.accessed, stat.modified, stat.changed];
        for (seconds, _) in times {
            self.u64(seconds.cast_unsigned());
        }
        for (_, nanoseconds) in times {
            self.u32(nanoseconds);
        }
        // No device is reachable through a mount, so rdev is 0.
        for value in [stat.mode, stat.links, stat.uid, stat.gid, 0, 4096, 0] {
            self.u32(value);
        }
    }

    /// Appends a `fuse_dirent`, padded to a multiple of eight bytes.
    pub(crate) fn directory_entry(&mut self, inode: u64, offset: u64, kind: u32, name: &OsStr) {
        self.u64(inode);
        self.u64(offset);
        self.u32(u32::try_from(name.len()).unwrap_or_default());
        self.u32(kind);
        self.bytes(name.as_bytes());
        self.buffer.resize(self.buffer.len() + padding(name), 0);
    }
}

/// Returns the size in bytes of a [`Reply::directory_entry`] with this name. A preceding [`Reply::entry`] adds
/// `ENTRY_SIZE` bytes.
pub(crate) fn directory_entry_size(name: &OsStr) -> usize {
    24 + name.len() + padding(name)
}
pub(crate) const ENTRY_SIZE: usize = 128;

fn padding(name: &OsStr) -> usize {
    name.len().next_multiple_of(8) - name.len()
}

/// Seconds for which the kernel may cache what a reply says.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Validity {
    pub(crate) name: u64,
    pub(crate) attributes: u64,
}

/// A buffer of FUSE notifications: messages that answer no request.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    pub(crate) buffer: Vec<u8>,
}

impl Notices {
    const INVALID_INODE: i32 = 2;
    const STORE: i32 = 4;

    /// Invalidates a node's attributes. The notification has the offset -1, which keeps cached content, so the kernel
    /// need not wait for any page.
    pub(crate) fn invalidate_attributes(&mut self, node: u64) {
        self.add(Self::INVALID_INODE, &[node, u64::MAX, 0], &[]);
    }

    pub(crate) fn invalidate_name(&mut self, parent: u64, name: &OsStr) {
        self.add(NOTICE_INVALID_NAME, &[parent, name.len() as u64], &[name.as_bytes(), &[0]].concat());
    }

    /// Puts a file's whole content into the kernel's cache.
    pub(crate) fn store(&mut self, node: u64, content: &[u8]) {
        self.add(Self::STORE, &[node, 0, content.len() as u64], content);
    }

    pub(crate) fn changed(&mut self, path: &[u8]) {
        self.add(NOTICE_CHANGED, &[], path);
    }

    fn add(&mut self, code: i32, fields: &[u64], rest: &[u8]) {
        let mut notice = Reply::new();
        fields.iter().for_each(|field| notice.u64(*field));
        notice.bytes(rest);
        self.buffer.extend(notice.finish(code, 0));
    }
}
