//! Determines a cluster's observed and desired state, without changing the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use apply_core::{Desired, DesiredMachine, Observed, ObservedMachine, Role, State, Step};
use machine_cluster::applied::{Applied, MACHINES};
use machine_cluster::kv::{Kv, eventually};
use machine_cluster::{cluster, joined, moved, quorum, roster};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_control::tasks::try_each;
use machine_core::cluster::Cluster;
use machine_driver::Scope;
use machine_types::{MachineName, State as Power};

use super::{Run, digests, objects, options, ports};
use crate::commands::upgrade::comparison::compare;
use crate::commands::upgrade::status::Updates;
use crate::commands::{power, reinstall};
use crate::manager::Manager;

const STATE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for the daemons of a manager that has just started.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const MACHINES_AT_ONCE: usize = 16;

/// Returns the desired and the observed state. `done` has the earlier steps of this run.
pub(super) fn both_sides(run: &Run<'_>, done: &[Step]) -> Result<(Desired, Observed), Failure> {
    let mut desired = Desired::default();
    for (index, group) in run.input.file.groups.iter().enumerate() {
        for name in &group.names {
            let mut wanted = DesiredMachine::new(name.clone(), index, group.role);
            wanted.labels.clone_from(&group.labels);
            wanted.options = digests::desired(run, name);
            desired.machines.push(wanted);
        }
    }
    let mut observed = named_members(run)?;
    give_up_former_computers(run, &mut observed)?;
    let published = if is_serving(&observed) {
        eventually(run.context, ANSWER_TIMEOUT, || Applied::open(run.context, run.cluster)?.list(MACHINES))?
    } else {
        BTreeMap::new()
    };
    let examined = in_parallel(&observed.machines, |found| examine(run, found.clone(), &published))?;
    observed.machines.clear();
    let mut releases = BTreeMap::new();
    for (mut found, release) in examined {
        let was_started = |step: &Step| matches!(step, Step::Start(names) if names.contains(&found.name));
        if found.state == State::Stopped && done.iter().any(was_started) {
            found.state = State::Down;
        }
        releases.extend(release.map(|release| (found.name.clone(), release)));
        observed.machines.push(found);
    }
    for wanted in &mut desired.machines {
        wanted.release = releases.remove(&wanted.name);
    }
    if run.machines_only {
        return Ok((desired, observed));
    }
    objects::desire(run, &mut desired)?;
    if is_serving(&observed) {
        observed.objects = eventually(run.context, ANSWER_TIMEOUT, || objects::observe(run))?;
        if run.input.file.ports.is_some() {
            observed.objects.extend(ports::observe(run)?);
        }
    }
    Ok((desired, observed))
}

/// Marks a stopped machine as down if its entry names another computer, so that no plan waits for the former computer
/// to start.
fn give_up_former_computers(run: &Run<'_>, observed: &mut Observed) -> Result<(), Failure> {
    let mut has_changed = false;
    for found in observed.machines.iter_mut().filter(|found| found.state == State::Stopped) {
        if digests::is_same_computer(run, &Machine::load(run.context, &found.name)?) == Some(false) {
            found.state = State::Down;
            has_changed = true;
        }
    }
    if has_changed && is_serving(observed) {
        // A computer also seems stopped if only this workstation cannot reach it, so ask the swarm.
        let record = cluster::load(run.context, run.cluster)?;
        eventually(run.context, ANSWER_TIMEOUT, || add_nodes(run.context, &record, &mut observed.machines))?;
    }
    Ok(())
}

