//! Warns about requested resource limits that this host cannot enforce.

use engine_api::host_config::HostConfig;

use crate::system::System;

pub(crate) const NO_BLKIO_WEIGHT: &str =
    "Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded.";

/// Removes the limits that the host cannot enforce, and returns Docker's warnings for the client.
pub(super) fn discard_unsupported(host: &mut HostConfig, system: &dyn System) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn = |discarded: bool, text: &str| warnings.extend(discarded.then(|| text.to_owned()));
    let lacks = |controller: &str| !system.has_controller(controller);
    if host.blkio_weight > 0 && !system.has_blkio_weight() {
        host.blkio_weight = 0;
        warn(true, NO_BLKIO_WEIGHT);
    }
    warn(
        host.blkio_weight_device.take_if(|devices| !devices.is_empty()).is_some(),
        "This engine does not support Block I/O weight_device. Weight-device discarded.",
    );
    if host.memory > 0 && lacks("memory") {
        host.memory = 0;
        host.memory_swap = -1;
        warn(
            true,
            "Your kernel does not support memory limit capabilities or the cgroup is not mounted. Limitation discarded.",
        );
    }
    warn(
        host.memory_swappiness.take_if(|_| system.is_cgroup2()).is_some(),
        "Your kernel does not support memory swappiness capabilities or the cgroup is not mounted. Memory swappiness discarded.",
    );
    warn(
        host.oom_kill_disable.take_if(|disabled| *disabled && system.is_cgroup2()).is_some(),
        "Your kernel does not support OomKillDisable. OomKillDisable discarded.",
    );
    warn(
        host.pids_limit.take_if(|limit| *limit > 0 && lacks("pids")).is_some(),
        "Your kernel does not support PIDs limit capabilities or the cgroup is not mounted. PIDs limit discarded.",
    );
    if (host.nano_cpus > 0 || host.cpu_quota > 0) && lacks("cpu") {
        host.nano_cpus = 0;
        host.cpu_quota = 0;
        warn(
            true,
            "Your kernel does not support CPU CFS quota or the cgroup is not mounted. Quota discarded.",
        );
    }
    if !host.cpuset_cpus.is_empty() && lacks("cpuset") {
        host.cpuset_cpus.clear();
        warn(true, "Your kernel does not support cpuset or the cgroup is not mounted. Cpuset discarded.");
    }
    if host.oom_kill_disable == Some(true) && host.memory == 0 {
        warnings.push("OOM killer is disabled for the container, but no memory limit is set, this can result in the system running out of resources.".into());
    }
    if host.security_opt.iter().flatten().any(|option| names_apparmor_profile(option)) {
        warnings
            .push("This engine does not support AppArmor. The container runs without the profile.".into());
    }
    if host.network_mode == "host" && host.port_bindings.as_ref().is_some_and(|p| !p.is_empty()) {
        warnings.push("Published ports are discarded when using host network mode".into());
    }
    warnings
}

fn names_apparmor_profile(option: &str) -> bool {
    matches!(option.split_once(['=', ':']), Some(("apparmor", profile)) if !["", "unconfined"].contains(&profile))
}

#[test]
fn a_profile_that_is_not_applied_gets_a_warning() {
    assert!(names_apparmor_profile("apparmor=web") && names_apparmor_profile("apparmor:web"));
    assert!(!names_apparmor_profile("apparmor=unconfined") && !names_apparmor_profile("seccomp=web"));
}
