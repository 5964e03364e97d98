//! The operators of `test` that look at files.

use std::os::unix::fs::MetadataExt as _;

use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::unistd::{AccessFlags, faccessat, getegid, geteuid};
use shell_core::text::number;

use crate::sys;

pub(crate) fn test(letter: u8, path: &[u8]) -> bool {
    let may = |access| faccessat(AT_FDCWD, path, access, AtFlags::AT_EACCESS).is_ok();
    match letter {
        b't' => number(path).is_some_and(sys::fd::is_terminal),
        b'r' => may(AccessFlags::R_OK),
        b'w' => may(AccessFlags::W_OK),
        b'x' => may(AccessFlags::X_OK),
        b'h' | b'L' => sys::path(path).is_symlink(),
        _ => sys::path(path).metadata().is_ok_and(|file| has_property(letter, &file)),
    }
}

fn has_property(letter: u8, file: &std::fs::Metadata) -> bool {
    let kind = file.mode() & libc::S_IFMT;
    match letter {
        b'b' => kind == libc::S_IFBLK,
        b'c' => kind == libc::S_IFCHR,
        b'd' => kind == libc::S_IFDIR,
        b'f' => kind == libc::S_IFREG,
        b'p' => kind == libc::S_IFIFO,
        b'S' => kind == libc::S_IFSOCK,
        b'g' => file.mode() & libc::S_ISGID != 0,
        b'k' => file.mode() & libc::S_ISVTX != 0,
        b'u' => file.mode() & libc::S_ISUID != 0,
        b's' => file.size() > 0,
        b'G' => file.gid() == getegid().as_raw(),
        b'O' => file.uid() == geteuid().as_raw(),
        b'N' => file.modified().ok() > file.accessed().ok(),
        _ => matches!(letter, b'a' | b'e'),
    }
}

/// Evaluates a binary file test. A missing file counts as older than any existing file.
pub(crate) fn compare(left: &[u8], operator: &str, right: &[u8]) -> bool {
    let modified = |path| sys::path(path).metadata().and_then(|file| file.modified()).ok();
    let identity = |path| sys::path(path).metadata().map(|file| (file.dev(), file.ino())).ok();
    match operator {
        "-nt" => modified(left) > modified(right),
        "-ot" => modified(left) < modified(right),
        _ => identity(left).is_some_and(|left| Some(left) == identity(right)),
    }
}
