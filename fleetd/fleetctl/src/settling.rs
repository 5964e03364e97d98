//! Whether a unit, and those around it, run again after it was updated or restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use fleet_agent::Dependents;
use fleet_api::{Unit, UnitState};
use fleet_unit::{TargetState, UnitName, UnitOptions};

use crate::client::Client;
use crate::commands::change::{BUSY, is_mount};
use crate::error::CliError;
use crate::first_result::{Awaited, Verdict};
use crate::unit_args::{is_global, unit_name};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The next instance is only touched when this one has run for so long.
const STEADY: Duration = Duration::from_secs(2);

/// Waits until the unit runs with its new content, or says why that is given up.
pub(crate) async fn settled(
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

pub(crate) fn is_launched(unit: &Unit) -> bool {
    unit.desired_state == TargetState::Launched.as_str()
}

pub(crate) fn is_running(states: &[UnitState], unit: &Unit) -> bool {
    states.iter().any(|state| state.name == unit.name && state.systemd_active_state == "active")
}

/// What a timer starts is meant to end.
pub(crate) fn has_timer(states: &[UnitState], unit: &Unit) -> bool {
    let timer = unit.name.strip_suffix(".service").map(|stem| format!("{stem}.timer"));
    states.iter().any(|state| Some(&state.name) == timer.as_ref())
}

fn parsed<'a>(units: impl Iterator<Item = &'a Unit>) -> BTreeMap<UnitName, UnitOptions> {
    units.filter_map(|it| Some((it.name.parse().ok()?, UnitOptions(it.options.clone())))).collect()
}

/// Waits for the units that ran `before` a change of `cause`, and were stopped or moved by it.
pub(crate) async fn dependents_settled(
    client: &Client,
    cause: &str,
    before: &[UnitState],
    limit: Duration,
) -> Result<Result<(), String>, CliError> {
    let machines: BTreeSet<_> =
        before.iter().filter(|it| it.name == cause).map(|it| &it.machine_id).collect();
    let beside: BTreeSet<_> =
        before.iter().filter(|it| machines.contains(&it.machine_id)).map(|it| &it.name).collect();
    let units = client.units().await?;
    let dependents = dependents_of(cause, units.iter().filter(|unit| beside.contains(&unit.name)))?;
    let active = before.iter().filter(|it| it.systemd_active_state == "active" && it.name != cause);
    let ran: BTreeSet<_> = active.map(|it| (&it.name, &it.machine_id)).collect();
    let names: BTreeSet<_> = ran.iter().map(|(name, _)| *name).collect();
    for unit in units.iter().filter(|unit| names.contains(&unit.name)) {
        let has_moved = !is_global(unit) && !ran.contains(&(&unit.name, &unit.machine_id));
        let is_affected = has_moved || dependents.contains(&unit.name);
        if !is_affected || has_timer(before, unit) || !(is_launched(unit) || is_wanted(&units, unit)) {
            continue;
        }
        if let Err(reason) = settled(client, unit, true, limit).await? {
            return Ok(Err(format!("after the change of {cause}: {reason}")));
        }
        let has_ended = |it: &UnitState| {
            it.systemd_active_state == "inactive" && ran.contains(&(&it.name, &it.machine_id))
        };
        if is_global(unit) && client.states(Some(&unit.name)).await?.iter().any(has_ended) {
            return Ok(Err(format!(
                "after the change of {cause}, a copy of {0} is down; see `fleetctl status {0}`",
                unit.name
            )));
        }
    }
    Ok(Ok(()))
}

/// Those of `units` that stop or move with `cause`.
fn dependents_of<'a>(
    cause: &str,
    units: impl Iterator<Item = &'a Unit>,
) -> Result<BTreeSet<String>, CliError> {
    let units = parsed(units);
    let followers = units.iter().filter(|(name, options)| {
        let named =
            ["MachineOf", "X-ConditionMachineOf"].into_iter().flat_map(|key| options.values("X-Fleet", key));
        named.flat_map(str::split_whitespace).any(|peer| name.expand(peer) == cause)
    });
    let dependents = Dependents::among(&units).of(&unit_name(cause)?);
    Ok(followers.map(|(name, _)| name).chain(dependents).map(UnitName::to_string).collect())
}

/// The services that an earlier update of `updated` may have left starting, failed or without a machine.
pub(crate) fn left_behind<'a>(
    updated: &Unit,
    units: &'a [Unit],
    states: &[UnitState],
) -> Result<Vec<&'a Unit>, CliError> {
    let beside = || units.iter().filter(|it| it.machine_id.is_empty() || it.machine_id == updated.machine_id);
    let dependents = dependents_of(&updated.name, beside())?;
    let is_down = |unit: &Unit| {
        let state = states.iter().find(|it| it.name == unit.name);
        state.is_none_or(|it| ["activating", "failed"].contains(&it.systemd_active_state.as_str()))
    };
    let must_run =
        |unit: &Unit| !Awaited::new(unit, STEADY).is_job && (is_launched(unit) || is_wanted(units, unit));
    Ok(beside().filter(|unit| dependents.contains(&unit.name) && is_down(unit) && must_run(unit)).collect())
}

/// Whether a launched unit of its machine starts it as a dependency.
pub(crate) fn is_wanted(units: &[Unit], unit: &Unit) -> bool {
    let Ok(name) = unit.name.parse() else { return false };
    let beside = parsed(
        units.iter().filter(|it| it.machine_id == unit.machine_id || is_global(it) || is_global(unit)),
    );
    let wanting = Dependents::pulling(&beside).of(&name);
    wanting.iter().any(|name| units.iter().any(|it| it.name == name.as_str() && is_launched(it)))
}

/// A new version may run, but break the units that use it.
pub(crate) fn check_neighbours(
    updated: &str,
    before: &[UnitState],
    after: &[UnitState],
) -> Result<(), String> {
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
