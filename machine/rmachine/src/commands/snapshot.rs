//! `rmachine snapshot` and `restore`: save and restore the contents of a machine's disk.

mod replaced;
pub(crate) mod shares;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT, known, locked, name_or_default, refuse_unfinished};
use machine_control::planner::Plan;
use machine_control::progress::Printer;
use machine_control::ssh::output_as_root;
use machine_control::{identity, ignition};
use machine_store::{Snapshot, Snapshots};
use machine_types::{MachineName, State};
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::force::Confirmed;
use crate::commands::format::{Format, Style};
use crate::start::bring_up;
use crate::table::align;

const STATE_LIMIT: Duration = Duration::from_secs(10);
/// How long to wait for a machine to flush its pending writes.
const SYNC_LIMIT: Duration = Duration::from_secs(20);

/// Arguments of `snapshot`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    make: Make,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a snapshot of a machine's disk (the default command)
    Create(Make),
    /// List snapshots
    #[command(visible_alias = "list")]
    Ls(List),
    /// Remove snapshots
    #[command(visible_alias = "delete")]
    Rm(Remove),
    /// Restore a snapshot, like `rmachine restore`
    #[command(visible_alias = "apply")]
    Restore(Restore),
}

#[derive(Debug, Args)]
struct Make {
    /// Name of the machine [default: default]
    #[arg(value_name = "NAME")]
    machine: Option<String>,
    /// Name of the snapshot [default: snapshot1 and so on]
    #[arg(long = "name", short_alias = 's', alias = "tag", value_name = "SNAPSHOT")]
    snapshot: Option<String>,
}

/// Flags of `snapshots`.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Names of machines [default: all]
    #[arg(value_name = "NAME")]
    machines: Vec<String>,
    #[command(flatten)]
    format: Format,
}

#[derive(Debug, Args)]
struct Remove {
    /// Name of the machine
    #[arg(value_name = "NAME")]
    machine: String,
    /// Names of the snapshots to remove
    #[arg(value_name = "SNAPSHOT", required = true)]
    snapshots: Vec<String>,
}

/// Flags of `restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Name of the machine
    #[arg(value_name = "NAME")]
    machine: String,
    /// Name of the snapshot
    snapshot: String,
    /// If the machine is running, stop it first and start it again afterwards
    #[arg(long)]
    restart: bool,
    #[command(flatten)]
    confirmed: Confirmed,
}

pub(crate) fn run(context: &Context, args: &SnapshotArgs) -> Result<ExitCode, Failure> {
    match &args.action {
        None => make(context, &args.make),
        Some(Action::Create(args)) => make(context, args),
        Some(Action::Ls(args)) => list(context, args),
        Some(Action::Rm(args)) => remove(context, args),
        Some(Action::Restore(args)) => restore(context, args),
    }
}

