//! Reads a container's resource usage from its cgroups.
//!
//! CPU time and process counts come from cgroups-rs. Memory and I/O are read directly, because that crate's v2 memory
//! reader panics if the container exits during the read, and its v1 I/O reader opens every file of the controller.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use cgroups_rs::cpu::CpuController;
use cgroups_rs::cpuacct::CpuAcctController;
use cgroups_rs::pid::PidController;
use engine_shim::spec::Cgroup;
use engine_types::limits::Stats;

use super::layout::controller_dir;
use crate::error::RuntimeError;

pub(super) fn usage_v1(spec: &Cgroup) -> Stats {
    let memory = controller_dir(spec, "memory");
    Stats {
        cpu_total: number(&controller_dir(spec, "cpuacct").join("cpuacct.usage")),
        memory_usage: number(&memory.join("memory.usage_in_bytes")),
        memory_limit: number(&memory.join("memory.limit_in_bytes")).min(host_memory()),
        memory_stats: pairs(&text(&memory.join("memory.stat"))).into_iter().collect(),
        ..Stats::default()
    }
}

pub(super) fn usage_v2(spec: &Cgroup) -> Stats {
    let dir = spec.v2.clone().unwrap_or_default();
    Stats {
        cpu_total: of(&pairs(&text(&dir.join("cpu.stat"))), "usage_usec") * 1000,
        memory_usage: number(&dir.join("memory.current")),
        memory_limit: limit(&dir.join("memory.max")).unwrap_or(u64::MAX).min(host_memory()),
        memory_stats: pairs(&text(&dir.join("memory.stat"))).into_iter().collect(),
        unified: true,
        ..Stats::default()
    }
}

pub(super) fn read_v1(spec: &Cgroup) -> Result<Stats, RuntimeError> {
    let dir = |controller| controller_dir(spec, controller);
    let memory = dir("memory");
    let blkio = dir("blkio");
    let pids = PidController::new(dir("pids"), false);
    let cpuacct = CpuAcctController::new(dir("cpuacct")).cpuacct();
    let usage = pairs(&cpuacct.stat);
    let throttling = pairs(&CpuController::new(dir("cpu"), false).cpu().stat);
    let io = |recursive: &str, flat: &str| {
        let found = device_lines(&blkio.join(recursive));
        if found.is_empty() { device_lines(&blkio.join(flat)) } else { found }
    };
    Ok(Stats {
        cpu_user: of(&usage, "user") * TICK,
        cpu_system: of(&usage, "system") * TICK,
        per_cpu: cpuacct.usage_percpu.split_whitespace().filter_map(|nanos| nanos.parse().ok()).collect(),
        cpu_periods: of(&throttling, "nr_periods"),
        cpu_throttled_periods: of(&throttling, "nr_throttled"),
        cpu_throttled_time: of(&throttling, "throttled_time"),
        memory_max_usage: number(&memory.join("memory.max_usage_in_bytes")),
        memory_failcnt: number(&memory.join("memory.failcnt")),
        pids: pids.get_pid_current().unwrap_or(0),
        pids_limit: pids.get_pid_max().ok().and_then(|limit| limit.to_string().parse().ok()),
        io_bytes: io("blkio.throttle.io_service_bytes_recursive", "blkio.throttle.io_service_bytes"),
        io_operations: io("blkio.throttle.io_serviced_recursive", "blkio.throttle.io_serviced"),
        ..usage_v1(spec)
    })
}

