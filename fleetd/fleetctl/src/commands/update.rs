//! `update`: a new content for a template's instances, one after another, each awaited before the next.

use std::time::Duration;

use fleet_api::Unit;
use fleet_unit::{UnitName, UnitOptions};

use crate::cli::UpdateArgs;
use crate::client::Client;
use crate::error::CliError;
use crate::settling::{
    check_neighbours, dependents_settled, has_timer, is_launched, is_running, is_wanted, left_behind, settled,
};
use crate::unit_args::{beside, file_content, has_own_file, unit_name};

/// How long a dependent that was down before an update gets to return.
const RECOVERY: Duration = Duration::from_secs(10);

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
    let units = if name.is_template() {
        without_own_files(outdated(client, &name, &new).await?, &args.unit)
    } else {
        [stored.clone()].into_iter().filter(|unit| differs(unit, &new)).collect()
    };
    let old = if is_repeated { client.previous(name.as_str()).await.ok() } else { Some(stored.clone()) };
    let old = UnitOptions(old.unwrap_or_default().options);
    for unit in units.iter().filter(|unit| differs(unit, &old)) {
        eprintln!(
            "warning: {} has another text than the template had: a rollback will not restore it",
            unit.name
        );
    }
    if name.is_template() && !is_repeated {
        replace(client, &stored, &new, args.rollback).await?;
        say!("Unit {name} replaced");
    }
    let limit = Duration::from_secs(args.wait);
    if is_repeated
        && let Err(reason) = check_updated(client, &name, &new, &units, args.rollback, limit).await?
    {
        eprintln!("error: {}", crate::typed(&reason));
        eprintln!(
            "it has this version already, or depends on a unit that has: restart or unload it before you continue"
        );
        report_rest(args, &name, &units);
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
            outcome = dependents_settled(client, &unit.name, &before, limit).await?;
        }
        if outcome.is_ok() && !args.rollback {
            outcome = check_neighbours(&unit.name, &before, &client.states(None).await?);
        }
        if let Err(reason) = outcome {
            eprintln!("error: {}", crate::typed(&reason));
            report_rest(args, &name, &units[index + 1..]);
            return Ok(1);
        }
        // They were down before, so they do not speak against this version.
        for dependent in left_behind(unit, &client.units().await?, &before)? {
            if let Err(reason) = settled(client, dependent, false, limit.min(RECOVERY)).await? {
                eprintln!("warning: {}", crate::typed(&reason));
            }
        }
        say!("Unit {} updated ({} of {})", unit.name, index + 1, units.len());
    }
    if units.is_empty() {
        say!("{name}: nothing to update");
    }
    Ok(0)
}

/// As with `start`, an instance's own file comes first.
fn without_own_files(instances: Vec<Unit>, template: &str) -> Vec<Unit> {
    let (own, rest): (Vec<Unit>, Vec<Unit>) =
        instances.into_iter().partition(|unit| has_own_file(&unit.name, template));
    for Unit { name, .. } in own {
        let file = beside(template, &name);
        let text = format!(
            "{name} has a file of its own and is left alone; `fleetctl start --replace {file}` applies that"
        );
        eprintln!("warning: {}", crate::typed(&text));
    }
    rest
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
        if is_rollback || !is_running(&states, unit) {
            continue;
        }
        for dependent in left_behind(unit, &units, &states)? {
            if let Err(reason) = settled(client, dependent, false, limit).await? {
                return Ok(Err(reason));
            }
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

fn report_rest(args: &UpdateArgs, name: &UnitName, rest: &[Unit]) {
    if !rest.is_empty() {
        eprintln!("{}", still_old(rest));
    }
    if !args.rollback {
        let name = beside(&args.unit, name.as_str());
        eprintln!(
            "{}",
            crate::typed(&format!("hint: `fleetctl update --rollback {name}` restores the previous version"))
        );
    }
}

/// Says on standard error which instances do not run what their template says, if there are any.
pub(crate) async fn report_outdated(
    client: &Client,
    argument: &str,
    template: &UnitName,
    new: &UnitOptions,
) -> Result<(), CliError> {
    let mut units = outdated(client, template, new).await?;
    units.retain(|unit| !has_own_file(&unit.name, argument));
    if !units.is_empty() {
        let template = beside(argument, template.as_str());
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
