//! Implements `submit`, `load`, `start`, `stop`, `unload`, `destroy` and `restart`, which request a change and wait for
//! it to take effect.

use std::time::{Duration, Instant};

use fleet_api::{Outcome, Unit, UnitState};
use fleet_unit::{TargetState, UnitOptions};
use rollout_core::Check;

use crate::cli::{Blocking, SubmittingUnits, Units};
use crate::client::Client;
use crate::commands::update::report_outdated;
use crate::error::CliError;
use crate::first_result::{Awaited, Verdict, failure};
use crate::machines::Machines;
use crate::settling::{observe, passes};
use crate::table::short;
use crate::unit_args::{is_global, submitted, unit_name};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The duration of one `--block-attempts` attempt, as in fleet. The actual polls are more frequent.
const ATTEMPT: Duration = Duration::from_millis(500);
/// The time after which a waiting start reports why it waits.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// How long a service must keep running for its start to count as successful.
const STEADY: Duration = Duration::from_millis(500);
/// How long to wait for a started unit to run, finish or fail. This equals systemd's default start timeout. A unit that
/// has no start timeout may still be starting after this time. As in fleet, it then counts as launched.
const RESULT_LIMIT: Duration = Duration::from_secs(90);
/// How long a restart waits for all machines to stop a global unit. If one machine does not respond, the unit stays
/// down on all other machines for this long.
const GLOBAL_STOP_LIMIT: Duration = Duration::from_secs(15);

/// How long a machine may take to note the launch of a unit that runs already.
const ADOPTION_LIMIT: Duration = Duration::from_secs(15);

const BUSY: &str = "a filesystem stays mounted while a process uses it";

fn is_mount(name: &str) -> bool {
    name.ends_with(".mount")
}

pub(crate) async fn submit(client: &Client, args: &SubmittingUnits) -> Result<u8, CliError> {
    refuse_signing(args)?;
    for arg in given(&args.units) {
        let unit = created(submitted(client, arg, replaceable(args, TargetState::Inactive)).await)?;
        if args.replace
            && let Some(unit) = unit
            && let Ok(name) = unit_name(&unit.name)
            && name.is_template()
        {
            report_outdated(client, arg, &name, &UnitOptions(unit.options)).await?;
        }
    }
    Ok(0)
}

pub(crate) async fn load(client: &Client, args: &SubmittingUnits) -> Result<u8, CliError> {
    submit_with_target(client, args, TargetState::Loaded).await
}

pub(crate) async fn start(client: &Client, args: &SubmittingUnits) -> Result<u8, CliError> {
    submit_with_target(client, args, TargetState::Launched).await
}

/// Rewords a failure to create a unit as fleet does, because scripts match that text.
fn created<T>(done: Result<T, CliError>) -> Result<T, CliError> {
    done.map_err(|failure| match failure {
        CliError::Usage(reason) => CliError::Plain(format!("Error creating units: {reason}")),
        CliError::UnitFile { .. } | CliError::Read { .. } => {
            CliError::Plain(format!("Error creating units: {failure}"))
        }
        other => other,
    })
}

async fn submit_with_target(
    client: &Client,
    args: &SubmittingUnits,
    target: TargetState,
) -> Result<u8, CliError> {
    refuse_signing(args)?;
    let mut units = Vec::new();
    let all_submitted = async {
        for arg in given(&args.units) {
            units.extend(created(submitted(client, arg, replaceable(args, target)).await)?);
        }
        Ok::<(), CliError>(())
    }
    .await;
    // Load the units before starting any, because a unit may depend on one that comes later on the command line.
    if target == TargetState::Launched && units.len() > 1 {
        let startable = units.iter().take_while(|unit| !unit.name.contains("@."));
        for unit in startable.filter(|unit| unit.desired_state == TargetState::Inactive.as_str()) {
            set_target(client, unit, TargetState::Loaded).await?;
        }
    }
    for unit in &units {
        set_target(client, unit, target).await?;
    }
    all_submitted?;
    let subcommand = if target == TargetState::Launched { "start" } else { "load" };
    wait_for_all(client, &units, target, subcommand, &args.blocking).await
}

/// Rejects `--sign`, as fleet has done since it dropped signing.
fn refuse_signing(args: &SubmittingUnits) -> Result<(), CliError> {
    if args.sign {
        return Err(CliError::Misused(
            "WARNING: The signed/verified units feature is DEPRECATED and cannot be used.".into(),
        ));
    }
    Ok(())
}

