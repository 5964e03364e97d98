//! Places a container's processes in their cgroups and controls which cgroups they see. The engine creates the cgroups
//! and sets their limits.

use std::os::fd::AsFd;
use std::path::{Component, Path, PathBuf};

use crate::failure::{During, Failure};
use crate::spec::{Cgroup, Namespace, Spec};
use crate::sys::{self, CloneRequest};

/// Forks a child with new namespaces directly into a cgroup v2 directory. Returns `Ok(None)` in the child.
pub(crate) fn fork_into(dir: Option<&Path>, namespaces: i32) -> Result<Option<i32>, Failure> {
    let open = |dir: &Path| {
        sys::openat2(sys::CWD, dir, libc::O_RDONLY | libc::O_DIRECTORY, 0, 0)
            .during(|| format!("opening {}", dir.display()))
    };
    let cgroup = dir.map(open).transpose()?;
    sys::clone3(&CloneRequest { namespaces, cgroup: cgroup.as_ref().map(AsFd::as_fd) })
        .during(|| "clone3".into())
}

/// Forks into a running container's cgroup. If that fails, forks into the cgroup of the container's first process.
///
/// The fallback is needed because a cgroup cannot accept processes once controllers are enabled for its children. That
/// happens when systemd, dockerd or buildkitd runs inside the container.
pub(crate) fn fork_beside(cgroup: &Cgroup, first_process: i32) -> Result<Option<i32>, Failure> {
    fork_into(cgroup.v2.as_deref(), 0).or_else(|failure| {
        let listing = std::fs::read_to_string(format!("/proc/{first_process}/cgroup")).unwrap_or_default();
        fork_into(Some(&listed_directory(cgroup, &listing).ok_or(failure)?), 0)
    })
}

/// Joins the v1 cgroups through their `tasks` files. A write to `cgroup.procs` would take ten milliseconds, because of
/// a global lock in the kernel. A single-threaded process can avoid that lock by writing to `tasks`.
pub(crate) fn join_v1(cgroup: &Cgroup) -> Result<(), Failure> {
    for dir in &cgroup.v1 {
        let file = dir.join("tasks");
        std::fs::write(&file, "0").during(|| format!("joining {}", file.display()))?;
    }
    Ok(())
}

/// Returns the cgroup directories to mount at the container's `/sys/fs/cgroup`. Normally these are the container's own
/// directories, v1 first.
///
/// On v2 without a cgroup namespace, returns the whole hierarchy instead. Programs read their cgroup's path from
/// `/proc/self/cgroup`, and expect to find that path below the mount.
pub(crate) fn shown(spec: &Spec) -> Vec<&Path> {
    let Cgroup { v1, v2, path, .. } = &spec.cgroup;
    if v1.is_empty() && spec.namespaces.cgroup == Namespace::Host {
        return v2.iter().filter_map(|dir| hierarchy_root(dir, path)).collect();
    }
    v1.iter().chain(v2).map(PathBuf::as_path).collect()
}

/// Returns a hierarchy's mount point, given a cgroup's directory `dir` and its `path` within the hierarchy.
pub(crate) fn hierarchy_root<'a>(dir: &'a Path, path: &str) -> Option<&'a Path> {
    let depth = Path::new(path).components().filter(|part| matches!(part, Component::Normal(_))).count();
    dir.ancestors().nth(depth)
}

/// Returns a process's cgroup v2 directory. `listing` is the text of that process's `/proc/PID/cgroup`.
fn listed_directory(cgroup: &Cgroup, listing: &str) -> Option<PathBuf> {
    let path = listing.lines().find_map(|line| line.strip_prefix("0::/"))?;
    Some(hierarchy_root(cgroup.v2.as_ref()?, &cgroup.path)?.join(path))
}
