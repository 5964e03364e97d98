//! `rmachine status`: prints a machine's state as one word, or an overview of a cluster.
//!
//! For a cluster, `collect` gathers the facts into a `report`, `verdict` decides from that report alone which of them
//! are problems, and `text` prints the result.

mod collect;
mod report;
mod text;
mod verdict;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::{expired_workers, health, joined, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, name_or_default};
use machine_control::{certificate, diagnosis};
use machine_types::{MachineName, State};
use machine_workstation::ports;
use serde_json::{Value, json};

use crate::commands::format::{Format, Style};
use crate::kernel_age::{self, Kernel};

/// Flags of `status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Show a whole cluster: machines, kv members, units, alarms,
    /// certificates
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    cluster: Option<MachineName>,
    #[command(flatten)]
    flags: Flags,
}

/// The flags that `status` shares with `cluster status`.
#[derive(Debug, Args)]
pub(super) struct Flags {
    #[command(flatten)]
    format: Format,
    /// Seconds to wait for a daemon to respond
    #[arg(long, default_value_t = ANSWER_SECONDS, value_name = "SECONDS")]
    #[arg(value_parser = clap::value_parser!(u32).range(i64::from(ANSWER_SECONDS)..))]
    timeout: u32,
}

/// The default and minimum value of `--timeout`, in seconds. That timeout applies to reads from kv, fleet and the
/// engine.
const ANSWER_SECONDS: u32 = 4;
const LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn run(context: &Context, args: &Status) -> Result<ExitCode, Failure> {
    match &args.cluster {
        Some(name) => of_cluster(context, name, &args.flags),
        None => of_machine(context, &name_or_default(context, args.name.as_ref())?, &args.flags),
    }
}

impl Flags {
    fn set_timeout(&self) {
        scaled_timeout::set(scaled_timeout::DEFAULT * self.timeout / ANSWER_SECONDS);
    }
}

fn of_machine(context: &Context, name: &MachineName, flags: &Flags) -> Result<ExitCode, Failure> {
    flags.set_timeout();
    let machine = Machine::load(context, name)?;
    let state = machine.state(LIMIT)?;
    if !flags.format.is_json() {
        say!("{state}");
    }
    if state == State::Running {
        certificate::renew_if_due(context, name);
    }
    if kernel_age::is_shown()
        && let Some(kernel) = kernel_of(&machine, state)
    {
        eprintln!("{kernel}");
    }
    let mut problems = Vec::from_iter(diagnosis::problem(&machine, state));
    if problems.is_empty() && state == State::Running {
        problems = health::of_machine(context, &machine);
    }
    if state == State::Running {
        problems
            .extend(diagnosis::out_of_memory(&machine).map(|(cause, remedy)| format!("{cause}: {remedy}")));
    }
    problems.extend(ports::warnings(&machine));
    if flags.format.is_json() {
        say!("{:#}", json!({ "Name": name, "State": state.to_string(), "Problems": problems }));
    } else {
        problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn of_cluster(context: &Context, name: &MachineName, flags: &Flags) -> Result<ExitCode, Failure> {
    flags.set_timeout();
    machine_cluster::discovery::adopt(context, name, &[], None)?;
    moved::follow_cluster(context, name);
    joined::refresh_cluster(context, name, Duration::ZERO);
    let mut report = collect::report(context, name)?;
    // Request the member list only if fleet answers. Without a leader, the request would just wait.
    let fleet_answers = report.machines.iter().any(|machine| machine.is_in_fleet);
    if fleet_answers && !joined::refresh_cluster(context, name, LIMIT).is_empty() {
        report = collect::report(context, name)?;
    }
    let seen = verdict::of(&report);
    joined::pin_managers(context, name);
    match flags.format.style() {
        Style::Table => text::print(&seen),
        Style::Json => say!("{seen:#}"),
    }
    report.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if let Some(holder) = &report.lock {
        eprintln!("note: the cluster is locked: {}", machine_cluster::turn::describe(holder));
    }
    machine_cluster::ports::warn_of_closed(context, name);
    renew_certificates(context, &report, fleet_answers);
    Ok(if seen["Healthy"] == true { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Renews the certificates that running machines cannot renew by themselves.
fn renew_certificates(context: &Context, report: &report::Report, fleet_answers: bool) {
    for machine in report.machines.iter().filter(|machine| machine.state == Some(State::Running)) {
        certificate::renew_if_due(context, &machine.name);
        if fleet_answers
            && machine.problems.iter().any(|problem| problem.contains("expired"))
            && let Ok(_lock) = context.store.lock_machine(&machine.name, Duration::ZERO, &|| false)
            && let Ok(machine) = Machine::load(context, &machine.name)
        {
            expired_workers::renew(context, &machine);
        }
    }
}

/// Returns the kernel that a running machine's engine reports. For a machine that is not running, returns the kernel in
/// its record, or `None` if the machine has a boot disk and may therefore have updated itself.
fn kernel_of(machine: &Machine, state: State) -> Option<Kernel> {
    if state == State::Running {
        Kernel::of(health::engine_info(machine)["OSVersion"].as_str()?)
    } else if machine.record.driver["Boot"].is_string() {
        None
    } else {
        Kernel::of(&machine.driver.image()?)
    }
}

/// Returns the current status of a cluster, as `--format json` prints it.
pub(super) fn look(context: &Context, name: &MachineName) -> Result<Value, Failure> {
    Ok(verdict::of(&collect::report(context, name)?))
}
