//! The interface through which this crate queries facts about the host.

use std::path::Path;

/// Facts about the host, queried only where a decision depends on them.
pub trait System {
    /// Returns the number of CPUs that the engine may use.
    fn cpus(&self) -> usize;
    /// How many NUMA nodes there are.
    fn memory_nodes(&self) -> usize;
    /// Whether only the unified cgroup hierarchy is mounted.
    fn is_cgroup2(&self) -> bool;
    /// Whether a cgroup controller is available.
    fn has_controller(&self, name: &str) -> bool;
    /// Whether cgroups support block I/O weights.
    fn has_blkio_weight(&self) -> bool;
    /// Whether there is a file or directory at a path of the host.
    fn exists(&self, path: &Path) -> bool;
    /// Returns the machine's host name, which is also given to containers in the host's network.
    fn hostname(&self) -> String;
}

/// A fake host. It has two CPUs, and uses cgroup v2 without the `pids` controller. Every path exists, except for paths
/// below `/missing`.
#[cfg(test)]
pub(crate) struct FakeSystem;

#[cfg(test)]
impl System for FakeSystem {
    fn cpus(&self) -> usize {
        2
    }

    fn memory_nodes(&self) -> usize {
        1
    }

    fn is_cgroup2(&self) -> bool {
        true
    }

    fn has_controller(&self, name: &str) -> bool {
        name != "pids"
    }

    fn has_blkio_weight(&self) -> bool {
        false
    }

    fn exists(&self, path: &Path) -> bool {
        !path.starts_with("/missing")
    }

    fn hostname(&self) -> String {
        "fake".into()
    }
}
