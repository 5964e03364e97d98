//! Applies a caller's sandbox and process state to the thread that serves its `sudo` call. The real sudo is a set-uid
//! program and inherits both from its caller, so the service must reproduce them.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::Signal;
use nix::sys::socket::UnixCredentials;
use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, fchdir, getpriority_process, setpriority_process, umask};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

const SERVICE: &str = "/proc/self";
/// The umask bits that are always set, so that a caller cannot make the command's files writable by others.
const LEAST_UMASK: u32 = 0o022;

/// Permanently applies the caller's namespaces, bounding set, working directory, umask and priority to this thread.
/// Returns the path of the working directory. Fails if the caller may not gain privileges.
pub(super) fn enter_sandbox(peer: UnixCredentials) -> io::Result<PathBuf> {
    // A PID can be reused, but this descriptor always refers to the same process.
    let handle = File::open(format!("/proc/{}", peer.pid()))?;
    let process = PathBuf::from(format!("{SERVICE}/fd/{}", handle.as_raw_fd()));
    let own_status = fs::read_to_string(format!("{SERVICE}/status"))?;
    let status = fs::read_to_string(process.join("status"))?;
    let lost = lost_capabilities(&status, &own_status, peer.uid()).map_err(io::Error::other)?;
    let directory = fs::read_link(process.join("cwd"))?;
    // Open the directory through /proc, because its path may have been removed or may now name another directory.
    let directory_handle =
        rustix::fs::open(process.join("cwd"), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let mut namespaces = Vec::new();
    for name in ["ns/net", "ns/ipc", "ns/uts", "ns/mnt"] {
        if differs(&process, name)? {
            namespaces.push(File::open(process.join(name))?);
        }
    }
    // In a user namespace, a caller can mount its own sudoers. A process cannot return from a user namespace, so
    // checking last also catches a caller that entered one meanwhile.
    if differs(&process, "ns/user")? || differs(&process, "root")? {
        return Err(io::Error::other(
            "a process with its own root directory or user namespace cannot gain privileges",
        ));
    }
    unshare(CloneFlags::CLONE_FS)?;
    for namespace in namespaces {
        setns(namespace, CloneFlags::empty())?;
    }
    fchdir(directory_handle)?;
    let mask = u32::from_str_radix(field(&status, "Umask:"), 8).map_err(io::Error::other)?;
    umask(Mode::from_raw_mode(mask | LEAST_UMASK));
    setpriority_process(None, getpriority_process(Pid::from_raw(peer.pid()))?)?;
    for capability in (0..u64::BITS).map(|bit| 1 << bit).filter(|capability| lost & capability != 0) {
        remove_capability_from_bounding_set(CapabilitySet::from_bits_retain(capability))?;
    }
    Ok(directory)
}

/// Returns whether this process ignores a signal, as it does SIGHUP under `nohup`.
pub(super) fn ignores(signal: Signal) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    u64::from_str_radix(field(&status, "SigIgn:"), 16)
        .is_ok_and(|mask| mask & (1 << (signal as u32 - 1)) != 0)
}

fn differs(process: &Path, link: &str) -> io::Result<bool> {
    let target = |process: &Path| fs::metadata(process.join(link)).map(|it| (it.dev(), it.ino()));
    Ok(target(process)? != target(SERVICE.as_ref())?)
}

/// Compares the `status` files of caller and service. Returns the capabilities that only the service has in its
/// bounding set, or the reason to reject the call.
fn lost_capabilities(caller: &str, service: &str, uid: u32) -> Result<u64, &'static str> {
    let effective = field(caller, "Uid:").split_whitespace().nth(1);
    if effective != Some(&uid.to_string()) {
        return Err("the calling process has ended");
    }
    if field(caller, "NoNewPrivs:") != "0" {
        return Err(
            "the \"no new privileges\" flag is set; in a unit, write `+` before the command instead of sudo",
        );
    }
    if field(caller, "Seccomp_filters:") != field(service, "Seccomp_filters:") {
        return Err("a process with a system call filter cannot gain privileges");
    }
    let bounds =
        |status| u64::from_str_radix(field(status, "CapBnd:"), 16).map_err(|_| "the bounding set is unknown");
    let lost = bounds(service)? & !bounds(caller)?;
    if lost & (CapabilitySet::SETUID | CapabilitySet::SETGID).bits() != 0 {
        return Err("the capability bounding set lacks CAP_SETUID or CAP_SETGID");
    }
    Ok(lost)
}

fn field<'a>(status: &'a str, name: &str) -> &'a str {
    status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filtered_or_replaced_caller_is_refused() {
        let free = "Uid:\t500\t500\t500\t500\nCapBnd:\t01ff\nNoNewPrivs:\t0\nSeccomp_filters:\t0\n";
        assert_eq!(lost_capabilities(free, free, 500), Ok(0));
        assert!(lost_capabilities(free, free, 501).is_err());
        assert!(lost_capabilities(&free.replace("filters:\t0", "filters:\t1"), free, 500).is_err());
    }
}
