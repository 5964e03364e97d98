//! Socket filters in classic BPF. The kernel drops packets that a filter rejects, so they do not wake PID 1.
#![allow(unsafe_code, reason = "SO_ATTACH_FILTER, for which nix has no wrapper")]

use std::io;
use std::os::fd::AsRawFd;

use libc::sock_filter;
use nix::errno::Errno;

pub(crate) const ACCEPT: sock_filter = statement(libc::BPF_RET, u32::MAX);
pub(crate) const DROP: sock_filter = statement(libc::BPF_RET, 0);

pub(crate) const fn statement(code: u32, k: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k }
}

/// Loads a big-endian number of this size from the packet.
pub(crate) const fn load(size: u32, offset: u32) -> sock_filter {
    statement(libc::BPF_LD | size | libc::BPF_ABS, offset)
}

/// Builds a conditional jump that compares the loaded number with `value`. `equal` is the number of instructions to
/// skip if they match, and `different` is the number to skip otherwise.
pub(crate) const fn compare(value: u32, equal: u8, different: u8) -> sock_filter {
    sock_filter { jt: equal, jf: different, ..statement(libc::BPF_JMP | libc::BPF_JEQ, value) }
}

/// Replaces the socket's filter.
pub(crate) fn attach(socket: &impl AsRawFd, program: &[sock_filter]) -> io::Result<()> {
    let len = program.len().try_into().map_err(io::Error::other)?;
    let program = libc::sock_fprog { len, filter: program.as_ptr().cast_mut() };
    let size = size_of_val(&program) as libc::socklen_t;
    let pointer = (&raw const program).cast();
    // SAFETY: the structure and its instructions outlive the call, and the kernel only copies them.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, pointer, size)
    };
    Ok(Errno::result(result).map(drop)?)
}
