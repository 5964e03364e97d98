//! Implements `rmachine cluster recover`, for a store that has lost most members and so cannot even remove them. A new
//! store is started from the data of one surviving manager. The other managers leave the cluster, and may join again.
//!
//! The survivor completes the new store by itself. Releasing the other managers needs a workstation, so the new store
//! has a note of them until that is done.

use std::process::ExitCode;
use std::time::Duration;

use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::{Machine, READY_LIMIT, locked};
use machine_control::planner::{Consent, Plan};
use machine_control::progress::Printer;
use machine_control::ssh;
use machine_core::cluster::{Cluster, Member};
use machine_core::quorum::Quorum;
use machine_store::Lock;
use machine_types::{MachineName, State};
use swarm_node::restore::Testimony;
use uuid::Uuid;

use crate::join::Start;
use crate::keyring::Keyring;
use crate::kv::Kv;
use crate::leave::detach;
use crate::member::wait_for_fleet;
use crate::quorum::observe;
use crate::replacement::{self, Manager, Replacement, Sources, StoreCopy};
use crate::routing::Network;
use crate::unfinished::{Command, Note};
use crate::{authority, cluster, daemons, detached, joined, kubernetes, moved, roles, roster, users};

/// The timeout for querying whether a machine runs. Most of them are off.
const STATE_TIMEOUT: Duration = Duration::from_secs(3);
/// The file in the cluster's directory that holds the store's data from the last recovery.
const COPY: &str = "recovery.db";

/// Recovers the cluster `name` from the data of the machine `from`. Any administrator can repeat the call.
pub fn recover(
    context: &Context,
    name: &MachineName,
    from: &MachineName,
    answer: Answer,
    start: Start,
) -> Result<ExitCode, Failure> {
    recover_from(context, name, Some(from), answer.into(), start)
}

/// Recovers a cluster as [`recover`] does. Without `from`, the running manager with the newest data is chosen.
pub fn recover_from(
    context: &Context,
    name: &MachineName,
    from: Option<&MachineName>,
    consent: Consent,
    start: Start,
) -> Result<ExitCode, Failure> {
    let record = cluster::load(context, name)?;
    from.map(|from| check_member(&record, from)).transpose()?;
    moved::follow_cluster(context, name);
    let quorum = observe(context, &record)?.quorum;
    if quorum.has_majority() {
        let Ok(Some(note)) = Command::Recover.note(context, name) else {
            return Err(Failure::new(format!(
                "the kv of cluster `{name}` has a majority: there is nothing to recover"
            ))
            .hint(
                "replace a lost machine with `rmachine rm NAME` and `rmachine create --cluster CLUSTER NAME`",
            ));
        };
        let mut plan = Plan::default();
        plan.step(format!("About to finish the recovery of cluster `{name}`"));
        if plan.approve(consent)?.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
        Printer::new(name).step("finishing its recovery");
        return finish(context, name, &note);
    }
    let mut managers = record.clone();
    let demoted = roles::demoted(context, &record);
    managers.members.retain(|name, member| !member.worker && !demoted.contains(name));
    let mut named_lock = None;
    if let Some(from) = from {
        check_member(&managers, from)?;
        if plan(&managers, &quorum, from).approve(consent)?.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
        named_lock = Some(start_survivor(context, from, start)?);
    }
    let survivors = Survivors::find(context, &record, &managers, from)
        .map_err(|failure| failure.within(&format!("cluster `{name}` is not recovered")))?;
    // A worker that is off could not report its role.
    let stored = &survivors.newest().admissions;
    managers
        .members
        .retain(|name, it| !joined::fleet_id(context, name, it).is_some_and(|id| stored.is_worker(&id)));
    let _lock = match named_lock {
        Some(lock) => lock,
        None => {
            if plan(&managers, &quorum, survivors.chosen.name()).approve(consent)?.is_none() {
                return Ok(ExitCode::SUCCESS);
            }
            context.lock(survivors.chosen.name())?
        }
    };
    let note = restart(context, &record, &managers, survivors).map_err(|failure| {
        let again =
            format!("`rmachine cluster recover --cluster {name}` can be repeated, from any workstation");
        let hint = if failure.hint.is_empty() { again } else { format!("{}\nhint: {again}", failure.hint) };
        failure.within(&format!("the recovery of cluster `{name}` is unfinished")).hint(hint)
    })?;
    finish(context, name, &note)
}

fn check_member(record: &Cluster, from: &MachineName) -> Result<(), Failure> {
    let holds_data = |member: &&Member| !member.worker;
    if record.members.get(from).filter(holds_data).is_some() {
        return Ok(());
    }
    let names: Vec<&str> =
        record.members.iter().filter(|(_, member)| !member.worker).map(|(name, _)| name.as_str()).collect();
    Err(Failure::new(format!("`{from}` has no kv member of cluster `{}`", record.name))
        .hint(format!("its members are {}", names.join(", "))))
}

