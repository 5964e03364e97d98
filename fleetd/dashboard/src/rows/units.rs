//! Builds the rows for fleet's units. Only the detail panel shows the longer explanation of `fleetctl why`, because
//! that requires reading the whole registry.

use fleet_core::{Machine, Obstacle, UnitSpec, runs_global};
use fleet_registry::StateRecord;
use fleet_unit::{TargetState, UnitName};

use super::{Health, Kind, Row, Status, causes, machines};
use crate::observed::Observed;

/// The maximum number of machines to name. In a larger cluster, obstacles are counted instead of listed by machine.
const MAX_NAMED: usize = 6;
/// The maximum number of (waiting unit, machine) pairs that are examined while building one board.
const MAX_CHECKS: usize = 100_000;

pub(super) fn rows(observed: &Observed, outage: bool) -> Vec<Row> {
    let fleet = &observed.fleet;
    let mut explanations = MAX_CHECKS / fleet.machines.len().max(1);
    let missing: Vec<_> = machines::members(observed).filter(|id| !fleet.is_registered(id)).collect();
    let row = |(name, description): (&UnitName, &String)| {
        let spec = fleet.index.unit(name);
        let mut suspects = Vec::new();
        let (status, on) = match spec {
            _ if name.is_template() => (Status::new(Health::Idle, "template"), Vec::new()),
            Some(spec) => placed(observed, spec).unwrap_or_else(|| {
                let (status, obstacles) = unplaced(observed, spec, &mut explanations);
                suspects = would_fit(observed, name, &obstacles, &missing);
                (status, Vec::new())
            }),
            None => {
                let status =
                    Status::new(Health::Failed, "invalid").because("Its `[X-Fleet]` section is not valid.");
                (status.remedy("`fleetctl verify` shows the mistake in its file."), Vec::new())
            }
        };
        if ["lost", "scheduled"].contains(&status.state.as_str()) {
            suspects.extend(on.first().map(|id| causes::machine(id)));
        }
        // A template has no state that could be out of date.
        let status = if outage && !name.is_template() { status.stale("the store") } else { status };
        let parent = name.template().filter(|it| it != name).map(|template| format!("unit/{template}"));
        Row { on, parent, causes: suspects, ..Row::new(Kind::Unit, name.as_str(), name.as_str(), status) }
            .fact("Description", description)
            .fact("Desired state", spec.map(|it| it.target.to_string()).unwrap_or_default())
            .autoscaled(&observed.autoscalers)
    };
    fleet.units.iter().map(row).collect()
}

/// Returns a unit's worst state and the machines that it is on.
fn placed(observed: &Observed, spec: &UnitSpec) -> Option<(Status, Vec<String>)> {
    let fleet = &observed.fleet;
    let states = fleet.states.get(&spec.name);
    let machines = match fleet.schedule.get(&spec.name) {
        Some(machine) => vec![machine],
        None => states?.keys().collect(),
    };
    let status = |id: &String| match states.and_then(|states| states.get(id)) {
        Some(state) if observed.engines.get(id).is_some_and(|engine| engine.diagnosis.is_some()) => {
            reported(state, spec.target).stale(&format!("`{}`", observed.name_of(id)))
        }
        Some(state) => reported(state, spec.target),
        None if fleet.is_registered(id) => Status::new(Health::Warning, "scheduled")
            .because(format!("`{}` has not loaded it yet.", observed.name_of(id)))
            .next("It is loaded as soon as no other machine runs it."),
        None => Status::new(Health::Failed, "lost")
            .because(format!("Its machine `{}` is lost.", observed.name_of(id)))
            .next("The scheduler moves it to a machine that fits."),
    };
    let mut all: Vec<_> = machines.into_iter().map(|id| (status(id), id.clone())).collect();
    all.sort_by_key(|(status, _)| std::cmp::Reverse(status.health));
    let (statuses, on): (Vec<_>, _) = all.into_iter().unzip();
    Some((statuses.into_iter().next()?, on))
}

