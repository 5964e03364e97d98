//! `update`: a new content for a template's instances, one after another, each awaited before the next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use fleet_agent::Dependents;
use fleet_api::{Unit, UnitState};
use fleet_unit::{TargetState, UnitName, UnitOptions};

use crate::cli::UpdateArgs;
use crate::client::Client;
use crate::commands::change::{BUSY, is_mount};
use crate::error::CliError;
use crate::first_result::{Awaited, Verdict};
use crate::unit_args::{file_content, is_global, unit_name};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The next instance is only touched when this one has run for so long.
const STEADY: Duration = Duration::from_secs(2);

pub(crate) async fn run(client: &Client, args: &UpdateArgs) -> Result<u8, CliError> {
    let name = unit_name(&args.unit)?;
    if let Some(template) = name.template() {
        let message = format!(
            "{name} is an instance of {template}: update that, or replace this one with \
             `fleetctl start --replace {name}`"
        );
        return Err(CliError::Usage(message));
    }
    let stored = client.unit(name.as_str()).await?.ok_or_else(|| CliError::NoUnit(name.to_string()))?;
    let new = if args.rollback {
        UnitOptions(client.previous(name.as_str()).await?.options)
    } else if let Some(content) = file_content(&args.unit, &name)? {
        content
    } else if name.is_template() && !args.unit.contains('/') {
        eprintln!("there is no file {name} here: the instances get the stored template");
        UnitOptions(stored.options.clone())
    } else {
        return Err(CliError::Usage(format!("{} is not a file: nothing to update with", args.unit)));
    };
    let is_repeated = !differs(&stored, &new);
    if name.is_template() && !is_repeated {
        replace(client, &stored, &new, args.rollback).await?;
        say!("Unit {name} replaced");
    }
    let units = if name.is_template() {
        outdated(client, &name, &new).await?
    } else {
        [stored].into_iter().filter(|unit| differs(unit, &new)).collect()
    };
    let limit = Duration::from_secs(args.wait);
    if is_repeated
        && let Err(reason) = check_updated(client, &name, &new, &units, args.rollback, limit).await?
    {
        eprintln!("error: {}", crate::typed(&reason));
        eprintln!("the update has already been there: restart or unload it before you continue");
        report_rest(&name, &units, args.rollback);
        return Ok(1);
    }
    for (index, unit) in units.iter().enumerate() {
        // It may have been stopped or destroyed meanwhile.
        let Some(unit) = &client.unit(&unit.name).await? else { continue };
        let before = client.states(None).await?;
        let was_running = is_running(&before, unit) && !has_timer(&before, unit);
        replace(client, unit, &new, args.rollback).await?;
        let now = Unit { options: new.0.clone(), current_state: String::new(), ..unit.clone() };
        let mut outcome = settled(client, &now, was_running, limit).await?;
        if outcome.is_ok() {
            outcome = dependents_settled(client, &unit.name, &before, &["active"], limit).await?;
        }
        if outcome.is_ok() && !args.rollback {
            outcome = check_neighbours(&unit.name, &before, &client.states(None).await?);
        }
        if let Err(reason) = outcome {
            eprintln!("error: {}", crate::typed(&reason));
            report_rest(&name, &units[index + 1..], args.rollback);
            return Ok(1);
        }
        say!("Unit {} updated ({} of {})", unit.name, index + 1, units.len());
    }
    if units.is_empty() {
        say!("{name}: nothing to update");
    }
    Ok(0)
}

fn is_launched(unit: &Unit) -> bool {
    unit.desired_state == TargetState::Launched.as_str()
}

fn is_running(states: &[UnitState], unit: &Unit) -> bool {
    states.iter().any(|state| state.name == unit.name && state.systemd_active_state == "active")
}

/// What a timer starts is meant to end.
fn has_timer(states: &[UnitState], unit: &Unit) -> bool {
    let timer = unit.name.strip_suffix(".service").map(|stem| format!("{stem}.timer"));
    states.iter().any(|state| Some(&state.name) == timer.as_ref())
}

