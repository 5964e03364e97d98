//! Manages the cgroups of containers on cgroup v1, hybrid and v2 hosts.
//!
//! This module creates the cgroup directories and sets their limits before the shim starts. The container's processes
//! then join them (see engine-shim). On a hybrid host, limits are set in the v1 hierarchies, and the unified hierarchy
//! is used to find and kill processes.
//!
//! The cgroups-rs crate creates groups, sets limits, freezes, and reads CPU time and process counts. This module tells
//! each controller its directory, because the crate's own discovery has two problems. It omits the unified hierarchy of
//! a hybrid host, and it reads the mount table, which grows with the number of containers.
//!
//! This module implements the rest itself:
//!
//! - device rules, which cgroups-rs lacks for v2;
//! - cpuset inheritance and I/O weights;
//! - removal, because cgroups-rs sleeps between retries;
//! - memory and I/O statistics, because the v2 reader of cgroups-rs panics when a group vanishes.

mod bpf;
mod create;
mod events;
mod layout;
mod limits;
mod pod;
mod stats;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cgroups_rs::freezer::{FreezerController, FreezerState};
use engine_shim::spec::Cgroup;
use engine_types::limits::{Resources, Stats};

use crate::error::{At, RuntimeError};
use layout::{controller_dir, v1_dir};

pub use events::EventFile;
pub(crate) use layout::Layout;

/// The host's cgroup hierarchies, and the parent cgroup of containers.
#[derive(Debug, Clone)]
pub struct Cgroups {
    layout: Layout,
    parent: String,
}

/// One container's cgroups.
#[derive(Debug, Clone)]
pub struct CgroupSet {
    spec: Cgroup,
}

/// How long an emptied cgroup may take to become removable.
const REMOVAL: Duration = Duration::from_secs(5);

impl Cgroups {
    /// Detects the hierarchies from this process's mount table.
    pub fn detect(parent: &str) -> Result<Self, RuntimeError> {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").at("read", "/proc/self/mountinfo")?;
        let layout = Layout::parse(&mounts).ok_or_else(|| RuntimeError::Unsupported {
            what: "limit containers".into(),
            why: "no cgroup hierarchy is mounted below /sys/fs/cgroup".into(),
        })?;
        Ok(Self { layout, parent: parent.trim_matches('/').to_owned() })
    }

    /// Returns the cgroup version as `docker info` reports it. A hybrid host counts as version 1.
    #[must_use]
    pub fn version(&self) -> u8 {
        if self.layout.v1.is_empty() { 2 } else { 1 }
    }

    /// Returns whether the host has a controller, such as `memory`, `cpu` or `pids`.
    #[must_use]
    pub fn has(&self, controller: &str) -> bool {
        self.layout.has(controller)
    }

    /// Creates a container's cgroups below `parent`, or below the default parent.
    pub(crate) fn create(
        &self,
        id: &str,
        parent: Option<&str>,
        resources: &Resources,
    ) -> Result<CgroupSet, RuntimeError> {
        let parent = self.parent(parent);
        let set = CgroupSet {
            spec: Cgroup { shim_files: self.layout.shim_files(&self.parent), ..self.spec(id, parent) },
        };
        if let Err(error) = create::create(&set.spec, resources).and_then(|()| set.update(resources)) {
            for dir in set.dirs() {
                let _ = std::fs::remove_dir(dir);
            }
            return Err(error);
        }
        Ok(set)
    }

    fn parent<'a>(&'a self, own: Option<&'a str>) -> &'a str {
        own.map_or(self.parent.as_str(), |path| path.trim_matches('/'))
    }

    fn spec(&self, id: &str, parent: &str) -> Cgroup {
        let path = if parent.is_empty() { format!("/{id}") } else { format!("/{parent}/{id}") };
        let below = |root: &Path| root.join(path.trim_start_matches('/'));
        Cgroup {
            v1: self.layout.v1.iter().map(|hierarchy| below(&hierarchy.root)).collect(),
            v2: self.layout.unified.as_deref().map(below),
            shim_files: Vec::new(),
            path,
        }
    }

    pub(crate) fn existing(&self, spec: &Cgroup) -> CgroupSet {
        CgroupSet { spec: spec.clone() }
    }

