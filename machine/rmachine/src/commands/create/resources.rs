//! The generic `--memory`, `--cpus` and `--disk` flags. Users tend to try them before they look for their driver's own
//! size flags.

use clap::Args;
use machine_control::failure::Failure;
use machine_core::resources::Change;
use machine_driver::{DriverInfo, Sizing};

use super::size;

/// The flags for a new machine's memory, CPUs and disk. They are alternatives to the driver's own size flags.
#[derive(Debug, Args)]
pub(crate) struct Resources {
    /// Amount of memory, such as 512M or 2G.
    /// Defaults to a quarter of this workstation's memory, at least 1G and at most 4G.
    /// For several machines or a cluster, the default is 1G
    #[arg(long, value_name = "SIZE", value_parser = size::mebibytes)]
    memory: Option<u32>,
    /// Number of virtual CPUs.
    /// Defaults to this workstation's CPU count, up to 4. For several machines or a
    /// cluster, the default is 1
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    cpus: Option<u32>,
    /// Size of the state disk, such as 40G; allocated as it fills [default: 20G]
    #[arg(long, value_name = "SIZE", value_parser = size::megabytes)]
    disk: Option<u64>,
}

impl Resources {
    pub(super) fn size(&self) -> Change {
        Change { memory: self.memory, cpus: self.cpus, disk: self.disk }
    }

    /// Rejects these flags for a driver that would ignore them.
    pub(super) fn check(&self, DriverInfo { name: driver, sizing, .. }: DriverInfo) -> Result<(), Failure> {
        let Sizing::Other(hint) = sizing else { return Ok(()) };
        let given = [
            ("--memory", self.memory.is_some()),
            ("--cpus", self.cpus.is_some()),
            ("--disk", self.disk.is_some()),
        ];
        let Some((flag, _)) = given.into_iter().find(|(_, given)| *given) else { return Ok(()) };
        Err(Failure::new(format!("`{flag}` has no effect with the driver {driver}")).hint(hint))
    }
}