fn make(context: &Context, args: &Make) -> Result<ExitCode, Failure> {
    if let Some(name) = &args.snapshot {
        check_name(name)?;
    }
    let name = name_or_default(context, args.machine.as_ref())?;
    let (mut machine, _lock) = locked(context, &name)?;
    // This call fails if the driver keeps no disk on this workstation.
    machine.driver.copied(&name, machine.record.id)?;
    refuse_unfinished(&machine)?;
    refuse_member(&machine, "bringing one member back to an earlier state")?;
    let all = Snapshots::of(&machine.place.dir);
    let wanted = match &args.snapshot {
        Some(wanted) if all.find(wanted)?.is_some() => {
            return Err(Failure::new(format!("machine `{name}` has a snapshot `{wanted}` already")).hint(
                format!("choose another name, or remove it with `rmachine snapshot rm {name} {wanted}`"),
            ));
        }
        Some(wanted) => wanted.clone(),
        None => free_name(&all.list()?),
    };
    let printer = Printer::new(&name);
    let running = machine.state(STATE_LIMIT)? != State::Stopped;
    let snapshot = Snapshot { name: wanted.clone(), created: now(), running, size: 0 };
    printer.step("copying its disk");
    all.make(&snapshot, |to| {
        shares::record(&machine, to)?;
        copy_disk(context, &mut machine, &printer, to)
    })?;
    printer.step(&format!("snapshot {wanted} is made"));
    shares::warn_of_uncopied(
        &machine,
        &printer,
        "a restore will not bring that data back. Back it up yourself",
    );
    eprintln!("hint: restore it with `rmachine restore {name} {wanted}`");
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn list(context: &Context, args: &List) -> Result<ExitCode, Failure> {
    let names = match &args.machines[..] {
        [] => context.store.names()?,
        names => names.iter().map(|name| known(name)).collect::<Result<_, _>>()?,
    };
    let mut found = Vec::new();
    for name in names {
        if !args.machines.is_empty() {
            // This call fails if the machine does not exist.
            context.store.load(&name)?;
        }
        let all = Snapshots::of(&context.store.machine(&name)).list()?;
        found.extend(all.into_iter().map(|snapshot| (name.clone(), snapshot)));
    }
    match args.format.style() {
        Style::Json => {
            let value = |(machine, it): &(MachineName, Snapshot)| {
                json!({
                    "Machine": machine, "Name": it.name, "Created": it.created, "Running": it.running, "Size": it.size,
                })
            };
            say!("{}", serde_json::Value::from(found.iter().map(value).collect::<Vec<_>>()));
        }
        Style::Table => {
            let header = ["MACHINE", "SNAPSHOT", "CREATED", "SIZE", "MACHINE WAS"];
            let mut lines = vec![header.map(str::to_owned).to_vec()];
            lines.extend(found.into_iter().map(|(machine, it)| {
                let was = if it.running { "running" } else { "stopped" };
                vec![
                    machine.to_string(),
                    it.name,
                    it.created,
                    format!("{:.1} MB", it.size as f64 / 1e6),
                    was.into(),
                ]
            }));
            put!("{}", align(&lines));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn remove(context: &Context, args: &Remove) -> Result<ExitCode, Failure> {
    let name = known(&args.machine)?;
    let (machine, _lock) = locked(context, &name)?;
    let all = Snapshots::of(&machine.place.dir);
    for snapshot in &args.snapshots {
        find(&all, &name, snapshot)?;
    }
    for snapshot in &args.snapshots {
        all.remove(snapshot)?;
        eprintln!("Successfully removed {snapshot}");
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn restore(context: &Context, args: &Restore) -> Result<ExitCode, Failure> {
    let name = known(&args.machine)?;
    let (mut machine, _lock) = locked(context, &name)?;
    refuse_member(&machine, "bringing one member back to an earlier state")?;
    let all = Snapshots::of(&machine.place.dir);
    find(&all, &name, &args.snapshot)?;
    let printer = Printer::new(&name);
    let is_running = machine.state(STATE_LIMIT)? != State::Stopped;
    if is_running && !args.restart {
        return Err(Failure::new(format!("machine `{name}` runs, and its disk is in use")).hint(format!(
            "stop it first, or have it restarted: `rmachine restore --restart {name} {}`",
            args.snapshot
        )));
    }
    let mut plan = Plan::default();
    plan.step(format!(
        "About to restore snapshot {} of {name}; its present disk becomes a snapshot",
        args.snapshot
    ));
    if plan.approve(args.confirmed.consent())?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    if is_running {
        printer.step("stopping");
        machine.drive(context, &printer, READY_LIMIT, |driver, session| driver.stop(session))?;
    }
    shares::warn_of_missing(&machine, &all.disk(&args.snapshot));
    printer.step("copying the snapshot's disk");
    replaced::restore(&all, &args.snapshot, |from, old| {
        shares::record(&machine, old)?;
        machine
            .drive(context, &printer, READY_LIMIT, |driver, session| driver.replace_disk(session, from, old))
    })?;
    // The machine's keys or name may have changed since the snapshot was taken.
    identity::write(context, &machine, ignition::stored(&machine)?.as_ref(), false)?;
    printer.step(&format!("snapshot {} is restored", args.snapshot));
    shares::warn_of_uncopied(&machine, &printer, "the restored containers find that data as it is now");
    eprintln!("hint: what was there before is the snapshot {}", replaced::NEWEST);
    if args.restart {
        bring_up(context, &mut machine, &printer, READY_LIMIT)?;
        printer.step("started");
    } else {
        eprintln!("hint: start it with `rmachine start {name}`");
    }
    Ok(ExitCode::SUCCESS)
}

/// Copies a machine's disk into a new file. A running machine flushes its pending writes first, and keeps running.
pub(crate) fn copy_disk(
    context: &Context,
    machine: &mut Machine,
    printer: &Printer,
    to: &Path,
) -> Result<(), Failure> {
    let state = machine.state(STATE_LIMIT)?;
    if state == State::Running
        && let Err(failure) = output_as_root(machine, "sync", SYNC_LIMIT)
    {
        printer.step(&format!("warning: the last seconds may be missing: {}", failure.message));
    }
    machine.drive(context, printer, READY_LIMIT, |driver, session| driver.copy_disk(session, to))
}

/// Fails if the machine is in a cluster. The cluster's store assumes that a member never loses data and is never
/// duplicated.
pub(crate) fn refuse_member(machine: &Machine, what: &str) -> Result<(), Failure> {
    let Some(cluster) = &machine.record.host_options.cluster else { return Ok(()) };
    let name = &machine.record.name;
    Err(Failure::new(format!(
        "machine `{name}` is a member of cluster `{cluster}`: {what} would damage the cluster's store"
    ))
    .hint(format!(
        "keep what is in the store with `rmachine kvctl --cluster {cluster} snapshot save FILE`; after `rmachine \
         cluster leave {name}` it is a machine like any other"
    )))
}

pub(crate) fn now() -> String {
    let now = OffsetDateTime::now_utc();
    now.replace_nanosecond(0).unwrap_or(now).format(&Rfc3339).expect("the present has a date")
}

fn find(all: &Snapshots, machine: &MachineName, snapshot: &str) -> Result<Snapshot, Failure> {
    all.find(snapshot)?.ok_or_else(|| {
        Failure::new(format!("machine `{machine}` has no snapshot `{snapshot}`"))
            .hint(format!("see them with `rmachine snapshots {machine}`"))
    })
}

/// Returns the first of snapshot1, snapshot2 and so on that is free.
fn free_name(taken: &[Snapshot]) -> String {
    let names = (1..).map(|number| format!("snapshot{number}"));
    let mut free = names.filter(|name| !taken.iter().any(|snapshot| snapshot.name == *name));
    free.next().expect("numbers do not end")
}

fn check_name(name: &str) -> Result<(), Failure> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(allowed) && name.len() <= 63
    {
        return Ok(());
    }
    Err(Failure::new(format!("`{name}` is not a valid name of a snapshot"))
        .hint("use up to 63 letters, digits, `-`, `.` and `_`, and begin with a letter or digit"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_in_the_directory_and_free_ones_fill_gaps() {
        for good in ["a", "before-1.2", "2026-01-01", "a_b"] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "../x", "a/b", ".a", "-a", "a b", "ü"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        let taken = ["snapshot1", "snapshot3"].map(|name| Snapshot {
            name: name.into(),
            created: String::new(),
            running: false,
            size: 0,
        });
        assert_eq!(free_name(&taken), "snapshot2");
    }
}
