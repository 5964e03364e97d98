//! System calls on paths that are relative to an open directory.

use std::ffi::{CStr, OsStr, c_long};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Uid};
use rustix::io::Errno;

use super::{CWD, check};

/// Treats the directory as the root, so that `..` and absolute links resolve inside it.
pub const RESOLVE_IN_ROOT: u64 = 0x10;
/// Rejects paths that would leave the directory.
pub const RESOLVE_BENEATH: u64 = 0x08;
/// Rejects magic links such as `/proc/PID/fd/N`.
pub const RESOLVE_NO_MAGICLINKS: u64 = 0x02;
pub const RESOLVE_NO_SYMLINKS: u64 = 0x04;
pub const RESOLVE_NO_XDEV: u64 = 0x01;

/// Opens `path` below `dir` under the given `RESOLVE_*` rules; `O_CLOEXEC` is added.
pub fn openat2(
    dir: BorrowedFd<'_>,
    path: impl AsRef<Path>,
    flags: i32,
    mode: u32,
    resolve: u64,
) -> io::Result<OwnedFd> {
    let flags = OFlags::from_bits_retain(flags.cast_unsigned()) | OFlags::CLOEXEC;
    let mode = Mode::from_bits_retain(mode);
    let resolve = ResolveFlags::from_bits_retain(resolve);
    loop {
        match rustix::fs::openat2(dir, path.as_ref(), flags, mode, resolve) {
            // The kernel requires a retry when a rename raced with a `..`.
            Err(Errno::AGAIN | Errno::INTR) => {}
            done => return Ok(done?),
        }
    }
}

pub fn fchdir(dir: BorrowedFd<'_>) -> io::Result<()> {
    Ok(rustix::process::fchdir(dir)?)
}

pub fn mkdirat(dir: BorrowedFd<'_>, name: impl AsRef<OsStr>, mode: u32) -> io::Result<()> {
    Ok(rustix::fs::mkdirat(dir, name.as_ref(), Mode::from_raw_mode(mode))?)
}

pub fn mknodat(dir: BorrowedFd<'_>, name: &str, mode: u32, device: u64) -> io::Result<()> {
    let file_type = match mode & libc::S_IFMT {
        0 => FileType::RegularFile,
        bits => FileType::from_raw_mode(bits),
    };
    Ok(rustix::fs::mknodat(dir, name, file_type, Mode::from_raw_mode(mode), device)?)
}

pub fn symlinkat(to: &str, dir: BorrowedFd<'_>, name: &str) -> io::Result<()> {
    Ok(rustix::fs::symlinkat(to, dir, name)?)
}

pub(crate) fn readlinkat(dir: BorrowedFd<'_>, name: &OsStr) -> io::Result<PathBuf> {
    let buffer = Vec::<u8>::with_capacity(libc::PATH_MAX as usize);
    let target = rustix::fs::readlinkat(dir, name, buffer)?;
    Ok(OsStr::from_bytes(target.as_bytes()).into())
}

pub fn chownat(dir: BorrowedFd<'_>, name: &str, uid: u32, gid: u32) -> io::Result<()> {
    let mut flags = AtFlags::SYMLINK_NOFOLLOW;
    flags.set(AtFlags::EMPTY_PATH, name.is_empty());
    // Callers may pass `u32::MAX` to leave an ID unchanged.
    let owner = Uid::from_raw_unchecked(uid);
    let group = Gid::from_raw_unchecked(gid);
    Ok(rustix::fs::chownat(dir, name, Some(owner), Some(group), flags)?)
}

pub fn fstat(fd: BorrowedFd<'_>) -> io::Result<libc::stat> {
    // SAFETY: all-zero is a valid stat.
    let mut stat: libc::stat = unsafe { std::mem::zeroed() };
    // SAFETY: stat is a valid place to write.
    check(c_long::from(unsafe { libc::fstat(fd.as_raw_fd(), &raw mut stat) }))?;
    Ok(stat)
}

/// Returns the magic number of the file system `fd` lives on.
pub fn file_system_magic(fd: BorrowedFd<'_>) -> io::Result<i64> {
    Ok(rustix::fs::fstatfs(fd)?.f_type)
}

/// Checks that the effective user may execute this file.
pub fn may_execute(path: &CStr) -> io::Result<()> {
    Ok(rustix::fs::accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS)?)
}
