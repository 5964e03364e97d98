//! Sets limits through the controllers of cgroups-rs, on v1 and v2. Only requested limits cost a system call.

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};

use cgroups_rs::MaxValue;
use cgroups_rs::blkio::BlkIoController;
use cgroups_rs::cpu::CpuController;
use cgroups_rs::cpuset::CpuSetController;
use cgroups_rs::error::{Error, ErrorKind, Result};
use cgroups_rs::memory::MemController;
use cgroups_rs::pid::PidController;
use engine_shim::spec::Cgroup;
use engine_types::limits::Resources;

use super::layout::controller_dir;
use crate::error::{At, RuntimeError};

const DEFAULT_PERIOD: u64 = 100_000;

pub(super) fn apply(spec: &Cgroup, resources: &Resources) -> std::result::Result<(), RuntimeError> {
    let setters: [(&str, fn(PathBuf, bool, &Resources) -> Result<()>); 5] =
        [("memory", memory), ("cpu", cpu), ("cpuset", cpuset), ("pids", pids), ("blkio", throttle)];
    let v2 = spec.v1.is_empty();
    for (controller, set) in setters {
        let dir = controller_dir(spec, controller);
        set(dir.clone(), v2, resources).map_err(|error| explain(&dir, &error))?;
    }
    io_weight(&controller_dir(spec, "blkio"), resources)
}

fn memory(dir: PathBuf, v2: bool, resources: &Resources) -> Result<()> {
    let limit = positive(resources.memory).map(u64::cast_signed);
    // Docker's limit covers memory plus swap, whereas cgroup v2 limits swap alone.
    let swap = match resources.memory_swap {
        Some(both) if v2 && both != -1 => limit.map(|limit| (both - limit).max(0)),
        both => both,
    };
    let swap_file = if v2 { "memory.swap.max" } else { "memory.memsw.limit_in_bytes" };
    let swap = if swap.is_some() && dir.join(swap_file).exists() { swap } else { None };
    let controller = MemController::new(dir, v2);
    let set_limit = || limit.map_or(Ok(()), |bytes| controller.set_limit(bytes));
    // On v1, the memory limit cannot exceed the combined limit for memory and swap, so retry after setting the combined
    // limit.
    let first_attempt = set_limit();
    swap.map_or(Ok(()), |bytes| controller.set_memswap_limit(bytes))?;
    first_attempt.or_else(|_| set_limit())?;
    if let Some(bytes) = positive(resources.memory_reservation) {
        controller.set_soft_limit(bytes.cast_signed())?;
    }
    if let Some(percent) = resources.memory_swappiness
        && !v2
    {
        controller.set_swappiness(percent)?;
    }
    if resources.oom_kill_disable && !v2 { controller.disable_oom_killer() } else { Ok(()) }
}

fn cpu(dir: PathBuf, v2: bool, resources: &Resources) -> Result<()> {
    let controller = CpuController::new(dir, v2);
    if let Some(shares) = positive(resources.cpu_shares) {
        controller.set_shares(if v2 { weight_of_shares(shares) } else { shares })?;
    }
    let quota = resources.quota();
    let period = positive(resources.cpu_period);
    if v2 && (quota.is_some() || period.is_some()) {
        return controller.set_cfs_quota_and_period(quota.or(Some(-1)), period.or(Some(DEFAULT_PERIOD)));
    }
    period.map_or(Ok(()), |period| controller.set_cfs_period(period))?;
    quota.map_or(Ok(()), |quota| controller.set_cfs_quota(quota))
}

fn cpuset(dir: PathBuf, v2: bool, resources: &Resources) -> Result<()> {
    let controller = CpuSetController::new(dir, v2);
    if !resources.cpuset_cpus.is_empty() {
        controller.set_cpus(&resources.cpuset_cpus)?;
    }
    if resources.cpuset_mems.is_empty() { Ok(()) } else { controller.set_mems(&resources.cpuset_mems) }
}

fn pids(dir: PathBuf, v2: bool, resources: &Resources) -> Result<()> {
    let Some(limit) = resources.pids else { return Ok(()) };
    PidController::new(dir, v2).set_pid_max(if limit > 0 { MaxValue::Value(limit) } else { MaxValue::Max })
}

