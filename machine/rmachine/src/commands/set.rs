//! `rmachine set`: more memory, processors or disk for a machine that is there already, from its next start on.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_core::resources::{Capacity, Change, Resources, mebibytes, megabytes};
use machine_types::{MachineName, State};

use crate::commands::confirm::Force;
use crate::commands::create::size;
use crate::commands::power::{locked, restart_all};
use crate::context::Context;
use crate::failure::Failure;
use crate::machine::{Machine, READY_LIMIT, name_or_default};
use crate::progress::Silent;

/// Flags of `set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Memory, as 2G or 1536M; a plain number counts in MiB
    #[arg(long, alias = "qemu-memory", value_name = "SIZE", value_parser = size::mebibytes)]
    memory: Option<u32>,
    /// Virtual processors
    #[arg(long, aliases = ["cpu", "qemu-cpu-count"], value_name = "COUNT")]
    cpus: Option<u32>,
    /// State disk, as 40G; it can only grow
    #[arg(long, alias = "qemu-disk-size", value_name = "SIZE", value_parser = size::megabytes)]
    disk: Option<u64>,
    /// Restart the machine now, so that it has the new values
    #[arg(long)]
    restart: bool,
    #[command(flatten)]
    force: Force,
}

const STATE_LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn run(context: &Context, args: &Set) -> Result<ExitCode, Failure> {
    let name = name_or_default(context, args.name.as_ref())?;
    let change = Change { memory: args.memory, cpus: args.cpus, disk: args.disk };
    if change.is_empty() && !args.restart {
        let (now, next) = Machine::load(context, &name)?.driver.resources()?;
        print(&now, &next);
        return Ok(ExitCode::SUCCESS);
    }
    let runs = apply(context, &name, &change)?;
    if args.restart {
        return restart_all(context, &[name], args.force.answer(), READY_LIMIT);
    }
    if runs {
        eprintln!("hint: it runs on as it is until `rmachine restart {name}`");
    }
    Ok(ExitCode::SUCCESS)
}

/// Notes the change, and says whether the machine runs with something else until it is restarted.
fn apply(context: &Context, name: &MachineName, change: &Change) -> Result<bool, Failure> {
    let (mut machine, _lock) = locked(context, name)?;
    let mut changed = None;
    machine.drive(context, &Silent, READY_LIMIT, |driver, session| {
        changed = Some(driver.change_resources(session, change)?);
        Ok(())
    })?;
    let (now, _) = machine.driver.resources()?;
    let new = changed.unwrap_or(now);
    for warning in capacity(context).warnings(&only_new(&now, &new)) {
        eprintln!("warning: {warning}");
    }
    if new == now {
        eprintln!("{name} has {new}");
        return Ok(false);
    }
    eprintln!("{name} has {new} from its next start on");
    Ok(machine.state(STATE_LIMIT)? != State::Stopped)
}

/// Without what stays as it is: that needs no warning.
fn only_new(now: &Resources, new: &Resources) -> Resources {
    Resources {
        memory: if new.memory == now.memory { 0 } else { new.memory },
        cpus: if new.cpus == now.cpus { 0 } else { new.cpus },
        disk: if new.disk == now.disk { 0 } else { new.disk },
    }
}

fn print(now: &Resources, next: &Resources) {
    let values = |it: &Resources| [mebibytes(it.memory.into()), it.cpus.to_string(), megabytes(it.disk)];
    for ((what, now), next) in ["memory", "cpus", "disk"].into_iter().zip(values(now)).zip(values(next)) {
        if now == next {
            say!("{what}: {now}");
        } else {
            say!("{what}: {now}, from the next start on {next}");
        }
    }
}

/// What this workstation has. Where that cannot be found out, nothing is too much.
fn capacity(context: &Context) -> Capacity {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kibibytes = total.and_then(|text| text.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    let free = nix::sys::statvfs::statvfs(context.store.root())
        .map(|stat| stat.blocks_available().saturating_mul(stat.fragment_size()) / 1_000_000);
    Capacity {
        memory: kibibytes.map_or(u64::MAX, |kibibytes| kibibytes >> 10),
        cpus: std::thread::available_parallelism().map_or(usize::MAX, usize::from),
        disk: free.unwrap_or(u64::MAX),
    }
}
