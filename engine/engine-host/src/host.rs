//! Reads facts about the machine that the engine runs on.

use std::path::Path;

use engine_core::timestamp;

/// Name and version of the operating system, from os-release.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OsRelease {
    pub pretty: String,
    pub version: String,
}

/// Reads the os-release file. If there is none, the name is `Linux`.
pub fn os_release() -> OsRelease {
    let read = |path| std::fs::read_to_string(path).ok();
    parse_os_release(&read("/etc/os-release").or_else(|| read("/usr/lib/os-release")).unwrap_or_default())
}

fn parse_os_release(text: &str) -> OsRelease {
    let value = |key: &str| {
        let line = text.lines().find_map(|l| l.strip_prefix(key)?.strip_prefix('='))?;
        Some(line.trim().trim_matches(['"', '\'']).to_owned())
    };
    OsRelease {
        pretty: value("PRETTY_NAME").unwrap_or_else(|| "Linux".into()),
        version: value("VERSION_ID").unwrap_or_default(),
    }
}

/// Returns the kernel's version as `uname -r` prints it.
pub fn kernel_version() -> String {
    proc_line("sys/kernel/osrelease")
}

/// The host's name.
pub fn name() -> String {
    proc_line("sys/kernel/hostname")
}

fn proc_line(path: &str) -> String {
    std::fs::read_to_string(Path::new("/proc").join(path)).unwrap_or_default().trim().to_owned()
}

/// Whether the sysctl at `path`, relative to /proc/sys, is set to 1.
pub fn sysctl_on(path: &str) -> bool {
    proc_line(&format!("sys/{path}")) == "1"
}

/// Returns the number of CPUs that this process may use.
pub fn cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the host's total memory in bytes.
pub fn memory_total() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find_map(|l| l.strip_prefix("MemTotal:")).unwrap_or_default();
    line.trim().trim_end_matches("kB").trim().parse::<u64>().unwrap_or(0) * 1024
}

/// The number of descriptors of this process.
pub fn open_files() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

/// Returns the resident memory of this process in bytes.
pub fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:"))?;
    line.trim().trim_end_matches("kB").trim().parse::<u64>().ok().map(|kib| kib * 1024)
}

/// The number of threads of this process.
pub fn threads() -> usize {
    std::fs::read_dir("/proc/self/task").map_or(0, Iterator::count)
}

/// Whether cgroup v2 is the only hierarchy.
pub fn is_pure_cgroup2() -> bool {
    Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// Whether this cgroup controller is available, in either version.
pub fn has_controller(name: &str) -> bool {
    if is_pure_cgroup2() {
        let listed = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
        return listed.split_whitespace().any(|c| c == name);
    }
    Path::new("/sys/fs/cgroup").join(name).exists()
}

/// Whether cgroups can limit swap.
pub fn has_swap_limit() -> bool {
    is_pure_cgroup2() || Path::new("/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes").exists()
}

/// Returns Docker's name for the type of the file system at `path`.
pub fn filesystem_name(path: &Path) -> &'static str {
    let magic = nix::sys::statfs::statfs(path).map(|s| s.filesystem_type().0).unwrap_or_default();
    match magic as u64 {
        0xEF53 => "extfs",
        0x5846_5342 => "xfs",
        0x9123_683E => "btrfs",
        0x0102_1994 => "tmpfs",
        0x794C_7630 => "overlayfs",
        0xF2F5_2010 => "f2fs",
        _ => "<unknown>",
    }
}

/// The current time as the API shows it.
pub fn now_rfc3339() -> String {
    timestamp::rfc3339(crate::clock::now())
}

/// Returns the highest ID among the online CPUs or memory nodes, plus one. `kind` selects the directory in
/// `/sys/devices/system`.
fn count_online(kind: &str) -> Option<usize> {
    let online = std::fs::read_to_string(format!("/sys/devices/system/{kind}/online")).ok()?;
    Some(online.trim().rsplit([',', '-']).next()?.parse::<usize>().ok()? + 1)
}

/// Provides the facts about this machine that engine-core's decisions need.
pub struct LocalSystem;

impl engine_core::system::System for LocalSystem {
    /// Returns the number of CPUs that containers can use, even if the engine itself is pinned to fewer.
    fn cpus(&self) -> usize {
        count_online("cpu").unwrap_or_else(cpus)
    }

    fn memory_nodes(&self) -> usize {
        count_online("node").unwrap_or(1)
    }

    /// Whether cgroups support block I/O weights.
    fn has_blkio_weight(&self) -> bool {
        let v1 = |file: &str| Path::new("/sys/fs/cgroup/blkio").join(file).exists();
        if is_pure_cgroup2() { has_controller("io") } else { v1("blkio.weight") || v1("blkio.bfq.weight") }
    }

    fn is_cgroup2(&self) -> bool {
        is_pure_cgroup2()
    }

    fn has_controller(&self, name: &str) -> bool {
        has_controller(name)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn hostname(&self) -> String {
        name()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn os_release_with_and_without_quotes() {
        let os =
            parse_os_release("NAME=\"X\"\nPRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"\nVERSION_ID=12\n");
        assert_eq!(os, OsRelease { pretty: "Debian GNU/Linux 12 (bookworm)".into(), version: "12".into() });
        assert_eq!(parse_os_release("").pretty, "Linux");
    }
}
