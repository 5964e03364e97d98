//! The commands that turn machines on and off: `start`, `stop`, `restart` and `kill`.

pub(crate) mod plan;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::outage::{Absence, Drains};
use machine_cluster::quorum::take_turns;
use machine_cluster::{moved, roster, switch};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::{Machine, READY_LIMIT, all_known, locked};
use machine_control::planner::{Approval, Consent};
use machine_control::progress::{Printer, Silent};
use machine_control::tasks::each;
use machine_control::{address, diagnosis, drivers};
use machine_types::{MachineName, State};
use machine_workstation::revival;

use self::plan::Outage;
use crate::commands::force::Planned;
use crate::start::{bring_up, tie_to_login};

const STATE_LIMIT: Duration = Duration::from_secs(10);
/// How long `kill` waits for a machine to answer. It is short, since `kill` is meant for machines that hang.
const KILL_LIMIT: Duration = Duration::from_secs(1);

/// Flags of `start`.
#[derive(Debug, Args)]
pub(crate) struct Power {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Seconds to wait for each step on a machine
    #[arg(long, default_value_t = READY_LIMIT.as_secs(), value_name = "SECONDS")]
    timeout: u64,
}

/// Flags of `restart`.
#[derive(Debug, Args)]
pub(crate) struct Restart {
    #[command(flatten)]
    power: Power,
    #[command(flatten)]
    planned: Planned,
}

/// Flags of `stop` and `kill`.
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    planned: Planned,
}

pub(crate) fn start(context: &Context, args: &Power) -> Result<ExitCode, Failure> {
    scaled_timeout::set(Duration::from_secs(args.timeout));
    let names = all_known(context, &args.names)?;
    start_all(context, &names, Duration::from_secs(args.timeout))
}

/// Starts these machines, all at once.
pub(crate) fn start_all(
    context: &Context,
    names: &[MachineName],
    limit: Duration,
) -> Result<ExitCode, Failure> {
    // Find the machines that lost their switch now, before the first machine to start launches a new switch.
    let cut_off: Vec<&MachineName> = names.iter().filter(|name| is_cut_off(context, name)).collect();
    // Wake-on-LAN needs the cards that a computer has last reported.
    let machines = names.iter().filter_map(|name| Machine::load(context, name).ok());
    let clusters = machines.filter(provider::is_computer).filter_map(|it| it.record.host_options.cluster);
    BTreeSet::from_iter(clusters).iter().for_each(|cluster| roster::sync(context, cluster));
    each(names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        let printer = Printer::new(name);
        let url = machine.driver.engine_url();
        if address::is_displaced(&machine) {
            return Err(Failure::new(format!("another member has the address of `{name}`"))
                .hint(diagnosis::how_to_start(&machine)));
        }
        let old_address = machine.driver.address();
        if runs(&machine)? {
            // The local socket may be gone, because a machine at a provider keeps running while the workstation
            // restarts.
            let is_repaired = revival::repair(context, &mut machine);
            if address::has_moved(&machine) {
                moved::certify(context, &mut machine)?;
                note_new_url(&machine, url.as_deref());
                return Ok(());
            }
            if is_repaired && !cut_off.contains(&name) {
                printer.step("replaced its dead background processes");
                return Ok(());
            }
            if !cut_off.contains(&name) {
                return Err(already(name, "running"));
            }
            printer.step("stopping: the switch of its cluster is gone, and it must be reconnected");
            machine.drive(context, &printer, limit, |driver, session| driver.stop(session))?;
        }
        if let Some(problem) = diagnosis::lost_disk(&machine) {
            return Err(Failure::new(format!("machine `{name}` cannot start, {problem}")));
        }
        // If the store was restored from a copy, the machine's old process may still be running with its old disk.
        if drivers::kill_orphans(&machine.place.dir) > 0 {
            printer.step("ended a process of it that the store no longer knew");
        }
        printer.step("starting");
        bring_up(context, &mut machine, &printer, limit)?;
        if provider::is_shared(&machine) && machine.driver.address() != old_address {
            moved::certify(context, &mut machine)?;
            machine.record.host_options.cluster.iter().for_each(|cluster| roster::sync(context, cluster));
        }
        printer.step("started");
        note_new_url(&machine, url.as_deref());
        Ok(())
    })
}

/// Returns whether a machine runs, at the address that this workstation has for it.
pub(crate) fn runs(machine: &Machine) -> Result<bool, Failure> {
    Ok(machine.state(STATE_LIMIT)? == State::Running
        && provider::state(machine, STATE_LIMIT).is_none_or(|state| state == State::Running))
}

pub(crate) fn is_cut_off(context: &Context, name: &MachineName) -> bool {
    Machine::load(context, name).is_ok_and(|machine| lost_its_switch(context, &machine))
}

/// Returns whether a machine should be connected to its cluster's switch, but that switch is not running.
pub(crate) fn lost_its_switch(context: &Context, machine: &Machine) -> bool {
    switch::is_missing_for(context, machine)
}