/// Locks a machine, and starts it unless it runs.
fn start_survivor(context: &Context, name: &MachineName, start: Start) -> Result<Lock, Failure> {
    let (mut machine, lock) = locked(context, name)?;
    if machine.state(READY_LIMIT)? != State::Running {
        let printer = Printer::new(name);
        printer.step("starting");
        start(context, &mut machine, &printer, READY_LIMIT)?;
    }
    Ok(lock)
}

fn plan(managers: &Cluster, quorum: &Quorum, from: &MachineName) -> Plan {
    let name = &managers.name;
    let others: Vec<&str> =
        managers.members.keys().filter(|it| *it != from).map(MachineName::as_str).collect();
    let others = if others.is_empty() { String::new() } else { format!(" ({})", others.join(", ")) };
    let what = format!(
        "{quorum}. Cluster `{name}` continues with what `{from}` has; all other managers{others} leave it, and what only \
         they know is lost"
    );
    let hint = format!(
        "{}; to recover in any case: `rmachine cluster recover --cluster {name} --from {from} -f`",
        quorum.advice().split(';').next().unwrap_or_default()
    );
    let mut plan = Plan::default();
    plan.step(format!("About to recover cluster `{name}` from {from}"));
    plan.risk(Failure::new(what).hint(hint));
    plan
}

/// What the machines that still run have.
struct Survivors {
    chosen: Manager,
    data: StoreCopy,
    /// Another manager's store, if it is newer than `data`. It has the more recent revocations.
    newer: Option<StoreCopy>,
    testimonies: Vec<Testimony>,
}

impl Survivors {
    fn newest(&self) -> &StoreCopy {
        self.newer.as_ref().unwrap_or(&self.data)
    }

    fn find(
        context: &Context,
        record: &Cluster,
        managers: &Cluster,
        from: Option<&MachineName>,
    ) -> Result<Self, Failure> {
        let name = &record.name;
        let mut testimonies = Vec::new();
        let mut stores = Vec::new();
        for (machine, answer) in query_all(context, record, from) {
            let is_required = from == Some(machine);
            let answer = match answer {
                Ok(answer) => answer,
                Err(failure) if is_required => return Err(failure),
                Err(_) => continue,
            };
            if !managers.members.contains_key(machine) {
                testimonies.push(replacement::removals_only(context, name, answer.testimony));
                continue;
            }
            testimonies.push(answer.testimony.clone());
            match StoreCopy::without_quorum(context, name, &answer) {
                Ok(copy) => stores.push((answer, copy)),
                Err(failure) if is_required => return Err(failure),
                Err(failure) => eprintln!("warning: {}", failure.message),
            }
        }
        // The sort is stable, so every workstation chooses the same of two equal stores.
        stores.sort_by_key(|(_, copy)| std::cmp::Reverse(copy.revision));
        let index = stores.iter().position(|(_, copy)| from.is_none_or(|from| copy.machine == *from));
        let (chosen, data) = stores.remove(index.ok_or_else(|| {
            Failure::new("no manager with data answers over ssh").hint(format!(
                "start one, or name it with `--from`; if all have lost their data: `rmachine cluster restore --cluster {name} FILE`"
            ))
        })?);
        let newer = stores.into_iter().next().map(|(_, copy)| copy).filter(|it| it.revision > data.revision);
        Ok(Self { chosen, data, newer, testimonies })
    }
}

/// Queries the cluster's machines in parallel. The machine `running` is known to run.
fn query_all<'a>(
    context: &Context,
    record: &'a Cluster,
    running: Option<&MachineName>,
) -> Vec<(&'a MachineName, Result<Manager, Failure>)> {
    let query = |name: &MachineName| {
        let machine = Machine::load(context, name)?;
        if running != Some(name)
            && (!cluster::is_managed(&machine) || machine.state(STATE_TIMEOUT)? != State::Running)
        {
            return Err(Failure::new("it is not reached"));
        }
        Manager::query(machine)
    };
    std::thread::scope(|scope| {
        let queries: Vec<_> = record.members.keys().map(|name| (name, scope.spawn(|| query(name)))).collect();
        queries
            .into_iter()
            .map(|(name, query)| (name, query.join().expect("a query does not panic")))
            .collect()
    })
}

