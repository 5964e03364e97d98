//! Reads the metrics of the machine, a network namespace or a process from `/proc`.

use std::io::Read as _;
use std::path::Path;

use nix::time::ClockId;

use crate::usage::{Usage, sum};

const TICKS_PER_SECOND: f64 = 100.0;
const KIB: f64 = 1024.0;

/// A machine's total resources.
#[derive(Clone, Copy, Default)]
pub(crate) struct Capacity {
    pub(crate) cpus: u64,
    pub(crate) memory: u64,
    pub(crate) disk: u64,
}

pub(crate) fn machine(data_directory: &Path) -> (Capacity, Usage) {
    let [stat, memory, paging] =
        ["/proc/stat", "/proc/meminfo", "/proc/vmstat"].map(|it| read(it).unwrap_or_default());
    let total = field(&memory, "MemTotal:").unwrap_or_default() * KIB;
    let disk = filesystem(data_directory);
    let capacity = Capacity {
        cpus: stat.lines().skip(1).take_while(|line| line.starts_with("cpu")).count() as u64,
        memory: total as u64,
        disk: disk.map_or(0, |(used, available)| (used + available) as u64),
    };
    // Bridges and virtual links would count the same packets again.
    let is_hardware = |link: &str| Path::new("/sys/class/net").join(link).join("device").exists();
    let usage = Usage {
        // user, nice, system, irq and softirq: not idle, iowait or steal.
        cpu: sum([1, 2, 3, 6, 7].map(|index| column(&stat, index))).map(|ticks| ticks / TICKS_PER_SECOND),
        memory: field(&memory, "MemAvailable:").map(|available| total - available * KIB),
        disk: disk.map(|(used, _)| used),
        disk_io: sum(["pgpgin", "pgpgout"].map(|key| field(&paging, key))).map(|kib| kib * KIB),
        ..network("self", is_hardware)
    };
    (capacity, usage)
}

/// Bytes used and available, as `df` counts them.
fn filesystem(directory: &Path) -> Option<(f64, f64)> {
    let stat = directory.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok())?;
    let bytes = |blocks| blocks as f64 * stat.fragment_size() as f64;
    Some((bytes(stat.blocks().saturating_sub(stat.blocks_free())), bytes(stat.blocks_available())))
}

/// Returns the network traffic of a process. The values are unknown if the process shares the machine's network
/// namespace.
pub(crate) fn traffic(pid: u32) -> Usage {
    if has_own_network(pid) { network(&pid.to_string(), |link| link != "lo") } else { Usage::default() }
}

pub(crate) fn has_own_network(pid: u32) -> bool {
    std::fs::read_link(format!("/proc/{pid}/ns/net")).ok() != std::fs::read_link("/proc/self/ns/net").ok()
}

fn network(process: &str, counts: impl Fn(&str) -> bool) -> Usage {
    let [links, snmp] =
        ["dev", "snmp"].map(|file| read(format!("/proc/{process}/net/{file}")).unwrap_or_default());
    let links = links.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| counts(name.trim()));
    Usage {
        network: sum(links.flat_map(|(_, figures)| [column(figures, 0), column(figures, 8)])),
        connections: accepted_connections(&snmp),
        ..Usage::default()
    }
}

fn accepted_connections(snmp: &str) -> Option<f64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:"));
    let index = lines.next()?.split_whitespace().position(|name| name == "PassiveOpens")?;
    column(lines.next()?, index)
}

pub(crate) fn resident_memory(pid: u32) -> Option<f64> {
    Some(field(&read(format!("/proc/{pid}/status"))?, "VmRSS:")? * KIB)
}

pub(crate) fn disk_io(pid: u32) -> Option<f64> {
    let text = read(format!("/proc/{pid}/io"))?;
    sum(["read_bytes:", "write_bytes:"].map(|key| field(&text, key)))
}

/// Returns the seconds since boot, which stay comparable across restarts of this process.
pub(crate) fn uptime() -> f64 {
    ClockId::CLOCK_MONOTONIC.now().map_or(0.0, |now| std::time::Duration::from(now).as_secs_f64())
}

/// Reads a kernel file. Such files report size zero, so `read_to_string` would read them in many small pieces.
pub(crate) fn read(path: impl AsRef<Path>) -> Option<String> {
    let mut bytes = Vec::with_capacity(8192);
    std::fs::File::open(path).ok()?.take(1 << 20).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// The number after `key` in lines of `key number`.
pub(crate) fn field(text: &str, key: &str) -> Option<f64> {
    column(text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix([' ', '\t']))?, 0)
}

pub(crate) fn column(text: &str, index: usize) -> Option<f64> {
    text.split_ascii_whitespace().nth(index)?.parse().ok()
}
