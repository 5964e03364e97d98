//! Restricts a child process with namespaces and capabilities. Mounts are in [`crate::mount_namespace`].
#![allow(unsafe_code, reason = "capabilities have no safe form")]

use std::path::PathBuf;

use nix::fcntl::OFlag;
use nix::sched::{CloneFlags, setns, unshare};
use units_core::config::service::ServiceConfig;
use units_core::exit;

/// A namespace that a service does not share with the host.
#[derive(Debug)]
pub(crate) struct Namespace {
    kind: CloneFlags,
    /// The namespace to join. `None` creates a new namespace.
    path: Option<PathBuf>,
}

impl Namespace {
    pub(crate) fn all_of(config: &ServiceConfig) -> Vec<Self> {
        let sandbox = &config.exec.sandbox;
        let kinds = [
            (CloneFlags::CLONE_NEWNET, sandbox.private_network, config.isolation.network_namespace.clone()),
            (CloneFlags::CLONE_NEWIPC, sandbox.private_ipc, config.isolation.ipc_namespace.clone()),
            (CloneFlags::CLONE_NEWUTS, sandbox.private_host_name, None),
        ];
        let wanted = kinds.into_iter().filter(|(_, private, path)| *private || path.is_some());
        wanted.map(|(kind, _, path)| Self { kind, path }).collect()
    }

    /// Joins or creates the namespace. An error contains the exit code and the message.
    pub(crate) fn enter(&self) -> Result<(), (i32, String)> {
        let is_network = self.kind == CloneFlags::CLONE_NEWNET;
        let code = if is_network { exit::NETWORK } else { exit::NAMESPACE };
        if let Some(path) = &self.path {
            return nix::fcntl::open(
                path,
                OFlag::O_CLOEXEC | OFlag::O_NONBLOCK,
                nix::sys::stat::Mode::empty(),
            )
            .and_then(|namespace| setns(namespace, self.kind))
            .map_err(|error| {
                (code, format!("Failed to join the namespace {}: {}", path.display(), error.desc()))
            });
        }
        unshare(self.kind)
            .map_err(|error| (code, format!("Failed to create a namespace: {}", error.desc())))?;
        if is_network {
            bring_loopback_up();
        }
        Ok(())
    }
}

/// Brings up the loopback interface, which is down in a new network namespace.
fn bring_loopback_up() {
    // SAFETY: plain system calls; the request is zeroed before it is filled.
    unsafe {
        let socket = libc::socket(libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, 0);
        if socket < 0 {
            return;
        }
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_name[0] = libc::c_char::from_ne_bytes(*b"l");
        request.ifr_name[1] = libc::c_char::from_ne_bytes(*b"o");
        request.ifr_ifru.ifru_flags = i16::try_from(libc::IFF_UP | libc::IFF_RUNNING).unwrap_or(1);
        libc::ioctl(socket, libc::SIOCSIFFLAGS, &raw mut request);
        libc::close(socket);
    }
}

/// Limits the capability bounding set to `set`.
pub(crate) fn limit_capabilities(set: u64) -> Result<(), i32> {
    for capability in 0..64 {
        if set & (1 << capability) == 0 {
            // SAFETY: plain system call on this process; unknown numbers are refused with EINVAL.
            let result = unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) };
            if result < 0 && std::io::Error::last_os_error().raw_os_error() != Some(libc::EINVAL) {
                return Err(exit::CAPABILITIES);
            }
        }
    }
    Ok(())
}

/// Makes the process keep its capabilities when it changes its user.
pub(crate) fn keep_capabilities() {
    // SAFETY: plain system call on this process.
    unsafe { libc::prctl(libc::PR_SET_KEEPCAPS, 1, 0, 0, 0) };
}

#[repr(C)]
struct Header {
    version: u32,
    pid: i32,
}

#[repr(C)]
#[derive(Clone, Copy)]
struct Data {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

/// Raises the ambient capabilities in `set`, so that the program has them without running as root.
pub(crate) fn raise_ambient(set: u64) -> Result<(), i32> {
    const VERSION_3: u32 = 0x2008_0522;
    let header = Header { version: VERSION_3, pid: 0 };
    let mut data = [Data { effective: 0, permitted: 0, inheritable: 0 }; 2];
    // SAFETY: both structures have the layout the kernel expects for this version.
    unsafe {
        if libc::syscall(libc::SYS_capget, &raw const header, data.as_mut_ptr()) < 0 {
            return Err(exit::CAPABILITIES);
        }
        for (half, data) in (0u32..).zip(&mut data) {
            let wanted = u32::try_from((set >> (32 * half)) & 0xffff_ffff).unwrap_or(0);
            data.inheritable |= wanted & data.permitted;
            data.effective |= wanted & data.permitted;
        }
        if libc::syscall(libc::SYS_capset, &raw const header, data.as_ptr()) < 0 {
            return Err(exit::CAPABILITIES);
        }
        for capability in (0..64).filter(|capability| set & (1 << capability) != 0) {
            if libc::prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_RAISE, capability, 0, 0) < 0 {
                return Err(exit::CAPABILITIES);
            }
        }
    }
    Ok(())
}