/// Returns the states in which `--replace` may replace a unit: all states up to and including `target`, in the order
/// inactive, loaded, launched. Returns `None` without that flag.
fn replaceable(args: &SubmittingUnits, target: TargetState) -> Option<&'static [TargetState]> {
    let states: &[TargetState] = match target {
        TargetState::Inactive => &[TargetState::Inactive],
        TargetState::Loaded => &[TargetState::Inactive, TargetState::Loaded],
        TargetState::Launched => &[TargetState::Inactive, TargetState::Loaded, TargetState::Launched],
    };
    args.replace.then_some(states)
}

pub(crate) async fn stop(client: &Client, args: &Units) -> Result<u8, CliError> {
    let mut units = Vec::new();
    let mut only_loaded = Vec::new();
    let Some(found) = found(client, &args.units).await? else { return Ok(0) };
    for unit in found {
        if !is_global(&unit) && unit.desired_state == TargetState::Inactive.as_str() {
            eprintln!("Unable to stop unit {} in state inactive", unit.name);
            return Ok(1);
        }
        // A unit that does not run needs no stopping, and `stop` must not cause it to be loaded.
        if unit.desired_state == TargetState::Launched.as_str() || adopt(client, &unit).await? {
            set_target(client, &unit, TargetState::Loaded).await?;
            // Do not wait for an unscheduled unit. It may never get a machine, and would then never be reported as
            // loaded.
            if !is_global(&unit) && unit.machine_id.is_empty() {
                eprintln!("Unit {} has no machine, and will not start when it gets one", unit.name);
                continue;
            }
            units.push(unit);
        } else {
            only_loaded.push(unit.name);
        }
    }
    let code = wait_for_all(client, &units, TargetState::Loaded, "stop", &args.blocking).await?;
    for unit in units.iter().filter(|unit| is_mount(&unit.name) && !args.blocking.no_block) {
        warn_if_mounted(client, &unit.name).await?;
    }
    for name in only_loaded {
        warn_if_started_otherwise(client, &name, "stopped").await?;
    }
    let stopped: Vec<&str> =
        units.iter().filter(|unit| !is_global(unit)).map(|unit| unit.name.as_str()).collect();
    if code != 0 {
        eprintln!("Failed to stop units [{}]. exit == {code}.", stopped.join(" "));
    } else if !stopped.is_empty() && !args.blocking.no_block {
        eprintln!("Successfully stopped units [{}].", stopped.join(" "));
    }
    Ok(code)
}

