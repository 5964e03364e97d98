//! Converts a container's record to the spec that its shim runs.

mod cgroup;
mod mount;
mod process;
pub(crate) mod stdio;
mod sysctl;

use std::collections::BTreeSet;
use std::path::PathBuf;

use engine_types::Result;
use engine_types::spec::{Device, Mount, Mounts, Namespace, Namespaces, Process, Rootfs, Spec};

use crate::record::Record;
use crate::system::System;

pub use cgroup::{apply_writable_cgroups, cgroup_parent, resources};
pub use mount::{file_mount, mount};
pub use process::{DEFAULT_PATH, ProcessContext, Seccomp, override_env};
pub use sysctl::namespaced_sysctls;

/// The host resources that a container needs. The container's record only names these resources, and the engine
/// resolves the names to their current values.
#[derive(Debug, Default)]
pub struct Resolved {
    pub rootfs: Rootfs,
    pub namespaces: Namespaces,
    /// The mount namespace of another container whose `/dev/shm` this container shares.
    pub shm_of: Option<PathBuf>,
    /// The user's mounts.
    pub mounts: Vec<Mount>,
    /// The engine's mounts, such as /etc/hosts. A user's mount at the same target takes precedence.
    pub files: Vec<Mount>,
    pub devices: Vec<Device>,
    pub log_path: PathBuf,
}

/// Builds the whole spec except for the cgroup.
pub fn build(record: &Record, process: Process, resolved: Resolved, system: &dyn System) -> Result<Spec> {
    let Resolved { rootfs, namespaces, shm_of, mut mounts, files, devices, log_path } = resolved;
    let host = &record.host;
    cgroup::check_shares(host.cpu_shares, system)?;
    let covered: BTreeSet<String> = mounts.iter().map(|mount| mount.target.clone()).collect();
    mounts.extend(files.into_iter().filter(|file| !covered.contains(&file.target)));
    // Parents before children.
    mounts.sort_by_key(|mount| mount.target.split('/').count());
    let own_uts = namespaces.uts != Namespace::Host;
    Ok(Spec {
        id: record.id.clone(),
        rootfs,
        process,
        hostname: if own_uts { record.config.hostname.clone() } else { String::new() },
        domainname: if own_uts { record.config.domainname.clone() } else { String::new() },
        sysctl: sysctl::sysctls(host, &namespaces, system)?,
        standard_mounts: Mounts {
            shm_size: u64::try_from(host.shm_size).unwrap_or(0),
            shm_from: (host.ipc_mode == "host").then(|| "/dev/shm".into()),
            shm_of,
            no_shm: host.ipc_mode == "none" || covered.contains("/dev/shm"),
            writable_sys: host.privileged,
            cgroup: !covered.contains("/sys/fs/cgroup"),
            host_mqueue: host.ipc_mode == "host",
        },
        namespaces,
        mounts,
        devices,
        masked_paths: host.masked_paths.clone().unwrap_or_default(),
        readonly_paths: host.readonly_paths.clone().unwrap_or_default(),
        readonly_rootfs: host.readonly_rootfs,
        log: stdio::log(record, log_path)?,
        init: host.init.unwrap_or(false),
        root_propagation: mount::root_propagation(&record.mounts),
        stdin: stdio::stdin(record),
        ..Spec::default()
    })
}