/// Returns the state, role and labels of each machine of a cluster, and of the additional machines in `also`.
pub(super) fn membership(
    context: &Context,
    name: &MachineName,
    also: &[MachineName],
) -> Result<Observed, Failure> {
    let mut voters = Vec::new();
    if cluster::find(context, name)?.is_some() {
        moved::follow_cluster(context, name);
        joined::refresh_cluster(context, name, STATE_TIMEOUT);
        voters = quorum::observe(context, &cluster::load(context, name)?)?.quorum.voters;
    }
    let record = cluster::find(context, name)?.unwrap_or_else(|| cluster::new(name));
    let mut names: BTreeSet<_> = record.members.keys().chain(also).cloned().collect();
    names.extend(cluster::all_machines(context, name)?.into_iter().map(|machine| machine.record.name));
    let mut observed = Observed::default();
    observed.voters = voters.len();
    observed.serving = voters.iter().filter(|voter| voter.serves).count();
    observed.machines = in_parallel(&Vec::from_iter(names), |name| {
        let voter = voters.iter().find(|voter| voter.machine.as_ref() == Some(name));
        let mut found =
            ObservedMachine::new(name.clone(), if voter.is_some() { Role::Manager } else { Role::Worker });
        found.serves = voter.is_some_and(|voter| voter.serves);
        found.state = state(context, &record, name)?;
        if found.state == State::Running && found.votes && !found.serves {
            found.state = State::Down;
        }
        Ok(found)
    })?;
    if is_serving(&observed) {
        eventually(context, ANSWER_TIMEOUT, || add_nodes(context, &record, &mut observed.machines))?;
    }
    Ok(observed)
}

/// Returns the id by which the fleet knows a member.
pub(super) fn fleet_id(context: &Context, record: &Cluster, name: &MachineName) -> Option<String> {
    joined::fleet_id(context, name, record.members.get(name)?)
}

pub(super) fn has_record(context: &Context, name: &MachineName) -> Result<bool, Failure> {
    Ok(context.store.has(name)? && !context.store.is_unrecorded(name))
}

/// Returns whether the cluster can report its objects. That needs a majority of the voters to be serving, and at least
/// one serving machine that has been fully created.
fn is_serving(observed: &Observed) -> bool {
    cluster_core::quorum::is_majority(observed.serving, observed.voters)
        && observed.machines.iter().any(|found| found.serves && found.state != State::Unfinished)
}

/// Returns the machines that the file lists and that already exist. Fails if one of them does not belong to the
/// cluster.
fn listed_members(run: &Run<'_>) -> Result<Vec<MachineName>, Failure> {
    let mut names = Vec::new();
    for group in &run.input.file.groups {
        for name in &group.names {
            if !has_record(run.context, name)? {
                continue;
            }
            let machine = Machine::load(run.context, name)?;
            let cluster = run.cluster;
            if machine.record.host_options.cluster.as_ref() != Some(cluster)
                && !reinstall::has_left(&machine, cluster)
            {
                let failure = Failure::new(format!(
                    "machine `{name}` exists, and is not in cluster `{cluster}`"
                ))
                .hint(format!(
                    "choose another name, or `rmachine cluster join --cluster {cluster} {name}`; if it was replaced, `rmachine rm -f {name}`"
                ));
                return Err(run.input.at(&group.at, failure));
            }
            names.push(name.clone());
        }
    }
    Ok(names)
}

/// Returns a machine's original name if the cluster file uses that name instead of the machine's local `name`. Without
/// this lookup, the machine would seem to be missing from the file.
fn name_in_file(run: &Run<'_>, name: &MachineName) -> Option<MachineName> {
    let original = roster::original_name(run.context, name)?;
    (run.input.group_of(name).is_none() && run.input.group_of(&original).is_some()).then_some(original)
}

/// Returns the cluster's machines, under the names that the file has for them.
fn named_members(run: &Run<'_>) -> Result<Observed, Failure> {
    let listed = listed_members(run)?;
    for machine in cluster::all_machines(run.context, run.cluster)? {
        if name_in_file(run, &machine.record.name).is_some() {
            roster::record_again(run.context, run.cluster, &machine.record.name)?;
        }
    }
    let observed = membership(run.context, run.cluster, &listed)?;
    match observed.machines.iter().find_map(|found| name_in_file(run, &found.name)) {
        Some(name) => {
            Err(Failure::new(format!("the cluster's machine `{name}` has another name in this storage path"))
                .hint("log in with an empty storage path (`rmachine -s DIR`), and apply the file there"))
        }
        None => Ok(observed),
    }
}