/// Launches a loaded unit that another unit, a socket or a timer has started, because machines stop only launched units.
/// The launch does nothing to a unit that is active. Returns whether the unit is launched now.
///
/// A global unit is left alone, since it would start on the other machines. So is a unit that is still starting, since
/// a job that has finished meanwhile would run again.
async fn adopt(client: &Client, unit: &Unit) -> Result<bool, CliError> {
    let is_active =
        |state: &UnitState| state.machine_id == unit.machine_id && state.systemd_active_state == "active";
    if is_global(unit) || !client.states(Some(&unit.name)).await?.iter().any(is_active) {
        return Ok(false);
    }
    set_target(client, unit, TargetState::Launched).await?;
    let began = Instant::now();
    while began.elapsed() < ADOPTION_LIMIT {
        // After an error, the loop still ends by taking the launch back.
        if let Ok(Some(present)) = client.unit(&unit.name).await
            && present.current_state == TargetState::Launched.as_str()
        {
            return Ok(true);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    set_target(client, unit, TargetState::Loaded).await?;
    Ok(false)
}

async fn warn_if_mounted(client: &Client, name: &str) -> Result<(), CliError> {
    let began = Instant::now();
    while client.states(Some(name)).await?.iter().any(|state| state.systemd_active_state == "active") {
        if began.elapsed() > REPORT_AFTER {
            eprintln!("warning: {name} is still mounted: {BUSY}");
            eprintln!(
                "{}",
                crate::typed(&format!("hint: `fleetctl unload {name}` unmounts it once it is free"))
            );
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Warns if a unit is running although fleet has only loaded it. As in fleet, machines stop only launched units, so the
/// command will not stop such a unit.
async fn warn_if_started_otherwise(client: &Client, name: &str, action: &str) -> Result<(), CliError> {
    let runs = |state: &UnitState| {
        ["active", "activating", "reloading"].contains(&state.systemd_active_state.as_str())
    };
    if client.states(Some(name)).await?.iter().any(runs) {
        eprintln!(
            "warning: {name} is not {action}: it runs without having been launched, for another unit, a socket or a timer"
        );
        eprintln!("{}", crate::typed(&format!("hint: `fleetctl unload {name}` stops it in any case")));
    }
    Ok(())
}

pub(crate) async fn unload(client: &Client, args: &Units) -> Result<u8, CliError> {
    let mut units = Vec::new();
    let Some(found) = found(client, &args.units).await? else { return Ok(0) };
    for unit in found {
        set_target(client, &unit, TargetState::Inactive).await?;
        units.push(unit);
    }
    wait_for_all(client, &units, TargetState::Inactive, "unload", &args.blocking).await
}

/// Restarts units. As in fleet, an unknown unit is submitted if its file exists, and is an error otherwise.
pub(crate) async fn restart(client: &Client, args: &Units) -> Result<u8, CliError> {
    let mut units = Vec::new();
    for arg in given(&args.units) {
        units.extend(created(submitted(client, arg, None).await)?);
    }
    let mut is_complete = true;
    let is_rolling = units.len() > 1 && !args.blocking.no_block;
    let limit = if args.blocking.wait > 0 { Duration::from_secs(args.blocking.wait) } else { RESULT_LIMIT };
    for unit in units {
        // Read the unit again, because it may have lost its machine while the earlier units restarted.
        let unit = client.unit(&unit.name).await?.ok_or(CliError::NoUnit(unit.name))?;
        let is_inactive = unit.desired_state == TargetState::Inactive.as_str() || unit.machine_id.is_empty();
        if is_inactive && !is_global(&unit) {
            eprintln!("Unable to restart unit {} in state inactive", unit.name);
            continue;
        }
        let check = if is_rolling {
            Some(Check::before_restart(&observe(client, |_| None).await?, &unit))
        } else {
            None
        };
        let one = &[Unit { desired_state: TargetState::Loaded.to_string(), ..unit.clone() }];
        let outcome = stop_and_launch(client, &unit, &args.blocking).await;
        if matches!(outcome, Err(_) | Ok(Relaunch::NotRequested)) {
            let warning = format!("{0} may be left stopped; `fleetctl start {0}` starts it", unit.name);
            eprintln!("warning: {}", crate::typed(&warning));
        }
        match outcome? {
            Relaunch::Requested => {}
            Relaunch::MissedSomeMachines => is_complete = false,
            Relaunch::NotRequested => return Ok(1),
        }
        let code = wait_for_all(client, one, TargetState::Launched, "start", &args.blocking).await?;
        if code != 0 {
            return Ok(code);
        }
        if let Some(check) = check
            && !passes(client, &check, limit).await?
        {
            return Ok(1);
        }
    }
    Ok(u8::from(!is_complete))
}

/// The outcome of the stop and start requests of a restart.
enum Relaunch {
    Requested,
    /// Some machines did not stop a global unit in time.
    MissedSomeMachines,
    /// The unit did not stop in time.
    NotRequested,
}

/// Stops a unit and launches it again. This always waits for the stop, regardless of the flags, because an immediate
/// launch request would cancel the stop.
async fn stop_and_launch(client: &Client, unit: &Unit, blocking: &Blocking) -> Result<Relaunch, CliError> {
    let mut outcome = Relaunch::Requested;
    if unit.desired_state == TargetState::Loaded.as_str() && !adopt(client, unit).await? {
        warn_if_started_otherwise(client, &unit.name, "restarted").await?;
    } else if is_global(unit) {
        set_target(client, unit, TargetState::Loaded).await?;
        if !stops_everywhere(client, &unit.name).await {
            outcome = Relaunch::MissedSomeMachines;
        }
    } else {
        set_target(client, unit, TargetState::Loaded).await?;
        let loaded = [Unit { desired_state: TargetState::Loaded.to_string(), ..unit.clone() }];
        let blocking = Blocking { no_block: false, ..*blocking };
        if wait_for_all(client, &loaded, TargetState::Loaded, "stop", &blocking).await? != 0 {
            return Ok(Relaunch::NotRequested);
        }
        if is_mount(&unit.name) {
            warn_if_mounted(client, &unit.name).await?;
        }
    }
    set_target(client, unit, TargetState::Launched).await?;
    Ok(outcome)
}

/// Waits until all machines have begun to stop a global unit, and returns whether they have. Prints the names of any
/// machines that have not.
async fn stops_everywhere(client: &Client, name: &str) -> bool {
    let began = Instant::now();
    loop {
        let mut late = match client.why(name).await {
            // The original fleetd has no reports.
            Err(fleet_client::Error::Api { code: 404, .. }) => Vec::new(),
            // Print the error instead of returning it, because the caller must still start the unit.
            Err(error) => {
                eprintln!("error: could not check that {name} has stopped: {error}");
                return false;
            }
            Ok(why) => why.reports.unwrap_or_default(),
        };
        late.retain(|report| report.outcome != Outcome::Loaded);
        if late.is_empty() || began.elapsed() >= GLOBAL_STOP_LIMIT {
            late.iter().for_each(|report| eprintln!("error: not restarted: {}", report.sentence));
            return late.is_empty();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(crate) async fn destroy(client: &Client, args: &Units) -> Result<u8, CliError> {
    let Some(mut found) = found(client, &args.units).await? else { return Ok(0) };
    // Destroy mounts last, because the other units may keep a filesystem busy.
    found.sort_by_key(|unit| is_mount(&unit.name));
    let mut code = 0;
    for unit in found {
        match client.delete_unit(&unit.name).await {
            Ok(()) => {
                if args.blocking.no_block || is_gone(client, &unit.name, &args.blocking).await? {
                    say!("Destroyed {}", unit.name);
                } else {
                    eprintln!("Error destroying units: {} still stops on its machine", unit.name);
                    code = 1;
                }
            }
            // Another client has already destroyed the unit.
            Err(fleet_client::Error::Api { code: 404, .. }) => {}
            Err(failure @ fleet_client::Error::Api { .. }) => {
                eprintln!("Error destroying units: {failure}");
                code = 1;
            }
            Err(failure) => return Err(failure.into()),
        }
    }
    Ok(code)
}

/// Looks up the named units. Returns the units that exist, or `None` if there is nothing to do. As in fleet, an unknown
/// name is not an error, since a unit that does not exist needs no stopping or removal.
async fn found(client: &Client, args: &[String]) -> Result<Option<Vec<Unit>>, CliError> {
    let mut units = Vec::new();
    for arg in given(args) {
        let name = unit_name(arg)?;
        match client.unit(name.as_str()).await? {
            Some(unit) => units.push(unit),
            None if args.len() > 1 => eprintln!("Unit {name} not found in registry"),
            None => {}
        }
    }
    if units.is_empty() {
        if !args.is_empty() {
            eprintln!("Units not found in registry");
        }
        return Ok(None);
    }
    Ok(Some(units))
}

fn given(units: &[String]) -> &[String] {
    if units.is_empty() {
        eprintln!("No units given");
    }
    units
}

async fn set_target(client: &Client, unit: &Unit, target: TargetState) -> Result<(), CliError> {
    let set_target = Unit { name: unit.name.clone(), desired_state: target.to_string(), ..Unit::default() };
    Ok(client.put_unit(&set_target).await?)
}

/// A unit that is being waited for, and what has been printed about it.
struct Waiting {
    unit: Awaited,
    reached: Option<Instant>,
    reported: bool,
}

/// Waits for all units concurrently, so that a stuck unit does not hide the results of the others. If the units are
/// being started, also waits until each unit is running, has finished or has failed.
async fn wait_for_all(
    client: &Client,
    units: &[Unit],
    target: TargetState,
    subcommand: &str,
    blocking: &Blocking,
) -> Result<u8, CliError> {
    let mut awaited = Vec::new();
    for unit in units {
        if is_global(unit) {
            say!("Triggered global unit {} {subcommand}", unit.name);
        } else if blocking.no_block {
            say!("Triggered unit {} {subcommand}", unit.name);
        } else {
            awaited.push(Waiting { unit: Awaited::new(unit, STEADY), reached: None, reported: false });
        }
    }
    if target == TargetState::Launched && !blocking.no_block {
        warn_of_failed_globals(client, units).await;
    }
    let began = Instant::now();
    let mut code = 0;
    loop {
        let is_over = is_over(blocking, began);
        let mut still = Vec::new();
        for mut waiting in awaited {
            let name = waiting.unit.name.clone();
            let unit = client.unit(&name).await?.ok_or_else(|| CliError::NoUnit(name.clone()))?;
            if unit.current_state == target.as_str() {
                let reached = *waiting.reached.get_or_insert_with(Instant::now);
                let is_start = target == TargetState::Launched;
                let verdict = if is_start { waiting.unit.poll(client).await? } else { Verdict::Well };
                match verdict {
                    Verdict::Well => {
                        report(client, &unit, target).await?;
                        continue;
                    }
                    Verdict::Failed(reason) => {
                        eprintln!("error: {}", crate::typed(&reason));
                        code = 1;
                        continue;
                    }
                    Verdict::NotYet(meanwhile) => {
                        let is_over = is_over || reached.elapsed() >= RESULT_LIMIT;
                        if let Some(sentence) = meanwhile
                            && (is_over || (reached.elapsed() > REPORT_AFTER && !waiting.reported))
                        {
                            eprintln!("{sentence}");
                            waiting.reported = true;
                        }
                        if is_over {
                            report(client, &unit, target).await?;
                            continue;
                        }
                    }
                }
            } else if target != TargetState::Inactive
                && unit.machine_id.is_empty()
                && began.elapsed() > REPORT_AFTER
                && !waiting.reported
                && let Ok(why) = client.why(&name).await
            {
                eprintln!("{name} waits: {}", why.explanation);
                waiting.reported = true;
            }
            still.push(waiting);
        }
        awaited = still;
        if awaited.is_empty() {
            return Ok(code);
        }
        if is_over {
            let names: Vec<&str> = awaited.iter().map(|waiting| waiting.unit.name.as_str()).collect();
            return gave_up(client, &names, target).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Warns about global units that have already failed. As in fleet, the command does not wait for global units. A single
/// check is still useful, because most mistakes make a unit fail immediately.
async fn warn_of_failed_globals(client: &Client, units: &[Unit]) {
    let first_results = tokio::time::Instant::now() + STEADY * 2;
    for unit in units.iter().filter(|unit| is_global(unit)) {
        tokio::time::sleep_until(first_results).await;
        if let Some(sentence) = failure(client, &unit.name, &UnitOptions(unit.options.clone()).hash()).await {
            eprintln!("warning: {}", crate::typed(&sentence));
        }
    }
}

/// Reports a timeout with fleet's message, followed by the reason.
async fn gave_up(client: &Client, names: &[&str], target: TargetState) -> Result<u8, CliError> {
    for name in names {
        eprintln!("Error waiting for units: timed out waiting for unit {name} to report state {target}");
        if let Ok(why) = client.why(name).await {
            eprintln!("{name}: {}", why.explanation);
        }
    }
    eprintln!("{}", crate::typed("hint: `fleetctl why UNIT` and `fleetctl journal UNIT` show more"));
    Ok(1)
}

fn is_over(blocking: &Blocking, began: Instant) -> bool {
    (blocking.block_attempts > 0 && began.elapsed() >= ATTEMPT * blocking.block_attempts)
        || (blocking.wait > 0 && began.elapsed() > Duration::from_secs(blocking.wait))
}

async fn report(client: &Client, unit: &Unit, target: TargetState) -> Result<(), CliError> {
    if unit.machine_id.is_empty() {
        say!("Unit {} {target}", unit.name);
        return Ok(());
    }
    let machines = Machines::of(client).await?;
    let machine = machines.by_id(&unit.machine_id);
    let id = short(&unit.machine_id, false);
    match machine.map(|it| it.primary_ip.as_str()).filter(|ip| !ip.is_empty()) {
        Some(ip) => say!("Unit {} {target} on {id}/{ip}", unit.name),
        None => say!("Unit {} {target} on {id}", unit.name),
    }
    // The line above keeps fleet's format for scripts. The host name, which people know better, gets its own line.
    if target == TargetState::Launched
        && let Some(machine) = machine.filter(|it| !it.hostname.is_empty())
    {
        eprintln!("{} is on {}", unit.name, machine.hostname);
    }
    Ok(())
}

/// Waits until no machine reports the unit. Returns false at the deadline.
async fn is_gone(client: &Client, name: &str, blocking: &Blocking) -> Result<bool, CliError> {
    let began = Instant::now();
    let mut reported = false;
    while !client.states(Some(name)).await?.is_empty() {
        if !reported && is_mount(name) && began.elapsed() > REPORT_AFTER {
            eprintln!("{name} waits: {BUSY}");
            reported = true;
        }
        if is_over(blocking, began) {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}
