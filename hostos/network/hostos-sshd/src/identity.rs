//! Work on files with the rights of an account, for what the server makes on a client's behalf.
#![allow(unsafe_code, reason = "the rights of one thread are set by system calls without a wrapper")]

use std::io;
use std::sync::Arc;
use std::thread;

use crate::accounts::Account;

/// Runs `work` with the account's rights on files. New files belong to the account.
///
/// Linux keeps these rights for each thread, so `work` has one of its own. A server that is not root has no
/// other rights than its own, and keeps them.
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

/// Cannot be undone: the thread ends with these rights.
fn take(account: &Account) -> io::Result<()> {
    let (groups, gid, uid) = (&account.groups, account.gid, account.uid);
    // SAFETY: plain numbers, and a slice that outlives the call. The raw call changes this thread only, where
    // the function of libc changes all of them.
    if unsafe { libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: plain numbers. Both calls return the value before; an invalid one only reads it.
    let taken = unsafe {
        libc::syscall(libc::SYS_setfsgid, gid);
        libc::syscall(libc::SYS_setfsuid, uid);
        libc::syscall(libc::SYS_setfsgid, -1) == i64::from(gid)
            && libc::syscall(libc::SYS_setfsuid, -1) == i64::from(uid)
    };
    if taken { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EPERM)) }
}
