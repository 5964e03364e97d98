//! Requested limits that this host cannot enforce.

use engine_api::host_config::HostConfig;

use crate::system::System;

pub(crate) const NO_BLKIO_WEIGHT: &str =
    "Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded.";

/// Docker's warnings for the client.
pub(super) fn discard_unsupported(host: &mut HostConfig, system: &dyn System) -> Vec<String> {
    let mut warnings = Vec::new();
    if host.blkio_weight > 0 && !system.has_blkio_weight() {
        host.blkio_weight = 0;
        warnings.push(NO_BLKIO_WEIGHT.to_owned());
    }
    let mut lacking = |controller: &str, requested: bool, text: &str| {
        if requested && !system.has_controller(controller) {
            warnings.push(text.to_owned());
        }
    };
    lacking(
        "memory",
        host.memory > 0,
        "Your kernel does not support memory limit capabilities or the cgroup is not mounted. Limitation discarded.",
    );
    lacking(
        "pids",
        host.pids_limit.is_some_and(|n| n > 0),
        "Your kernel does not support PIDs limit capabilities or the cgroup is not mounted. PIDs limit discarded.",
    );
    lacking(
        "cpu",
        host.nano_cpus > 0 || host.cpu_quota > 0,
        "Your kernel does not support CPU CFS quota or the cgroup is not mounted. Quota discarded.",
    );
    lacking(
        "cpuset",
        !host.cpuset_cpus.is_empty(),
        "Your kernel does not support cpuset or the cgroup is not mounted. Cpuset discarded.",
    );
    if host.oom_kill_disable == Some(true) && host.memory == 0 {
        warnings.push("OOM killer is disabled for the container, but no memory limit is set, this can result in the system running out of resources.".into());
    }
    if host.network_mode == "host" && host.port_bindings.as_ref().is_some_and(|p| !p.is_empty()) {
        warnings.push("Published ports are discarded when using host network mode".into());
    }
    warnings
}