fn state(context: &Context, record: &Cluster, name: &MachineName) -> Result<State, Failure> {
    let member = record.members.get(name);
    if !has_record(context, name)? {
        return Ok(if member.is_some_and(|it| it.complete || it.worker) {
            State::Down
        } else {
            State::Unfinished
        });
    }
    let machine = Machine::load(context, name)?;
    if !machine.record.is_complete() {
        return Ok(State::Unfinished);
    }
    let Some(member) = member else { return Ok(State::Departed) };
    let can_start = machine.kind.info().scope == Scope::Machine
        || provider::is_shared(&machine)
        || provider::is_computer(&machine);
    Ok(match machine.state(STATE_TIMEOUT) {
        Ok(Power::Running) if power::lost_its_switch(context, &machine) => State::Stopped,
        Ok(Power::Running) if member.complete || member.worker => State::Running,
        Ok(Power::Running) => State::Joining,
        Ok(Power::Stopped | Power::Stopping | Power::Starting) if can_start => State::Stopped,
        Ok(Power::Timeout | Power::Error) => State::Unknown,
        Ok(_) => State::Down,
        Err(error) => {
            machine_control::failure::warn(Err(error.within(&format!("the state of `{name}` is unknown"))));
            State::Unknown
        }
    })
}

fn add_nodes(context: &Context, record: &Cluster, machines: &mut [ObservedMachine]) -> Result<(), Failure> {
    let nodes = Manager::of(context, &record.name, &[])?.list("/nodes")?;
    let by_id: BTreeMap<_, _> = nodes.iter().filter_map(|node| Some((node["ID"].as_str()?, node))).collect();
    let updates = Updates::fetch(&Kv::of(context, &record.name)?)?;
    for found in machines {
        let Some(id) = fleet_id(context, record, &found.name) else { continue };
        found.is_upgrading = updates.is_holder(&id);
        let Some(node) = by_id.get(swarm_api::node_id(&id).as_str()) else { continue };
        if found.state == State::Down && node["Status"]["State"] == "ready" {
            // The swarm still sees the machine, so only this workstation cannot reach it.
            found.state = State::Unknown;
        }
        let spec = &node["Spec"];
        found.labels = serde_json::from_value(spec["Labels"].clone()).unwrap_or_default();
        if found.state == State::Running {
            found.role = if spec["Role"] == "manager" { Role::Manager } else { Role::Worker };
        }
    }
    Ok(())
}

/// Fills in the current options and release of `found`, if the file lists that machine. Returns the machine together
/// with the release that it should run.
fn examine(
    run: &Run<'_>,
    mut found: ObservedMachine,
    published: &BTreeMap<String, String>,
) -> Result<(ObservedMachine, Option<String>), Failure> {
    let Some(group) = run.input.group_of(&found.name) else { return Ok((found, None)) };
    if found.state == State::Unfinished || !has_record(run.context, &found.name)? {
        return Ok((found, None));
    }
    let machine = Machine::load(run.context, &found.name)?;
    let is_running = found.state == State::Running;
    let wants_image = group.setting("hostos").is_some_and(|setting| setting.values == ["true"]);
    let lacks_image = wants_image && options::has_own_linux(&machine);
    found.options = digests::observed(run, group, &machine, lacks_image, published)?;
    let Some((release, place)) = &group.release else { return Ok((found, None)) };
    if !is_running || lacks_image {
        return Ok((found, None));
    }
    if machine.driver.has_own_engine() {
        // Retry, because a machine starts accepting an administrator's ssh key only a moment after the cluster login.
        eventually(run.context, ANSWER_TIMEOUT, || machine_control::ssh::shell(&machine).map(drop))?;
    }
    let comparison =
        compare(run.context, &machine, release).map_err(|failure| run.input.at(place, failure))?;
    let Some(comparison) = comparison else { return Ok((found, None)) };
    found.release = Some(comparison.running);
    found.is_upgrading |= comparison.is_unfinished;
    Ok((found, Some(comparison.wanted)))
}

fn in_parallel<T: Sync, R: Send + Sync>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, Failure> + Sync,
) -> Result<Vec<R>, Failure> {
    let slots: Vec<_> = items.iter().map(|item| (item, OnceLock::new())).collect();
    for chunk in slots.chunks(MACHINES_AT_ONCE) {
        try_each(chunk, |(item, slot)| work(item).map(|result| drop(slot.set(result))))?;
    }
    Ok(slots.into_iter().filter_map(|(_, slot)| slot.into_inner()).collect())
}