fn parsed<'a>(units: impl Iterator<Item = &'a Unit>) -> BTreeMap<UnitName, UnitOptions> {
    units.filter_map(|it| Some((it.name.parse().ok()?, UnitOptions(it.options.clone())))).collect()
}

/// Waits for the units that stopped with `cause`, if they were beside it `before`, in one of the `active_states`.
pub(super) async fn dependents_settled(
    client: &Client,
    cause: &str,
    before: &[UnitState],
    active_states: &[&str],
    limit: Duration,
) -> Result<Result<(), String>, CliError> {
    let machines: BTreeSet<_> =
        before.iter().filter(|it| it.name == cause).map(|it| &it.machine_id).collect();
    let beside: Vec<_> = before.iter().filter(|it| machines.contains(&it.machine_id)).collect();
    let units = client.units().await?;
    let neighbours = parsed(units.iter().filter(|unit| beside.iter().any(|it| it.name == unit.name)));
    let dependents = Dependents::among(&neighbours).of(&unit_name(cause)?);
    for unit in units.iter().filter(|unit| dependents.iter().any(|name| name.as_str() == unit.name)) {
        let counts = beside
            .iter()
            .any(|it| it.name == unit.name && active_states.contains(&&*it.systemd_active_state));
        let returns = counts && (is_launched(unit) || is_wanted(&units, unit));
        if returns && let Err(reason) = settled(client, unit, !has_timer(before, unit), limit).await? {
            return Ok(Err(format!("a unit that depends on {cause} is down: {reason}")));
        }
    }
    Ok(Ok(()))
}

/// Whether a launched unit of its machine starts it as a dependency.
fn is_wanted(units: &[Unit], unit: &Unit) -> bool {
    let Ok(name) = unit.name.parse() else { return false };
    let beside = parsed(
        units.iter().filter(|it| it.machine_id == unit.machine_id || is_global(it) || is_global(unit)),
    );
    let wanting = Dependents::pulling(&beside).of(&name);
    wanting.iter().any(|name| units.iter().any(|it| it.name == name.as_str() && is_launched(it)))
}

/// A new version may run, but break the units that use it.
fn check_neighbours(updated: &str, before: &[UnitState], after: &[UnitState]) -> Result<(), String> {
    let is_down = |state: &&UnitState| {
        state.systemd_active_state == "failed" || state.systemd_sub_state.starts_with("auto-restart")
    };
    for failed in after.iter().filter(is_down) {
        let was_active = |name: &str| {
            let mut beside = before.iter().filter(|state| state.machine_id == failed.machine_id);
            beside.any(|state| state.name == name && state.systemd_active_state == "active")
        };
        if was_active(updated) && was_active(&failed.name) {
            return Err(format!("{} failed while {updated} was updated on its machine", failed.name));
        }
    }
    Ok(())
}

/// A repeated update must not go on past the instance at which it has failed.
async fn check_updated(
    client: &Client,
    name: &UnitName,
    new: &UnitOptions,
    outdated: &[Unit],
    is_rollback: bool,
    limit: Duration,
) -> Result<Result<(), String>, CliError> {
    let states = client.states(None).await?;
    let old_version_runs = outdated.iter().any(|unit| is_running(&states, unit) && !has_timer(&states, unit));
    let is_meant = |unit: UnitName| unit == *name || unit.template().as_ref() == Some(name);
    let units = client.units().await?;
    for unit in units.iter().filter(|unit| unit.name.parse().is_ok_and(is_meant) && !differs(unit, new)) {
        let must_run = old_version_runs && (is_launched(unit) || is_wanted(&units, unit));
        if let Err(reason) = settled(client, unit, must_run, limit).await? {
            return Ok(Err(reason));
        }
        if !is_rollback
            && let Err(reason) =
                dependents_settled(client, &unit.name, &states, &["activating", "failed"], limit).await?
        {
            return Ok(Err(reason));
        }
    }
    Ok(Ok(()))
}

