//! Data types for a container's resource limits and usage.

use serde::{Deserialize, Serialize};

/// Limits, in Docker's units; `None` means not limited.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// The memory limit in bytes.
    pub memory: Option<u64>,
    /// The soft memory limit in bytes.
    pub memory_reservation: Option<u64>,
    /// Memory plus swap in bytes; -1 is unlimited swap.
    pub memory_swap: Option<i64>,
    /// The swappiness from 0 to 100. Only cgroup v1 supports it.
    pub memory_swappiness: Option<u64>,
    pub oom_kill_disable: bool,
    /// The relative CPU weight, on the v1 scale for both cgroup versions. The default is 1024.
    pub cpu_shares: Option<u64>,
    /// The CPU scheduling period in microseconds.
    pub cpu_period: Option<u64>,
    /// The CPU time allowed per period, in microseconds.
    pub cpu_quota: Option<i64>,
    /// The CPU limit (`--cpus`) in billionths of a CPU. It is used when no quota is set.
    pub nano_cpus: Option<u64>,
    pub cpuset_cpus: String,
    pub cpuset_mems: String,
    /// The maximum number of processes. `None`, 0 and -1 mean unlimited.
    pub pids: Option<i64>,
    /// The relative I/O weight, from 10 to 1000.
    pub blkio_weight: Option<u16>,
    pub blkio_read_bps: Vec<BlkioDevice>,
    pub blkio_write_bps: Vec<BlkioDevice>,
    pub blkio_read_iops: Vec<BlkioDevice>,
    pub blkio_write_iops: Vec<BlkioDevice>,
    /// The devices allowed in addition to the standard devices. Ignored if `all_devices` is set.
    pub devices: Vec<DeviceRule>,
    /// Whether every device is allowed, as in a privileged container.
    pub all_devices: bool,
}

/// One throttled device.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BlkioDevice {
    pub major: u32,
    pub minor: u32,
    pub rate: u64,
}

/// A rule that allows a container to use a device. A major or minor number of `None` matches any number.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// The device type: `a` (all), `b` (block) or `c` (character).
    pub kind: char,
    pub major: Option<u32>,
    pub minor: Option<u32>,
    /// The allowed access: any of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
}

/// A sample for `docker stats`, in Docker's units; fields follow its JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stats {
    /// The total CPU time in nanoseconds.
    pub cpu_total: u64,
    pub cpu_user: u64,
    pub cpu_system: u64,
    /// The time used on each CPU. Empty on cgroup v2.
    pub per_cpu: Vec<u64>,
    pub cpu_periods: u64,
    pub cpu_throttled_periods: u64,
    pub cpu_throttled_time: u64,
    pub memory_usage: u64,
    pub memory_max_usage: u64,
    /// The memory limit, or the host's total memory if there is no limit.
    pub memory_limit: u64,
    pub memory_failcnt: u64,
    /// The values in `memory.stat`, by key.
    pub memory_stats: std::collections::BTreeMap<String, u64>,
    pub pids: u64,
    /// The maximum number of processes, or `None` if there is no limit.
    pub pids_limit: Option<u64>,
    /// The bytes transferred per device, as (major, minor, operation, bytes).
    pub io_bytes: Vec<(u64, u64, String, u64)>,
    pub io_operations: Vec<(u64, u64, String, u64)>,
    /// True when read from a unified hierarchy.
    pub unified: bool,
}

impl Resources {
    /// Returns the CPU quota in microseconds per period, either as given or derived from `nano_cpus`.
    pub fn quota(&self) -> Option<i64> {
        match (self.cpu_quota, self.nano_cpus) {
            (Some(quota), _) if quota != 0 => Some(quota),
            (_, Some(nano)) if nano > 0 => {
                let period = self.cpu_period.filter(|period| *period > 0).unwrap_or(100_000);
                i64::try_from(u128::from(nano) * u128::from(period) / 1_000_000_000).ok()
            }
            _ => None,
        }
    }
}