pub(super) fn reported(state: &StateRecord, target: TargetState) -> Status {
    const STAYS: &str = "It is not restarted automatically. Fix the cause, then restart it.";
    let reason = if state.reason.is_empty() { "Its log may show why." } else { &state.reason };
    let failed = |word| Status::new(Health::Failed, word).because(reason);
    let starting =
        |why: &str| Status::new(Health::Warning, "starting").because(why).next("It runs once that is done.");
    let status = match state.active.as_str() {
        "deactivating" => Status::new(Health::Warning, "stopping")
            .because("Its processes have not ended yet.")
            .next("They are killed after `TimeoutStopSec=`."),
        _ if !state.launched && target == TargetState::Launched => {
            starting("Its machine is about to start it.")
        }
        _ if !state.launched => Status::new(Health::Idle, "stopped"),
        _ if !["loaded", "merged", "stub", ""].contains(&state.load.as_str()) => {
            failed(state.load.as_str()).next(STAYS).cure("restart")
        }
        "failed" => failed("failed").next(STAYS).cure("restart"),
        "activating" if state.sub.starts_with("auto-restart") => {
            failed("restarting").next("It is started again after `RestartSec=`.")
        }
        "activating" if state.sub == "start-pre" => starting("An `ExecStartPre=` command is still running."),
        "activating" => starting("It has not finished starting."),
        _ if state.waits => starting("It waits for the units that it needs to start."),
        "inactive" if state.reason.is_empty() || state.reason.to_lowercase().contains("condition") => {
            Status::new(Health::Idle, "finished").because(&state.reason)
        }
        "inactive" => failed("not started").next(STAYS).cure("restart"),
        _ if state.sub == "running" => Status::new(Health::Ok, "running"),
        other => Status::new(Health::Ok, other),
    };
    status.since((state.since / 1000).try_into().ok())
}

/// Returns the row ids of those `missing` machines that could take an unplaced unit if they came back.
fn would_fit(
    observed: &Observed,
    unit: &UnitName,
    obstacles: &[Obstacle],
    missing: &[&String],
) -> Vec<String> {
    let is_crowded = |it: &Obstacle| matches!(it, Obstacle::Conflict(_) | Obstacle::Memory | Obstacle::Cpu);
    let lacks_room = !obstacles.is_empty() && obstacles.iter().all(is_crowded);
    let is_named = |id: &str| {
        let names = |wanted: &String| id.starts_with(wanted) || observed.name_of(id) == wanted;
        obstacles.iter().any(|it| matches!(it, Obstacle::MachineGone(wanted) if names(wanted)))
    };
    let former = observed.fleet.displaced.get(unit);
    let fitting =
        missing.iter().filter(|id| former.map_or(lacks_room, |former| former == **id) || is_named(id));
    fitting.take(MAX_NAMED).map(|id| causes::machine(id)).collect()
}

/// Returns the status of an unplaced unit, and the obstacles that prevent its placement on the registered machines.
fn unplaced(observed: &Observed, spec: &UnitSpec, explanations: &mut usize) -> (Status, Vec<Obstacle>) {
    if spec.target == TargetState::Inactive {
        return (Status::new(Health::Idle, "inactive"), Vec::new());
    }
    let index = &observed.fleet.index;
    let explanation = (*explanations > 0).then(|| index.explain(&spec.name)).flatten();
    *explanations = explanations.saturating_sub(1);
    let Some(explanation) = explanation.filter(|it| it.eligible == 0) else {
        let status = Status::new(Health::Warning, "waiting").because("It has no machine yet.");
        return (status.next("The scheduler places it as soon as a machine has room."), Vec::new());
    };
    let obstacle = |machine: &Machine| {
        let obstacle = runs_global(index, spec, &machine.id).err()?;
        let sentence = quote_names(&obstacle.machine_predicate()?, &obstacle);
        Some(format!("`{}` {sentence}", observed.name_of(&machine.id.0)))
    };
    let named =
        (1..=MAX_NAMED).contains(&explanation.machines).then(|| index.machines().map(obstacle).collect());
    let reason = named.flatten().map_or_else(
        || explanation.obstacles.keys().fold(explanation.counts(), |text, it| quote_names(&text, it)),
        |mut all: Vec<String>| {
            all.sort();
            all.join("; ")
        },
    );
    let status = Status::new(Health::Failed, "unschedulable").because(format!("No machine fits: {reason}."));
    (status.next("It starts as soon as a machine fits."), explanation.obstacles.into_keys().collect())
}

/// Returns `text`, the description of `obstacle`, with backticks around the unit, machine or metadata that the obstacle
/// names.
fn quote_names(text: &str, obstacle: &Obstacle) -> String {
    let name = match obstacle {
        Obstacle::Metadata(name)
        | Obstacle::PeerElsewhere(name)
        | Obstacle::Conflict(name)
        | Obstacle::ReplacedBy(name)
        | Obstacle::PeerUnscheduled(name)
        | Obstacle::MachineGone(name)
        | Obstacle::Rival(name) => name,
        Obstacle::Draining | Obstacle::OtherMachine | Obstacle::Memory | Obstacle::Cpu => {
            return text.to_owned();
        }
    };
    let quote = |word: &str| match word.strip_prefix(name.as_str()) {
        Some(rest @ ("" | ",")) => format!("`{name}`{rest}"),
        _ => word.to_owned(),
    };
    text.split(' ').map(quote).collect::<Vec<_>>().join(" ")
}
