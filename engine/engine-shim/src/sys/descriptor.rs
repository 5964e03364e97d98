//! System calls to duplicate, read, write and poll file descriptors, and to create pipes.

use std::ffi::c_long;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

use rustix::fs::{MemfdFlags, OFlags, SealFlags};
use rustix::pipe::PipeFlags;

use super::{check, fstat};

/// Sets close-on-exec on descriptor `first` and all higher descriptors.
pub fn close_on_exec_from(first: u32) -> io::Result<()> {
    // SAFETY: only sets a flag; nothing is closed now.
    check(unsafe { libc::syscall(libc::SYS_close_range, first, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) })
        .map(drop)
}

/// Duplicates `fd` to descriptor `number`, which stays open across exec.
pub fn dup_to(fd: BorrowedFd<'_>, number: RawFd) -> io::Result<()> {
    // SAFETY: callers replace only the standard streams, or a number in a table that they have just unshared.
    check(c_long::from(unsafe { libc::dup2(fd.as_raw_fd(), number) })).map(drop)
}

/// Creates a pipe and returns its read end and write end.
pub fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?)
}

pub fn set_nonblocking(fd: BorrowedFd<'_>) -> io::Result<()> {
    let flags = rustix::fs::fcntl_getfl(fd)?;
    Ok(rustix::fs::fcntl_setfl(fd, flags | OFlags::NONBLOCK)?)
}

/// Tries to enlarge a pipe's buffer, and ignores failure.
pub fn enlarge_pipe(fd: BorrowedFd<'_>, bytes: i32) {
    let _ = rustix::pipe::fcntl_setpipe_size(fd, bytes as usize);
}

pub fn read(fd: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    Ok(rustix::io::read(fd, buffer)?)
}

pub fn write(fd: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
    Ok(rustix::io::write(fd, bytes)?)
}

/// One entry of [`poll`].
pub use libc::pollfd as PollFd;

/// Waits until any of `entries` is ready. `timeout` is in milliseconds, and -1 means no limit.
pub fn poll(entries: &mut [PollFd], timeout: i32) -> io::Result<usize> {
    // SAFETY: pointer and length belong to `entries`.
    let ready = unsafe { libc::poll(entries.as_mut_ptr(), entries.len() as _, timeout) };
    match check(c_long::from(ready)) {
        Err(error) if error.raw_os_error() == Some(libc::EINTR) => Ok(0),
        other => other.map(|n| n as usize),
    }
}

/// Borrows a descriptor that is known to be open for the program's life.
pub fn standard(fd: RawFd) -> BorrowedFd<'static> {
    // SAFETY: only called with 0, 1 and 2, which this program never closes.
    unsafe { BorrowedFd::borrow_raw(fd) }
}

/// Takes ownership of an inherited descriptor.
pub fn take_inherited(fd: RawFd) -> io::Result<OwnedFd> {
    let inherited = standard(fd);
    fstat(inherited)?;
    inherited.try_clone_to_owned()
}

/// Closes descriptor `first` and all higher descriptors. The process must never use or drop any of them afterwards.
pub fn close_from(first: u32) {
    // SAFETY: the caller never uses or drops its descriptors again.
    unsafe { libc::syscall(libc::SYS_close_range, first, u32::MAX, 0) };
}

/// Returns a memory file with these contents, which no process can change or shorten.
pub fn sealed_memory(name: &str, bytes: &[u8]) -> io::Result<OwnedFd> {
    let memory = rustix::fs::memfd_create(name, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    let mut rest = bytes;
    while !rest.is_empty() {
        rest = &rest[write(memory.as_fd(), rest)?..];
    }
    let seals = SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE;
    rustix::fs::fcntl_add_seals(&memory, seals)?;
    Ok(memory)
}
