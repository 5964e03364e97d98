//! Changes the memory, CPUs and disk of a local machine. The changes take effect at its next start.

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT};
use machine_control::progress::Silent;
use machine_core::driver::Session;
use machine_core::resources::{Capacity, Change, Resources, mebibytes, megabytes};

use crate::commands::create::size;

#[derive(Debug, Args)]
pub(super) struct ResourceFlags {
    /// Amount of memory, such as 2G or 1536M; a number without a unit is in MiB
    #[arg(long, alias = "qemu-memory", value_name = "SIZE", value_parser = size::mebibytes)]
    memory: Option<u32>,
    /// Number of virtual CPUs
    #[arg(long, aliases = ["cpu", "qemu-cpu-count"], value_name = "COUNT")]
    cpus: Option<u32>,
    /// Size of the state disk, such as 40G; the disk can only grow
    #[arg(long, alias = "qemu-disk-size", value_name = "SIZE", value_parser = size::megabytes)]
    disk: Option<u64>,
}

impl ResourceFlags {
    fn change(&self) -> Change {
        Change { memory: self.memory, cpus: self.cpus, disk: self.disk }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.change().is_empty()
    }

    /// Checks that the driver accepts the new resources, by trying the change on a copy of the driver.
    pub(super) fn check(&self, context: &Context, machine: &Machine) -> Result<(), Failure> {
        if self.is_empty() {
            return Ok(());
        }
        let place = &machine.place;
        let cancel = context.cancel();
        let session = Session { place, observer: &Silent, cancel, ready_limit: READY_LIMIT };
        Machine::of(context, machine.record.clone())?.driver.change_resources(&session, &self.change())?;
        Ok(())
    }

    /// Stores the change, and returns whether the machine's resources at its next start will differ from those at its
    /// last start.
    pub(super) fn apply(&self, context: &Context, machine: &mut Machine) -> Result<bool, Failure> {
        if self.is_empty() {
            return Ok(false);
        }
        machine.drive(context, &Silent, READY_LIMIT, |driver, session| {
            driver.change_resources(session, &self.change()).map(drop)
        })?;
        let (now, new) = machine.driver.resources()?;
        for warning in capacity(context).warnings(&only_new(&now, &new)) {
            eprintln!("warning: {warning}");
        }
        let when = if new == now { "" } else { " from its next start on" };
        eprintln!("{} has {new}{when}", machine.record.name);
        Ok(new != now)
    }
}

/// Returns `new` with each unchanged resource set to 0, since only the resources that change need a warning.
fn only_new(now: &Resources, new: &Resources) -> Resources {
    Resources {
        memory: if new.memory == now.memory { 0 } else { new.memory },
        cpus: if new.cpus == now.cpus { 0 } else { new.cpus },
        disk: if new.disk == now.disk { 0 } else { new.disk },
    }
}

pub(super) fn print(now: &Resources, next: &Resources) {
    let values = |it: &Resources| [mebibytes(it.memory.into()), it.cpus.to_string(), megabytes(it.disk)];
    for ((what, now), next) in ["memory", "cpus", "disk"].into_iter().zip(values(now)).zip(values(next)) {
        if now == next {
            say!("{what}: {now}");
        } else {
            say!("{what}: {now}, from the next start on {next}");
        }
    }
}

/// Returns this workstation's resources. A resource that cannot be determined counts as unlimited.
fn capacity(context: &Context) -> Capacity {
    let free = nix::sys::statvfs::statvfs(context.store.root())
        .map(|stat| stat.blocks_available().saturating_mul(stat.fragment_size()) / 1_000_000);
    Capacity {
        memory: workstation_os::total_memory().unwrap_or(u64::MAX),
        cpus: std::thread::available_parallelism().map_or(usize::MAX, usize::from),
        disk: free.unwrap_or(u64::MAX),
    }
}
