//! Finds out what a plan does to volumes, before the user confirms it.

use std::collections::BTreeSet;
use std::slice;

use apply_core::{Kind, Note, Observed, Plan, State, Step};
use machine_control::failure::Failure;
use serde_json::Value;

use super::{Run, stacks};
use crate::deploy::forecast::{self, Change, Effect};
use crate::deploy::swarm::stack_of;
use crate::deploy::volumes::{anonymous_of, check_copies, existing_volumes};
use crate::volumes::Volumes;
use crate::volumes::departure::{self, Action, Request};

/// What a plan does to volumes.
#[derive(Default)]
pub(super) struct Consequences {
    /// The volumes of each machine that the plan removes or erases.
    departures: Vec<departure::Plan>,
    effects: BTreeSet<Effect>,
}

impl Consequences {
    pub(super) fn of(run: &Run<'_>, plan: &Plan, observed: &Observed) -> Result<Self, Failure> {
        let mut departures = Vec::new();
        let mut gets_others = false;
        for step in &plan.steps {
            gets_others |= matches!(step, Step::Create { .. });
            if let Some(request) = request(run, step) {
                departures.push(Request { gets_others, ..request }.plan(run.context)?);
            }
        }
        Ok(Self { departures, effects: effects(run, plan, observed)? })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let effects = self.effects.iter().map(|effect| format!("volume: {}", effect.describe()));
        self.departures.iter().flat_map(departure::Plan::lines).chain(effects).collect()
    }

    /// Fails if the plan needs a consent that the flags do not give.
    pub(super) fn check(&self, run: &Run<'_>) -> Result<(), Failure> {
        let unnamed = self.departures.iter().filter_map(|plan| plan.require_names().err());
        let refused = self.effects.iter().filter_map(|effect| effect.refusal(&run.args.start_empty));
        Failure::join(unnamed.chain(refused).collect()).map_or(Ok(()), Err)
    }

    /// Returns whether a value of `--destroy-volume` or `--start-empty` applies to this plan.
    pub(super) fn concerns(&self, word: &str) -> bool {
        self.departures.iter().any(|plan| plan.gives_up(word))
            || self.effects.iter().any(|it| it.accepts_flag_for(word))
    }

    /// Moves the volumes off the machine that `step` removes or erases, and returns what is left to do afterwards.
    /// Earlier steps may have moved volumes onto that machine, so its volumes are planned again.
    pub(super) fn evacuate(&self, run: &Run<'_>, step: &Step) -> Result<departure::Plan, Failure> {
        let Some(request) = request(run, step) else { return Ok(departure::Plan::default()) };
        let plan = request.plan(run.context)?;
        plan.require_names()?;
        let confirmed = BTreeSet::from_iter(self.departures.iter().flat_map(departure::Plan::restored));
        if !plan.restored().all(|id| confirmed.contains(id)) {
            return Err(Failure::new("a volume that the plan would move can no longer be read"));
        }
        plan.evacuate(run.context)?;
        Ok(plan)
    }
}

fn request<'a>(run: &Run<'a>, step: &'a Step) -> Option<Request<'a>> {
    let (name, action) = match step {
        Step::Remove { name, keys } if keys.is_empty() => (name, Action::Remove),
        Step::Remove { name, .. } | Step::Reinstall { name, .. } => (name, Action::Erase),
        _ => return None,
    };
    Some(Request {
        guards_plain_volumes: true,
        ..Request::new(slice::from_ref(name), action, &run.args.destroy.words)
    })
}

fn effects(run: &Run<'_>, plan: &Plan, observed: &Observed) -> Result<BTreeSet<Effect>, Failure> {
    let is_about_stacks = |step: &Step| {
        matches!(step, Step::Add(kind, _) | Step::Update(kind, _) | Step::Delete(kind, _)
            if matches!(kind, Kind::Stack | Kind::Service))
    };
    if !plan.steps.iter().any(is_about_stacks) {
        return Ok(BTreeSet::new());
    }
    let has_swarm = observed.serving > 0;
    let services = if has_swarm { stacks::manager(run)?.list("/services")? } else { Vec::new() };
    let mut change = change(run, plan, &services);
    let mut records = Vec::new();
    if has_swarm {
        let volumes = Volumes::of(run.context, run.cluster)?;
        let listing = volumes.list_if_supported()?.unwrap_or_default();
        // Steps that change machines may provide what a replicated volume lacks now. The managers then check it.
        if plan.steps.iter().all(|step| matches!(step, Step::Add(..) | Step::Update(..) | Step::Delete(..))) {
            check_copies(&volumes, &listing, &change)?;
        }
        change.observe_copies(&listing.replicated);
        records.extend(listing.volumes.into_iter().map(|status| status.volume));
    }
    change.observe(&services, &records);
    let mut existing = BTreeSet::new();
    if has_swarm && change.new_uses().next().is_some() {
        let running = observed.machines.iter().filter(|found| found.state == State::Running);
        let names: Vec<_> = running.map(|found| found.name.clone()).collect();
        existing = existing_volumes(run.context, &records, &names);
    }
    let mut effects = change.effects(&existing);
    let is_deployed = |name: &str| run.input.stacks.iter().any(|stack| stack.has_service(name));
    let removed = Vec::from_iter(change.replaced.iter().filter(|name| !is_deployed(name)).cloned());
    effects.extend(anonymous_of(&records, &removed));
    effects
        .retain(|effect| !matches!(effect, Effect::StartsEmpty { volume } if stacks::is_filled(run, volume)));
    Ok(effects)
}

fn change(run: &Run<'_>, plan: &Plan, services: &[Value]) -> Change {
    let mut change = Change::default();
    for step in &plan.steps {
        if let Step::Add(Kind::Stack, name) | Step::Update(Kind::Stack, name) = step {
            stacks::deployment(run, name).into_iter().for_each(|deployment| change.deploy(deployment));
        }
    }
    for service in services {
        let name = service["Spec"]["Name"].as_str().unwrap_or_default().to_owned();
        let stack = stack_of(service).unwrap_or_default().to_owned();
        let removals = [Step::Delete(Kind::Service, name.clone()), Step::Delete(Kind::Stack, stack)];
        if removals.iter().any(|step| plan.steps.contains(step)) {
            change.replaced.insert(name);
        } else if removals.into_iter().any(|step| plan.notes.contains(&Note::NeedsPrune(step))) {
            change.surplus.insert(name);
        }
    }
    change
}

/// Returns the names of the volumes that the file's stacks mount.
pub(super) fn mounted_names(run: &Run<'_>) -> BTreeSet<String> {
    let stacks = run.input.file.stacks.iter().flatten();
    let specs = stacks.flat_map(|stack| stacks::service_specs(run, &stack.name));
    specs.flat_map(forecast::uses).map(|it| it.volume).collect()
}
