//! Reads the counters and limits of a v1 or v2 cgroup. Only the required files are read, because even an idle machine
//! samples every unit six times a minute.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::procfs::{self, column, field, read};
use crate::usage::{Usage, sum};

/// The threshold above which a limit means unlimited. Cgroup v1 writes "no limit" as a number near 2^63.
const UNLIMITED: f64 = 1e18;

static ROOT: LazyLock<Cgroup> = LazyLock::new(|| Cgroup::root(Path::new("/sys/fs/cgroup")));

#[derive(Clone)]
pub(crate) struct Cgroup {
    mount: PathBuf,
    /// The subdirectory of the cgroup mount that holds the hierarchy used to track processes. It is empty on a host
    /// with only cgroup v2.
    main: &'static str,
    path: PathBuf,
}

impl Cgroup {
    /// Returns the cgroup with this path, as listed in `/proc/PID/cgroup`.
    pub(crate) fn at(path: &str) -> Self {
        ROOT.child(path.trim_start_matches('/'))
    }

    fn root(mount: &Path) -> Self {
        let main = ["", "unified"].into_iter().find(|it| mount.join(it).join("cgroup.controllers").exists());
        Self { mount: mount.to_owned(), main: main.unwrap_or("systemd"), path: PathBuf::new() }
    }

    pub(crate) fn child(&self, name: &str) -> Self {
        Self { path: self.path.join(name), ..self.clone() }
    }

    /// Lists the cgroup's children and files.
    pub(crate) fn entries(&self) -> Vec<String> {
        let entries = self.mount.join(self.main).join(&self.path).read_dir().into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.file("cgroup.procs").unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Whether the cgroup or one of its descendants has a process.
    pub(crate) fn is_populated(&self) -> bool {
        self.file("cgroup.events").is_some_and(|text| text.contains("populated 1"))
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage { cpu: self.cpu_seconds(), memory: self.memory(), disk_io: self.disk_io(), ..Usage::default() }
    }

    /// Returns the CPU limit in cores.
    pub(crate) fn cpu_limit(&self) -> Option<f64> {
        let legacy = || Some(self.v1("cpu", "cpu.cfs_quota_us")? + &self.v1("cpu", "cpu.cfs_period_us")?);
        let text = self.file("cpu.max").or_else(legacy)?;
        Some(column(&text, 0)? / column(&text, 1)?).filter(|cores| *cores > 0.0)
    }

    pub(crate) fn memory_limit(&self) -> Option<f64> {
        let text = self.file("memory.max").or_else(|| self.v1("memory", "memory.limit_in_bytes"))?;
        column(&text, 0).filter(|bytes| *bytes < UNLIMITED)
    }

    fn cpu_seconds(&self) -> Option<f64> {
        match self.v1("cpuacct", "cpuacct.usage") {
            Some(text) => Some(column(&text, 0)? / 1e9),
            None => Some(field(&self.file("cpu.stat")?, "usage_usec")? / 1e6),
        }
    }

    /// Returns the memory usage as `docker stats` counts it. Without a memory controller, sums the resident memory of
    /// the processes.
    fn memory(&self) -> Option<f64> {
        let (used, inactive) = if let Some(used) = self.file("memory.current") {
            (used, field(&self.file("memory.stat")?, "inactive_file")?)
        } else if let Some(used) = self.v1("memory", "memory.usage_in_bytes") {
            (used, field(&self.v1("memory", "memory.stat")?, "total_inactive_file")?)
        } else {
            return sum(self.pids().into_iter().map(procfs::resident_memory));
        };
        Some((column(&used, 0)? - inactive).max(0.0))
    }

    /// Returns the disk I/O. A unit without limits has no I/O controller. In that case, the result is summed from the
    /// counters of the unit's processes, which include their exited children.
    fn disk_io(&self) -> Option<f64> {
        let Some(text) = self.file("io.stat") else {
            let total =
                self.v1("blkio", "blkio.throttle.io_service_bytes").and_then(|it| field(&it, "Total"));
            return total.or_else(|| sum(self.pids().into_iter().map(procfs::disk_io)));
        };
        let bytes = |item: &str| item.strip_prefix("rbytes=").or(item.strip_prefix("wbytes="))?.parse().ok();
        sum(text.split_ascii_whitespace().map(bytes)).or(Some(0.0))
    }

    fn file(&self, name: &str) -> Option<String> {
        read(self.mount.join(self.main).join(&self.path).join(name))
    }

    fn v1(&self, controller: &str, name: &str) -> Option<String> {
        if self.main.is_empty() {
            None
        } else {
            read(self.mount.join(controller).join(&self.path).join(name))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_give_the_same_figures() {
        let v2 = [
            ("cgroup.controllers", ""),
            ("a/cpu.stat", "usage_usec 1500000\nuser_usec 1\n"),
            ("a/cpu.max", "50000 100000\n"),
            ("a/memory.current", "900\n"),
            ("a/memory.stat", "active_file 1\ninactive_file 100\n"),
            ("a/memory.max", "max\n"),
            ("a/io.stat", "8:0 rbytes=1 wbytes=2 rios=9 dbytes=9\n8:16 rbytes=4 wbytes=0\n"),
        ];
        let v1 = [
            ("cpuacct/a/cpuacct.usage", "1500000000\n"),
            ("cpu/a/cpu.cfs_quota_us", "50000\n"),
            ("cpu/a/cpu.cfs_period_us", "100000\n"),
            ("memory/a/memory.usage_in_bytes", "900\n"),
            ("memory/a/memory.stat", "inactive_file 1\ntotal_inactive_file 100\n"),
            ("memory/a/memory.limit_in_bytes", "9223372036854771712\n"),
            ("blkio/a/blkio.throttle.io_service_bytes", "8:0 Total 3\nTotal 7\n"),
        ];
        for files in [v2, v1] {
            let mount = tempfile::tempdir().unwrap();
            for (name, text) in files {
                let path = mount.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            let cgroup = Cgroup::root(mount.path()).child("a");
            let expected =
                Usage { cpu: Some(1.5), memory: Some(800.0), disk_io: Some(7.0), ..Usage::default() };
            assert_eq!(
                (cgroup.usage(), cgroup.cpu_limit(), cgroup.memory_limit()),
                (expected, Some(0.5), None)
            );
        }
    }
}