/// Starts the new store, and returns its note of what is left to do.
fn restart(
    context: &Context,
    record: &Cluster,
    managers: &Cluster,
    survivors: Survivors,
) -> Result<Note, Failure> {
    let Survivors { chosen, data, newer, testimonies } = &survivors;
    let name = &record.name;
    let from = &data.machine;
    let printer = Printer::new(from);
    if authority::is_unknown_to(context, name, &ssh::shell(&chosen.machine)?) {
        authority::copy(context, name, std::slice::from_ref(&chosen.machine))?;
    }
    if let Some(newer) = newer {
        eprintln!("warning: `{}` has newer data than `{from}`; only its revocations are kept", newer.machine);
    }
    let lost: Vec<MachineName> = managers.members.keys().filter(|other| *other != from).cloned().collect();
    let known = record.members.iter().filter_map(|(name, it)| joined::fleet_id(context, name, it)).collect();
    let unknown = survivors.newest().admissions.managers_besides(&known).map(joined::record_id);
    let machines = lost.iter().filter_map(|other| record.members[other].machine).chain(unknown).collect();
    let has_credentials = data.admissions.has_applications() || !data.admissions.users().present.is_empty();
    let note = Note { arguments: format!("--from {from}"), machines, has_credentials, ca: None };

    data.save(&context.store.cluster(name).join(COPY))?;
    printer.step("its data is saved");
    let sources = Sources {
        cluster: record,
        data: &data.bytes,
        present: Some(survivors.newest()),
        testimonies: testimonies.clone(),
        keyring: &Keyring::of(context, name)?,
        lost: &lost,
        kept_prefixes: &[],
        remainder: (Command::Recover, Some(&note)),
    };
    let replacement = Replacement::prepare(context, sources, std::slice::from_ref(chosen))?;
    replacement.deliver(&printer)?;
    replacement.wait()?;
    printer.step("serves the cluster's kv alone");
    cluster::note_new_store(context, name, std::slice::from_ref(from), replacement.token())?;
    eprintln!("hint: a copy of the data is kept in {}", context.store.cluster(name).join(COPY).display());
    Ok(note)
}

/// Releases the former managers, and then deletes the note of them.
fn finish(context: &Context, name: &MachineName, note: &Note) -> Result<ExitCode, Failure> {
    let left = release(context, name, &note.machines)?;
    let managers = Vec::from_iter(Kv::of(context, name)?.statuses().into_keys());
    wait_for_fleet(context, name, &managers)?;
    users::note(context, name, &format!("recover {}", note.arguments.trim_start_matches('-')));
    if !note.machines.is_empty() {
        crate::rotation::exposed::note_lost_manager(context, name);
    }
    Command::Recover.set(context, name, None)?;
    roster::sync(context, name);
    kubernetes::setup::await_restored(context, name);
    if note.has_credentials {
        eprintln!(
            "warning: if the surviving manager was off while a colleague revoked something, that may be valid again: see \
             `rmachine cluster user ls --cluster {name}` and `rmachine cluster cert ls --cluster {name}`"
        );
    }
    eprintln!("hint: add machines with `rmachine create --cluster {name} NAME`");
    if !left.is_empty() {
        eprintln!(
            "hint: add those that still start with `rmachine cluster join --cluster {name} {}`",
            left.join(" ")
        );
        eprintln!(
            "hint: they keep their data until `rmachine rm` or `rmachine cluster rm --destroy --cluster {name}` deletes them"
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Takes the machines with these ids out of the workstation's records, and returns their names.
fn release(context: &Context, name: &MachineName, ids: &[Uuid]) -> Result<Vec<String>, Failure> {
    let is_lost = |member: &Member| member.machine.is_some_and(|id| ids.contains(&id));
    let mut members = cluster::load(context, name)?.members;
    members.retain(|_, member| is_lost(member));
    detached::add(context, name, ids)?;
    for other in members.keys() {
        if !context.store.has(other)? {
            continue;
        }
        let machine = Machine::load(context, other)?;
        // The machine is most likely off, and notices its removal when it boots. An older image does not.
        if machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running) {
            // Where fleetd can reach the cluster, it stays, because it removes the keys of users whose access ends.
            let stopped = if Network::of_machine(&machine).is_reachable() {
                daemons::run_as_root(&machine, "systemctl disable --now kv.service")
            } else {
                daemons::disable(&machine)
            };
            failure::warn(stopped.map_err(|it| it.within(&format!("the daemons of `{other}` still run"))));
        }
        detach(context, other)?;
    }
    let _lock = cluster::lock(context, name)?;
    let mut record = cluster::load(context, name)?;
    // A manager that was never created has no id.
    record.members.retain(|_, member| !is_lost(member) && (member.worker || member.machine.is_some()));
    cluster::save(context, &record)?;
    Ok(members.keys().map(MachineName::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_with_data_can_be_recovered_from() {
        let name = |text: &str| text.parse::<MachineName>().expect("a name");
        let mut record = cluster::new(&name("demo"));
        record.admit(&name("a"), &[]).expect("room");
        record.admit_worker(&name("metal"), "02:00:00:00:00:01").expect("room");
        assert!(check_member(&record, &name("a")).is_ok());
        for other in ["metal", "x"] {
            let failure = check_member(&record, &name(other)).expect_err("no data");
            assert_eq!(failure.hint, "its members are a");
        }
    }
}
