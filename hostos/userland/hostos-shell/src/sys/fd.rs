//! Operations on raw file descriptors. Using a closed descriptor only gives `EBADF`, so it is memory-safe.

use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::time::Duration;

use shell_core::Bytes;

use super::{c_string, check, retry};

pub(crate) fn open(path: &[u8], flags: i32) -> io::Result<RawFd> {
    retry(|| open_once(path, flags))
}

/// Opens a file. Any signal interrupts the call.
pub(crate) fn open_once(path: &[u8], flags: i32) -> io::Result<RawFd> {
    let path = c_string(path);
    // SAFETY: the path is a C string.
    check(unsafe { libc::open(path.as_ptr(), flags, 0o666) })
}

pub(crate) fn close(fd: RawFd) {
    // SAFETY: no Rust value owns a descriptor while a script's commands run.
    unsafe { libc::close(fd) };
}

fn control(fd: RawFd, command: i32, argument: i32) -> io::Result<i32> {
    // SAFETY: the `fcntl` commands that this module uses take a number, not a pointer.
    check(unsafe { libc::fcntl(fd, command, argument) })
}

pub(crate) fn is_open(fd: RawFd) -> bool {
    control(fd, libc::F_GETFD, 0).is_ok()
}

/// Duplicates `fd` to the first free number at or above `lowest`. Programs inherit the copy.
pub(crate) fn copy_above(fd: RawFd, lowest: RawFd) -> io::Result<RawFd> {
    control(fd, libc::F_DUPFD, lowest)
}

/// Duplicates `fd` to the first free number at or above `lowest`. Programs do not inherit the copy.
pub(crate) fn private_copy(fd: RawFd, lowest: RawFd) -> io::Result<RawFd> {
    control(fd, libc::F_DUPFD_CLOEXEC, lowest)
}

pub(crate) fn copy_to(fd: RawFd, target: RawFd) -> io::Result<()> {
    // SAFETY: as for `close`.
    check(unsafe { libc::dup2(fd, target) }).map(drop)
}

/// Moves `fd` to the number `target`. Programs inherit the new descriptor.
pub(crate) fn move_to(fd: RawFd, target: RawFd) -> io::Result<()> {
    if fd == target {
        return control(fd, libc::F_SETFD, 0).map(drop);
    }
    let copied = copy_to(fd, target);
    close(fd);
    copied
}

/// Creates a pipe and returns its read and write ends. Neither end reuses a closed standard descriptor.
pub(crate) fn pipe() -> io::Result<(RawFd, RawFd)> {
    let mut ends = [0; 2];
    // SAFETY: the array has room for both descriptors.
    check(unsafe { libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) })?;
    for end in ends.iter_mut().filter(|end| **end < 3) {
        close(std::mem::replace(end, private_copy(*end, 3)?));
    }
    Ok(ends.into())
}

/// Returns a descriptor from which `text` can be read. This needs no writable directory.
pub(crate) fn holding(text: &[u8]) -> io::Result<RawFd> {
    if text.len() <= libc::PIPE_BUF {
        let (reader, writer) = pipe()?;
        write_all(writer, text)?;
        close(writer);
        return Ok(reader);
    }
    // SAFETY: the name is a C string.
    let fd = check(unsafe { libc::memfd_create(c"here-document".as_ptr(), 0) })?;
    write_all(fd, text).and_then(|()| seek_back(fd, text.len())).inspect_err(|_| close(fd))?;
    Ok(fd)
}

pub(crate) fn seek_back(fd: RawFd, distance: usize) -> io::Result<()> {
    // SAFETY: it takes numbers only.
    check(unsafe { libc::lseek(fd, -(distance as i64), libc::SEEK_CUR) }).map(drop)
}