pub(super) fn read_v2(spec: &Cgroup) -> Result<Stats, RuntimeError> {
    let dir = spec.v2.clone().unwrap_or_default();
    let cpu = pairs(&CpuController::new(dir.clone(), true).cpu().stat);
    let pids = PidController::new(dir.clone(), true);
    let micros = |key| of(&cpu, key) * 1000;
    let (io_bytes, io_operations) = io_v2(&text(&dir.join("io.stat")));
    Ok(Stats {
        cpu_user: micros("user_usec"),
        cpu_system: micros("system_usec"),
        per_cpu: Vec::new(),
        cpu_periods: of(&cpu, "nr_periods"),
        cpu_throttled_periods: of(&cpu, "nr_throttled"),
        cpu_throttled_time: micros("throttled_usec"),
        memory_max_usage: number(&dir.join("memory.peak")),
        memory_failcnt: of(&pairs(&text(&dir.join("memory.events"))), "max"),
        pids: pids.get_pid_current().unwrap_or(0),
        pids_limit: pids.get_pid_max().ok().and_then(|limit| limit.to_string().parse().ok()),
        io_bytes,
        io_operations,
        ..usage_v2(spec)
    })
}

/// Nanoseconds in one of the kernel's USER_HZ ticks.
const TICK: u64 = 10_000_000;

fn text(path: &Path) -> String {
    // These files have no size, so without a buffer they would be read a few bytes at a time.
    let mut text = String::with_capacity(4096);
    let read = File::open(path).and_then(|mut file| file.read_to_string(&mut text));
    read.map(|_| text).unwrap_or_default()
}

fn number(path: &Path) -> u64 {
    text(path).trim().parse().unwrap_or(0)
}

fn limit(path: &Path) -> Option<u64> {
    text(path).trim().parse().ok()
}

fn pairs(text: &str) -> Vec<(String, u64)> {
    text.lines()
        .filter_map(|line| {
            line.split_once(' ').and_then(|(key, value)| Some((key.into(), value.trim().parse().ok()?)))
        })
        .collect()
}

fn of(pairs: &[(String, u64)], key: &str) -> u64 {
    pairs.iter().find(|(name, _)| name == key).map_or(0, |(_, value)| *value)
}

type DeviceValue = (u64, u64, String, u64);

/// Parses a file of lines such as `8:0 Read 123`.
fn device_lines(path: &Path) -> Vec<DeviceValue> {
    let line = |line: &str| {
        let mut words = line.split_whitespace();
        let (major, minor) = words.next()?.split_once(':')?;
        Some((
            major.parse().ok()?,
            minor.parse().ok()?,
            words.next()?.to_owned(),
            words.next()?.parse().ok()?,
        ))
    };
    text(path).lines().filter_map(line).collect()
}

/// Parses lines such as `8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0 dios=0`. Returns two lists: the bytes that each
/// device has read and written, and its numbers of read and write operations.
fn io_v2(text: &str) -> (Vec<DeviceValue>, Vec<DeviceValue>) {
    let mut bytes = Vec::new();
    let mut operations = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let Some((Ok(major), Ok(minor))) = words
            .next()
            .and_then(|word| word.split_once(':'))
            .map(|(a, b)| (a.parse::<u64>(), b.parse::<u64>()))
        else {
            continue;
        };
        for (key, value) in words.filter_map(|word| word.split_once('=')) {
            let Ok(value) = value.parse() else { continue };
            match key {
                "rbytes" => bytes.push((major, minor, "read".to_owned(), value)),
                "wbytes" => bytes.push((major, minor, "write".to_owned(), value)),
                "rios" => operations.push((major, minor, "read".to_owned(), value)),
                "wios" => operations.push((major, minor, "write".to_owned(), value)),
                _ => {}
            }
        }
    }
    (bytes, operations)
}

/// MemTotal in bytes.
fn host_memory() -> u64 {
    text(Path::new("/proc/meminfo"))
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok())
        .map_or(u64::MAX, |kib| kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v2_io_lines_are_split_by_operation() {
        let (bytes, operations) = io_v2("8:0 rbytes=10 wbytes=20 rios=1 wios=2 dbytes=0 dios=0\nnonsense\n");
        assert_eq!(bytes, [(8, 0, "read".into(), 10), (8, 0, "write".into(), 20)]);
        assert_eq!(operations, [(8, 0, "read".into(), 1), (8, 0, "write".into(), 2)]);
    }
}