async fn replace(client: &Client, unit: &Unit, new: &UnitOptions, is_rollback: bool) -> Result<(), CliError> {
    let (name, desired_state) = (unit.name.clone(), unit.desired_state.clone());
    let unit = Unit { name, desired_state, options: new.0.clone(), ..Unit::default() };
    let done = if is_rollback { client.roll_back(&unit).await } else { client.put_unit(&unit).await };
    Ok(done?)
}

/// Waits until the unit runs with its new content, or says why that is given up.
async fn settled(
    client: &Client,
    unit: &Unit,
    was_running: bool,
    limit: Duration,
) -> Result<Result<(), String>, CliError> {
    if unit.desired_state == TargetState::Inactive.as_str() {
        return Ok(Ok(()));
    }
    let has_one_result = is_launched(unit) && !is_global(unit);
    let (began, mut awaited) = (Instant::now(), Awaited::new(unit, STEADY));
    awaited.must_keep_running = was_running && !awaited.is_job;
    loop {
        let verdict =
            if has_one_result { awaited.poll(client).await? } else { awaited.poll_copies(client).await? };
        let meanwhile = match verdict {
            Verdict::Well => return Ok(Ok(())),
            Verdict::Failed(reason) => return Ok(Err(reason)),
            Verdict::NotYet(meanwhile) => meanwhile,
        };
        if began.elapsed() >= limit {
            let name = &unit.name;
            let why = match meanwhile {
                Some(why) => why,
                None if is_mount(name) && was_running => BUSY.to_owned(),
                None => format!("{name}: {}", client.why(name).await?.explanation),
            };
            return Ok(Err(format!("{name} did not start within {} s: {why}", limit.as_secs())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn report_rest(name: &UnitName, rest: &[Unit], is_rollback: bool) {
    if !rest.is_empty() {
        eprintln!("{}", still_old(rest));
    }
    if !is_rollback {
        eprintln!(
            "{}",
            crate::typed(&format!("hint: `fleetctl update --rollback {name}` restores the previous version"))
        );
    }
}

/// Says on standard error which instances do not run what their template says, if there are any.
pub(crate) async fn report_outdated(
    client: &Client,
    template: &UnitName,
    new: &UnitOptions,
) -> Result<(), CliError> {
    let units = outdated(client, template, new).await?;
    if !units.is_empty() {
        eprintln!("{}", still_old(&units));
        eprintln!(
            "{}",
            crate::typed(&format!("hint: `fleetctl update {template}` changes one after another"))
        );
    }
    Ok(())
}

fn still_old(units: &[Unit]) -> String {
    let names: Vec<&str> = units.iter().map(|unit| unit.name.as_str()).collect();
    let (count, names) = (names.len(), names.join(", "));
    if count == 1 {
        format!("1 instance still has the old text: {names}")
    } else {
        format!("{count} instances still have the old text: {names}")
    }
}

/// The instances of a template with another content, in the order of their numbers.
async fn outdated(client: &Client, template: &UnitName, new: &UnitOptions) -> Result<Vec<Unit>, CliError> {
    let parsed = |unit: &Unit| unit.name.parse::<UnitName>().ok();
    let is_instance = |unit: &Unit| parsed(unit).and_then(|name| name.template()).as_ref() == Some(template);
    let mut units = client.units().await?;
    units.retain(|unit| is_instance(unit) && differs(unit, new));
    units.sort_by_key(|unit| {
        let number = parsed(unit).and_then(|name| name.instance()?.parse::<u64>().ok());
        (number.unwrap_or(u64::MAX), unit.name.clone())
    });
    Ok(units)
}

fn differs(unit: &Unit, new: &UnitOptions) -> bool {
    !new.same_as(&UnitOptions(unit.options.clone()))
}
