//! Finds the running service units, and the containers that each runs.
//!
//! A unit with `ExecStart=docker run` has only the idle client in its cgroup. Its container is found by the name on the
//! client's command line, or by the label `rmachine.unit`.

use metrics_api::attached_container;

use crate::cgroup::Cgroup;
use crate::containers::Container;
use crate::procfs;

/// The maximum number of a unit's processes to examine when looking for a docker client.
const INSPECTED_PROCESSES: usize = 16;

pub(crate) struct Unit {
    pub(crate) name: String,
    pub(crate) cgroup: Cgroup,
    pub(crate) pids: Vec<u32>,
}

pub(crate) fn running() -> Vec<Unit> {
    // A supervisor that is not PID 1 has its slices further down, and this process is one of its units.
    let own = procfs::read("/proc/self/cgroup").unwrap_or_default();
    let root = own.lines().find_map(|line| line.strip_prefix("0::")?.rsplit_once("/system.slice/"));
    let mut slices = vec![Cgroup::at(root.map_or("", |(root, _)| root))];
    let mut units = Vec::new();
    while let Some(slice) = slices.pop() {
        for name in slice.entries() {
            if name.ends_with(".slice") {
                slices.push(slice.child(&name));
            } else if name.ends_with(".service") {
                let cgroup = slice.child(&name);
                units.push(Unit { name, pids: cgroup.pids(), cgroup });
            }
        }
    }
    units.retain(|unit| !unit.pids.is_empty() || unit.cgroup.is_populated());
    units
}

impl Unit {
    /// Returns the containers among `all` that this unit runs.
    pub(crate) fn containers<'a>(&self, all: &'a [Container]) -> Vec<&'a Container> {
        let names = if all.is_empty() { Vec::new() } else { self.attached() };
        let is_own = |container: &&Container| match container.label("rmachine.unit") {
            "" => names.contains(&container.name) || names.contains(&container.id),
            unit => unit == self.name,
        };
        all.iter().filter(is_own).collect()
    }

    /// Returns the container name for each of the unit's docker clients. The name is empty for an unnamed container.
    pub(crate) fn attached(&self) -> Vec<String> {
        let of_process = |pid: &u32| {
            let line = procfs::read(format!("/proc/{pid}/cmdline"))?;
            attached_container(&line.split_terminator('\0').collect::<Vec<_>>()).map(str::to_owned)
        };
        self.pids.iter().take(INSPECTED_PROCESSES).filter_map(of_process).collect()
    }

    /// Reads an environment variable of the unit's first process.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let environment = procfs::read(format!("/proc/{}/environ", self.pids.first()?))?;
        environment.split('\0').find_map(|item| item.strip_prefix(name)?.strip_prefix('=')).map(str::to_owned)
    }
}