fn throttle(dir: PathBuf, v2: bool, resources: &Resources) -> Result<()> {
    let controller = BlkIoController::new(dir, v2);
    let rates: [(_, fn(&BlkIoController, u64, u64, u64) -> Result<()>); 4] = [
        (&resources.blkio_read_bps, BlkIoController::throttle_read_bps_for_device),
        (&resources.blkio_write_bps, BlkIoController::throttle_write_bps_for_device),
        (&resources.blkio_read_iops, BlkIoController::throttle_read_iops_for_device),
        (&resources.blkio_write_iops, BlkIoController::throttle_write_iops_for_device),
    ];
    for (devices, set) in rates {
        for device in devices {
            set(&controller, device.major.into(), device.minor.into(), device.rate)?;
        }
    }
    Ok(())
}

/// Sets the I/O weight. The file's name depends on the I/O scheduler, and the file may be absent. cgroups-rs knows only
/// one of the names.
fn io_weight(dir: &Path, resources: &Resources) -> std::result::Result<(), RuntimeError> {
    let Some(weight) = positive(resources.blkio_weight.map(u64::from)) else { return Ok(()) };
    let files = [
        (dir.join("blkio.weight"), weight),
        (dir.join("blkio.bfq.weight"), weight),
        (dir.join("io.weight"), 1 + weight.saturating_sub(10) * 9999 / 990),
    ];
    let found = files.into_iter().find(|(file, _)| file.exists());
    found.map_or(Ok(()), |(file, weight)| std::fs::write(&file, weight.to_string()).at("write", file))
}

fn positive(number: Option<u64>) -> Option<u64> {
    number.filter(|number| *number > 0)
}

/// Maps CPU shares (2..=262144) to a v2 weight (1..=10000) as runc does. The default of 1024 shares becomes the default
/// weight of 100.
fn weight_of_shares(shares: u64) -> u64 {
    match shares {
        0..=2 => 1,
        262_144.. => 10_000,
        _ => {
            let power = (shares as f64).log2();
            let exponent = (power * power + 125.0 * power) / 612.0 - 7.0 / 34.0;
            10f64.powf(exponent).ceil() as u64
        }
    }
}

/// Converts an error from cgroups-rs into an error that gives the file's path and the kernel's reason. If the file does
/// not exist, the error says instead that the controller is not enabled.
pub(super) fn explain(dir: &Path, error: &Error) -> RuntimeError {
    let path = match error.kind() {
        ErrorKind::WriteFailed(file, _) | ErrorKind::ReadFailed(file) => dir.join(file),
        _ => dir.to_owned(),
    };
    if !path.exists() {
        return RuntimeError::Unsupported {
            what: format!("set {}", path.file_name().unwrap_or_default().display()),
            why: "its cgroup controller is not enabled on this host".into(),
        };
    }
    let reason = error.source().map_or_else(|| error.to_string(), ToString::to_string);
    RuntimeError::File { action: "write", path, source: io::Error::other(reason) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_units_become_those_of_v2() {
        let resources = Resources {
            memory: Some(64 << 20),
            memory_swap: Some(96 << 20),
            memory_swappiness: Some(1),
            memory_reservation: Some(4096),
            nano_cpus: Some(500_000_000),
            cpu_shares: Some(1024),
            pids: Some(20),
            blkio_weight: Some(1000),
            ..Resources::default()
        };
        let expected = [
            ("memory.max", "67108864"),
            ("memory.swap.max", "33554432"),
            ("memory.low", "4096"),
            ("cpu.weight", "100"),
            ("cpu.max", "50000 100000"),
            ("pids.max", "20"),
            ("io.weight", "10000"),
        ];
        let dir = tempfile::tempdir().unwrap();
        let spec = Cgroup { v2: Some(dir.path().to_owned()), ..Cgroup::default() };
        apply(&spec, &Resources::default()).unwrap();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        for (file, _) in expected {
            std::fs::write(dir.path().join(file), "max 1000").unwrap();
        }
        apply(&spec, &resources).unwrap();
        for (file, value) in expected {
            assert_eq!(std::fs::read_to_string(dir.path().join(file)).unwrap(), value, "{file}");
        }
    }

    #[test]
    fn a_limit_without_its_controller_is_an_error() {
        let spec = Cgroup { v1: vec!["/nonexistent/cpu/x".into()], ..Cgroup::default() };
        let error = apply(&spec, &Resources { pids: Some(1), ..Resources::default() }).unwrap_err();
        assert_eq!(
            error.to_string(),
            "cannot set pids.max: its cgroup controller is not enabled on this host"
        );
    }

    #[test]
    fn weights_are_runcs() {
        let pairs =
            [(2, 1), (3, 2), (512, 59), (1024, 100), (2048, 174), (262_143, 10_000), (262_144, 10_000)];
        for (shares, weight) in pairs {
            assert_eq!(weight_of_shares(shares), weight, "{shares}");
        }
    }
}
