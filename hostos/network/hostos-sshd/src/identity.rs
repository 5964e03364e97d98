//! Accesses files with an account's permissions, for files that the server creates on a client's behalf.
#![allow(unsafe_code, reason = "the rights of one thread are set by system calls without a wrapper")]

use std::io;
use std::sync::Arc;
use std::thread;

use crate::accounts::Account;

/// Runs `work` with the account's file permissions. New files belong to the account.
///
/// Linux keeps these permissions per thread, so `work` runs on its own thread. A server that is not root keeps its own
/// permissions.
pub(crate) fn with_rights_of<T: Send + 'static>(
    account: &Arc<Account>,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let account = Arc::clone(account);
    let thread = thread::Builder::new().name("account".to_owned()).spawn(move || {
        if nix::unistd::geteuid().is_root() {
            take(&account)?;
        }
        work()
    })?;
    thread.join().unwrap_or_else(|_| Err(io::Error::other("the work panicked")))
}

/// Gives the calling thread the account's permissions. This cannot be undone.
fn take(account: &Account) -> io::Result<()> {
    let groups = &account.groups;
    let gid = account.gid;
    let uid = account.uid;
    // SAFETY: the arguments are plain numbers and a slice that outlives the call. The raw system call changes only this
    // thread, whereas libc's `setgroups` changes all threads.
    if unsafe { libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the arguments are plain numbers. Both system calls return the previous ID, so passing the invalid ID -1
    // reads the current ID without changing it.
    let taken = unsafe {
        libc::syscall(libc::SYS_setfsgid, gid);
        libc::syscall(libc::SYS_setfsuid, uid);
        libc::syscall(libc::SYS_setfsgid, -1) == i64::from(gid)
            && libc::syscall(libc::SYS_setfsuid, -1) == i64::from(uid)
    };
    if taken { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EPERM)) }
}