pub(crate) fn restart(context: &Context, args: &Restart) -> Result<ExitCode, Failure> {
    scaled_timeout::set(Duration::from_secs(args.power.timeout));
    let names = all_known(context, &args.power.names)?;
    let limit = Duration::from_secs(args.power.timeout);
    restart_all(context, &names, args.planned.consent(), !args.planned.is_forced(), limit)
}

/// Restarts these machines. Members of the same cluster are restarted one at a time.
pub(crate) fn restart_all(
    context: &Context,
    names: &[MachineName],
    consent: Consent,
    may_drain: bool,
    limit: Duration,
) -> Result<ExitCode, Failure> {
    let outage = Outage { verb: "restart", absence: Absence::Brief, may_drain, keeps_memory: false };
    let (plan, drains) = outage.plan(context, names)?;
    if plan.approve(consent)?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    take_turns(context, names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        let printer = Printer::new(name);
        let url = machine.driver.engine_url();
        drains.around(context, &mut machine, Absence::Brief, limit, |machine| {
            printer.step("restarting");
            tie_to_login(machine);
            switch::ensure_for(context, machine)?;
            if machine.state(STATE_LIMIT)? != State::Stopped {
                crate::start::refresh_settings(context, machine, &Silent)?;
                machine.drive(context, &printer, limit, |driver, session| driver.restart(session))?;
            }
            bring_up(context, machine, &printer, limit)
        })?;
        printer.step("restarted");
        note_new_url(&machine, url.as_deref());
        Ok(())
    })
}

pub(crate) fn stop(context: &Context, args: &Stop) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    stop_all(context, &names, args.planned.consent(), !args.planned.is_forced())
}

/// Stops these machines in an orderly way.
pub(crate) fn stop_all(
    context: &Context,
    names: &[MachineName],
    consent: Consent,
    may_drain: bool,
) -> Result<ExitCode, Failure> {
    let outage = Outage { verb: "stop", absence: Absence::Lasting, may_drain, keeps_memory: false };
    let refusal = |name: &MachineName| Machine::load(context, name).ok()?.driver.check_stop().err();
    let (mut plan, drains) = outage.plan(context, names)?;
    if consent.is_dry_run {
        names.iter().filter_map(refusal).for_each(|error| plan.obstacle(error.into()));
    }
    let Some(approval) = plan.approve(consent)? else { return Ok(ExitCode::SUCCESS) };
    let stop = |name: &MachineName| stop_one(context, name, &drains, &approval);
    if drains.is_empty() {
        return each(names, stop);
    }
    // A cluster drains one machine at a time.
    Failure::join(names.iter().filter_map(|name| stop(name).err()).collect())
        .map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Stops whole clusters, or all that runs on the workstation. No machine stays that needs a majority or takes a task.
pub(crate) fn stop_whole(
    context: &Context,
    names: &[MachineName],
    consent: Consent,
) -> Result<ExitCode, Failure> {
    let outage = Outage { verb: "stop", absence: Absence::Lasting, may_drain: false, keeps_memory: false };
    let Some(approval) = outage.plan_of_machines(context, names).approve(consent)? else {
        return Ok(ExitCode::SUCCESS);
    };
    each(names, |name| stop_one(context, name, &Drains::default(), &approval))
}

fn stop_one(context: &Context, name: &MachineName, drains: &Drains, _: &Approval) -> Result<(), Failure> {
    let (mut machine, _lock) = locked(context, name)?;
    if machine.state(STATE_LIMIT)? == State::Stopped {
        return Err(already(name, "stopped"));
    }
    machine.driver.check_stop()?;
    let printer = Printer::new(name);
    drains.around(context, &mut machine, Absence::Lasting, READY_LIMIT, |machine| {
        printer.step("stopping");
        machine.drive(context, &printer, READY_LIMIT, |driver, session| driver.stop(session))
    })?;
    printer.step("stopped");
    Ok(())
}

pub(crate) fn kill(context: &Context, args: &Stop) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    let outage = Outage { verb: "kill", absence: Absence::Lasting, may_drain: false, keeps_memory: false };
    if outage.plan(context, &names)?.0.approve(args.planned.consent())?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    each(&names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        // A server that hangs looks stopped to all but its provider or its controller.
        let state = match provider::state(&machine, STATE_LIMIT) {
            None if !provider::is_shared(&machine) => Some(machine.state(KILL_LIMIT)?),
            state => state,
        };
        if state == Some(State::Stopped) {
            return Err(already(name, "stopped"));
        }
        let printer = Printer::new(name);
        machine.drive(context, &Silent, READY_LIMIT, |driver, session| driver.kill(session))?;
        printer.step("killed");
        Ok(())
    })
}

/// Prints a hint to run `rmachine env` again if the engine's URL has changed from `old`.
fn note_new_url(machine: &Machine, old: Option<&str>) {
    let new = machine.driver.engine_url();
    if let (Some(old), Some(new)) = (old, new)
        && old != new
    {
        let name = &machine.record.name;
        eprintln!("hint: its engine moved to {new}: run `eval $(rmachine env {name})` again");
    }
}

pub(crate) fn already(name: &MachineName, state: &str) -> Failure {
    Failure::compat(format!("Machine \"{name}\" is already {state}."))
}
