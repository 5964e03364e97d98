//! System calls that control a process's user, capabilities, resource limits and seccomp filter.

use std::ffi::c_long;
use std::io;

use rustix::thread::{CapabilitySet, CapabilitySets};

use super::{c_string, check};

pub fn set_groups(groups: &[u32]) -> io::Result<()> {
    // SAFETY: pointer and length belong to `groups`.
    check(c_long::from(unsafe { libc::setgroups(groups.len(), groups.as_ptr()) })).map(drop)
}

pub fn set_gid(gid: u32) -> io::Result<()> {
    // SAFETY: no pointers.
    check(c_long::from(unsafe { libc::setresgid(gid, gid, gid) })).map(drop)
}

pub fn set_uid(uid: u32) -> io::Result<()> {
    // SAFETY: no pointers.
    check(c_long::from(unsafe { libc::setresuid(uid, uid, uid) })).map(drop)
}

pub fn set_rlimit(resource: u32, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
    // SAFETY: limit outlives the call.
    check(c_long::from(unsafe { libc::setrlimit(resource as _, &raw const limit) })).map(drop)
}

pub fn get_rlimit(resource: u32) -> io::Result<(u64, u64)> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: limit is a valid place to write.
    check(c_long::from(unsafe { libc::getrlimit(resource as _, &raw mut limit) }))?;
    Ok((limit.rlim_cur, limit.rlim_max))
}

/// Replaces effective, permitted and inheritable capabilities.
pub fn set_capabilities(effective: u64, permitted: u64, inheritable: u64) -> io::Result<()> {
    let sets = CapabilitySets {
        effective: CapabilitySet::from_bits_retain(effective),
        permitted: CapabilitySet::from_bits_retain(permitted),
        inheritable: CapabilitySet::from_bits_retain(inheritable),
    };
    Ok(rustix::thread::set_capabilities(None, sets)?)
}

/// Loads a classic BPF program as system call filter.
pub fn load_seccomp(program: &[libc::sock_filter]) -> io::Result<()> {
    let length = u16::try_from(program.len()).map_err(|_| io::Error::from_raw_os_error(libc::EINVAL))?;
    let header = libc::sock_fprog { len: length, filter: program.as_ptr().cast_mut() };
    // SAFETY: header points at the program, which outlives the call.
    check(unsafe { libc::syscall(libc::SYS_seccomp, 1, 0, &raw const header) }).map(drop)
}

/// Reads this process's capability sets, in version 3's layout.
pub fn get_capabilities(header: &[u32; 2], data: &mut [u32; 6]) -> io::Result<()> {
    // SAFETY: both arrays have the layout of version 3.
    check(unsafe { libc::syscall(libc::SYS_capget, header.as_ptr(), data.as_mut_ptr()) }).map(drop)
}

/// Joins the named session keyring, creating it if necessary. Also sets the keyring's permissions so that root can look
/// it up again.
pub(crate) fn join_session_keyring(name: &str) -> io::Result<()> {
    /// All permissions for the keyring's possessor; view, read, search and link for its owner.
    const PERMISSIONS: c_long = 0x3f1b_0000;
    let name = c_string(name)?;
    // SAFETY: name outlives the call.
    let keyring =
        check(unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, name.as_ptr()) })?;
    // SAFETY: no pointers.
    check(unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_SETPERM, keyring, PERMISSIONS) }).map(drop)
}

/// Returns whether the effective user is root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