    /// Kills what is left in a container's cgroups and removes them.
    pub(crate) async fn remove(&self, id: &str, parent: Option<&str>) -> Result<(), RuntimeError> {
        let set = CgroupSet { spec: self.spec(id, self.parent(parent)) };
        let deadline = tokio::time::Instant::now() + REMOVAL;
        loop {
            match set.remove_once() {
                Ok(()) => return Ok(()),
                Err(error) if tokio::time::Instant::now() > deadline => return Err(error),
                Err(_) => {
                    let _ = set.kill_all();
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
        }
    }
}

impl CgroupSet {
    /// Returns the event file that changes when the container reaches its memory limit or a process is OOM-killed.
    #[must_use]
    pub fn memory_events(&self) -> EventFile {
        EventFile::open(self.spec.v2.as_deref(), "memory.events")
    }

    /// Returns the cgroup paths for the shim's [`engine_shim::spec::Spec::cgroup`].
    #[must_use]
    pub fn spec(&self) -> Cgroup {
        self.spec.clone()
    }

    fn is_v1(&self) -> bool {
        !self.spec.v1.is_empty()
    }

    fn dirs(&self) -> impl Iterator<Item = &PathBuf> {
        self.spec.v1.iter().chain(&self.spec.v2)
    }

    pub(crate) fn update(&self, resources: &Resources) -> Result<(), RuntimeError> {
        limits::apply(&self.spec, resources)
    }

    pub(crate) fn usage(&self) -> Stats {
        if self.is_v1() { stats::usage_v1(&self.spec) } else { stats::usage_v2(&self.spec) }
    }

    pub(crate) fn stats(&self) -> Result<Stats, RuntimeError> {
        if self.is_v1() { stats::read_v1(&self.spec) } else { stats::read_v2(&self.spec) }
    }

    /// Returns the directory that lists the container's processes: the unified directory, or else the most suitable v1
    /// directory.
    fn process_dir(&self) -> Option<&PathBuf> {
        self.spec.v2.as_ref().or_else(|| v1_dir(&self.spec, "pids").or(self.spec.v1.first()))
    }

    pub(crate) fn pids(&self) -> Result<Vec<i32>, RuntimeError> {
        let mut pids = Vec::new();
        if let Some(dir) = self.process_dir() {
            collect_pids(dir, &mut pids).at("list processes of", dir)?;
        }
        pids.sort_unstable();
        Ok(pids)
    }

    pub(crate) fn kill_all(&self) -> Result<(), RuntimeError> {
        if let Some(dir) = &self.spec.v2
            && std::fs::write(dir.join("cgroup.kill"), "1").is_ok()
        {
            return Ok(());
        }
        for _ in 0..10 {
            let pids = self.pids()?;
            if pids.is_empty() {
                break;
            }
            for pid in pids {
                let _ = engine_shim::sys::kill(pid, libc::SIGKILL);
            }
        }
        Ok(())
    }

    pub(crate) fn set_frozen(&self, frozen: bool) -> Result<(), RuntimeError> {
        let dir = controller_dir(&self.spec, "freezer");
        let freezer = FreezerController::new(dir.clone(), v1_dir(&self.spec, "freezer").is_none());
        let done = if frozen { freezer.freeze() } else { freezer.thaw() };
        done.map_err(|error| limits::explain(&dir, &error))
    }

    pub(crate) fn is_frozen(&self) -> bool {
        if let Some(dir) = v1_dir(&self.spec, "freezer") {
            return matches!(FreezerController::new(dir.clone(), false).state(), Ok(FreezerState::Frozen));
        }
        // On v2, cgroups-rs reports only the requested state, so read `cgroup.events` to see whether freezing has
        // finished.
        let Some(dir) = &self.spec.v2 else { return false };
        std::fs::read_to_string(dir.join("cgroup.events"))
            .is_ok_and(|text| text.lines().any(|line| line == "frozen 1"))
    }

    fn remove_once(&self) -> Result<(), RuntimeError> {
        let mut result = Ok(());
        for dir in self.dirs() {
            if let Err(error) = remove_tree(dir) {
                result = Err(error).at("remove", dir);
            }
        }
        result
    }
}

fn collect_pids(dir: &Path, pids: &mut Vec<i32>) -> io::Result<()> {
    let text = std::fs::read_to_string(dir.join("cgroup.procs"))?;
    pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
    for child in children(dir) {
        let _ = collect_pids(&child, pids);
    }
    Ok(())
}

/// Removes a cgroup. Looks for nested cgroups only if the first attempt fails.
fn remove_tree(dir: &Path) -> io::Result<()> {
    let remove = || match std::fs::remove_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    remove()
        .or_else(|_| children(dir).iter().try_for_each(|child| remove_tree(child)).and_then(|()| remove()))
}

fn children(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    entries
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}
