//! Computes the path and resource limits of a container's cgroup.

use engine_api::host_config::HostConfig;
use engine_types::limits::Resources;
use engine_types::spec::{Mount, Spec};
use engine_types::{Error, Result};

use crate::mounts;
use crate::system::System;

/// Applies `--security-opt writable-cgroups` by mounting the container's own cgroups over the default cgroup mounts.
pub fn apply_writable_cgroups(host: &HostConfig, spec: &mut Spec) {
    let mut options = host.security_opt.iter().flatten().rev();
    let Some(writable) =
        options.find_map(|option| crate::settings::security_switch(option, "writable-cgroups"))
    else {
        return;
    };
    let depth = spec.cgroup.path.split('/').filter(|part| !part.is_empty()).count();
    let mount = |source: &std::path::PathBuf| {
        let hierarchy = source.ancestors().nth(depth)?.file_name()?.to_string_lossy();
        let target = if spec.cgroup.v1.is_empty() {
            "/sys/fs/cgroup".into()
        } else {
            format!("/sys/fs/cgroup/{hierarchy}")
        };
        Some(Mount {
            source: source.clone(),
            target,
            readonly: !writable,
            noexec: true,
            nosuid: true,
            nodev: true,
            ..Mount::default()
        })
    };
    if spec.standard_mounts.cgroup {
        let own: Vec<Mount> = spec.cgroup.v1.iter().chain(&spec.cgroup.v2).filter_map(mount).collect();
        spec.mounts.splice(..0, own);
    }
}

/// Returns the `--cgroup-parent` as a path from the root of the cgroup hierarchies.
pub fn cgroup_parent(host: &HostConfig) -> Option<String> {
    if host.cgroup_parent.is_empty() { None } else { Some(mounts::clean(&host.cgroup_parent)) }
}

/// The limits of a container's cgroup, except those that name devices.
pub fn resources(host: &HostConfig) -> Resources {
    let positive = |n: i64| u64::try_from(n).ok().filter(|n| *n > 0);
    Resources {
        memory: positive(host.memory),
        memory_reservation: positive(host.memory_reservation),
        memory_swap: Some(host.memory_swap).filter(|n| *n != 0),
        memory_swappiness: host.memory_swappiness.and_then(|n| u64::try_from(n).ok()),
        oom_kill_disable: host.oom_kill_disable.unwrap_or(false),
        cpu_shares: positive(host.cpu_shares),
        cpu_period: positive(host.cpu_period),
        // `nano_cpus` takes precedence, because an update may have left an unlimited quota alongside it.
        cpu_quota: Some(host.cpu_quota).filter(|n| *n != 0 && host.nano_cpus == 0),
        nano_cpus: positive(host.nano_cpus),
        cpuset_cpus: host.cpuset_cpus.clone(),
        cpuset_mems: host.cpuset_mems.clone(),
        pids: host.pids_limit,
        blkio_weight: Some(host.blkio_weight).filter(|n| *n != 0),
        all_devices: host.privileged,
        ..Resources::default()
    }
}

/// Rejects out-of-range CPU shares, which the kernel would silently clamp. The check applies only to cgroup v1 hosts,
/// where the runtime can read the value back.
pub(super) fn check_shares(shares: i64, system: &dyn System) -> Result<()> {
    let bound = match shares {
        1 => "minimum allowed cpu-shares is 2",
        262_145.. => "maximum allowed cpu-shares is 262144",
        _ => return Ok(()),
    };
    if system.is_cgroup2() {
        return Ok(());
    }
    Err(Error::internal(format!(
        "failed to create shim task: OCI runtime create failed: runc create failed: unable to start container process: error during container init: error setting cgroup config for procHooks process: the {bound}: unknown"
    )))
}