/// Reads up to `max_bytes` bytes and appends them to `out`. Any signal interrupts the read.
pub(crate) fn read_once(fd: RawFd, out: &mut Bytes, max_bytes: usize) -> io::Result<usize> {
    out.reserve(max_bytes);
    // SAFETY: there is room for `max_bytes` bytes, and the kernel initialises as many as it returns.
    unsafe {
        let count = check(libc::read(fd, out.spare_capacity_mut().as_mut_ptr().cast(), max_bytes))? as usize;
        out.set_len(out.len() + count);
        Ok(count)
    }
}

/// Reads up to `max_bytes` bytes and appends them to `out`. Waits for input even if another process has made the
/// descriptor non-blocking.
pub(crate) fn read(fd: RawFd, out: &mut Bytes, max_bytes: usize) -> io::Result<usize> {
    blocking(fd, libc::POLLIN, || read_once(fd, out, max_bytes))
}

pub(crate) fn read_to_end(fd: RawFd) -> io::Result<Bytes> {
    let mut text = Bytes::new();
    while read(fd, &mut text, 16 << 10)? > 0 {}
    Ok(text)
}

pub(crate) fn read_file(path: &[u8]) -> io::Result<Bytes> {
    let fd = open(path, libc::O_RDONLY)?;
    let text = read_to_end(fd);
    close(fd);
    text
}

pub(crate) fn write_all(fd: RawFd, mut text: &[u8]) -> io::Result<()> {
    while !text.is_empty() {
        // SAFETY: pointer and length are those of a slice.
        let write = || check(unsafe { libc::write(fd, text.as_ptr().cast(), text.len()) });
        text = &text[blocking(fd, libc::POLLOUT, write)? as usize..];
        if !text.is_empty() && super::signal::is_urgent_pending() {
            return Err(io::ErrorKind::Interrupted.into());
        }
    }
    Ok(())
}

/// Writes to standard error.
pub(crate) fn report(text: impl AsRef<[u8]>) {
    // There is no other place to report that this failed.
    let _ = write_all(2, text.as_ref());
}

fn blocking<T>(fd: RawFd, events: i16, mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match retry(&mut call) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => _ = retry(|| poll(fd, events, -1))?,
            result => return result,
        }
    }
}

/// Returns whether input or end-of-file arrives within the timeout. Any signal interrupts the wait.
pub(crate) fn is_readable(fd: RawFd, within: Duration) -> io::Result<bool> {
    poll(fd, libc::POLLIN, within.as_micros().div_ceil(1000).try_into().unwrap_or(-1))
}

fn poll(fd: RawFd, events: i16, milliseconds: i32) -> io::Result<bool> {
    // SAFETY: the pointer is to one `pollfd`, and the count is 1.
    Ok(check(unsafe { libc::poll(&mut libc::pollfd { fd, events, revents: 0 }, 1, milliseconds) })? > 0)
}

/// Passes a raw descriptor to `call` as the `BorrowedFd` that nix's functions require.
pub(crate) fn lend<T>(fd: RawFd, call: impl FnOnce(BorrowedFd<'_>) -> nix::Result<T>) -> nix::Result<T> {
    if fd < 0 {
        return Err(nix::Error::EBADF);
    }
    // SAFETY: `fd` is not -1, and the shell has no other thread that could close it during the call.
    call(unsafe { BorrowedFd::borrow_raw(fd) })
}

pub(crate) fn is_terminal(fd: RawFd) -> bool {
    lend(fd, |fd| nix::unistd::isatty(fd)) == Ok(true)
}

pub(crate) fn is_regular_file(fd: RawFd) -> bool {
    lend(fd, |fd| nix::sys::stat::fstat(fd)).is_ok_and(|file| file.st_mode & libc::S_IFMT == libc::S_IFREG)
}

/// Returns the terminal's size as rows and columns, if it is known.
pub(crate) fn terminal_size(fd: RawFd) -> Option<(u16, u16)> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel fills in the structure that it is given.
    unsafe { libc::ioctl(fd, libc::TIOCGWINSZ, &raw mut size) };
    (size.ws_col > 0).then_some((size.ws_row, size.ws_col))
}
