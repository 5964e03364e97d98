//! `rmachine cluster start` and `stop`: start or stop all machines of a cluster at once.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT};
use machine_control::planner::Plan;
use machine_types::{MachineName, State};

use crate::commands::force::Confirmed;
use crate::commands::power::{is_cut_off, runs, start_all, stop_whole};

const STATE_LIMIT: Duration = Duration::from_secs(10);

/// Flags of `cluster start`.
#[derive(Debug, Args)]
pub(super) struct Start {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
    /// Seconds to wait for each step on a machine
    #[arg(long, default_value_t = READY_LIMIT.as_secs(), value_name = "SECONDS")]
    timeout: u64,
}

/// Flags of `cluster stop`.
#[derive(Debug, Args)]
pub(super) struct Stop {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
    #[command(flatten)]
    confirmed: Confirmed,
}

pub(super) fn start(context: &Context, args: &Start) -> Result<ExitCode, Failure> {
    scaled_timeout::set(Duration::from_secs(args.timeout));
    let off = |machine: &Machine| Ok(!runs(machine)? || is_cut_off(context, &machine.record.name));
    let names = select_machines(context, &args.name, off)?;
    if names.is_empty() {
        eprintln!("all machines of cluster `{}` run", args.name);
        return Ok(ExitCode::SUCCESS);
    }
    start_all(context, &names, Duration::from_secs(args.timeout))
}

pub(super) fn stop(context: &Context, args: &Stop) -> Result<ExitCode, Failure> {
    let name = &args.name;
    let names = select_machines(context, name, |machine| Ok(machine.state(STATE_LIMIT)? != State::Stopped))?;
    if names.is_empty() {
        eprintln!("no machine of cluster `{name}` runs");
        return Plan::default().approve(args.confirmed.consent()).map(|_| ExitCode::SUCCESS);
    }
    stop_whole(context, &names, args.confirmed.consent())
}

/// Returns the machines of a cluster that match a predicate.
fn select_machines(
    context: &Context,
    cluster: &MachineName,
    holds: impl Fn(&Machine) -> Result<bool, Failure>,
) -> Result<Vec<MachineName>, Failure> {
    cluster::load(context, cluster)?;
    machine_cluster::moved::find_members(context, cluster);
    let machines = cluster::managed_machines(context, cluster)?;
    if machines.is_empty() {
        return Err(Failure::new(format!("cluster `{cluster}` has no machines"))
            .hint(format!("create some with `rmachine create --cluster {cluster} NAME …`")));
    }
    let mut names = Vec::new();
    for machine in machines {
        // Skip a machine whose creation never finished: it needs `create` or `rm`.
        if machine.record.is_complete() && holds(&machine)? {
            names.push(machine.record.name);
        }
    }
    Ok(names)
}
