//! Translates a container's resource limits. In CRI, 0 means "not set". When a container is created, 0 therefore means
//! no limit. In an update, 0 leaves the limit unchanged.

use engine_types::limits::Resources;

use crate::proto::LinuxContainerResources;

/// Translates resource limits, except for huge pages and raw cgroup v2 files.
pub(crate) fn limits(wanted: &LinuxContainerResources) -> Resources {
    let positive = |number: i64| u64::try_from(number).ok().filter(|number| *number > 0);
    let with_swap = [wanted.memory_swap_limit_in_bytes, wanted.memory_limit_in_bytes];
    Resources {
        memory: positive(wanted.memory_limit_in_bytes),
        memory_swap: with_swap.into_iter().find(|bytes| *bytes != 0),
        cpu_shares: positive(wanted.cpu_shares),
        cpu_period: positive(wanted.cpu_period),
        cpu_quota: Some(wanted.cpu_quota).filter(|quota| *quota != 0),
        cpuset_cpus: wanted.cpuset_cpus.clone(),
        cpuset_mems: wanted.cpuset_mems.clone(),
        ..Resources::default()
    }
}

/// Applies an update to the limits. The OOM score is unchanged, because it belongs to processes that are already
/// running.
pub(crate) fn updated(
    mut current: LinuxContainerResources,
    change: LinuxContainerResources,
) -> LinuxContainerResources {
    if change.memory_limit_in_bytes != 0 {
        // Reset the combined limit for memory and swap, which could be lower than the new memory limit.
        current.memory_swap_limit_in_bytes = 0;
    }
    for (field, value) in [
        (&mut current.cpu_period, change.cpu_period),
        (&mut current.cpu_quota, change.cpu_quota),
        (&mut current.cpu_shares, change.cpu_shares),
        (&mut current.memory_limit_in_bytes, change.memory_limit_in_bytes),
        (&mut current.memory_swap_limit_in_bytes, change.memory_swap_limit_in_bytes),
    ] {
        if value != 0 {
            *field = value;
        }
    }
    for (field, value) in
        [(&mut current.cpuset_cpus, change.cpuset_cpus), (&mut current.cpuset_mems, change.cpuset_mems)]
    {
        if !value.is_empty() {
            *field = value;
        }
    }
    if !change.hugepage_limits.is_empty() {
        current.hugepage_limits = change.hugepage_limits;
    }
    current.unified.extend(change.unified);
    current
}
