//! `rmachine cluster restore`: rolls a cluster's data back to a backup. All managers start a new store from the file,
//! and do so by themselves once `replacement` has delivered it.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, locked};
use machine_control::planner::{Consent, Plan};
use machine_control::progress::Printer;
use machine_control::ssh;
use machine_core::cluster::Cluster;
use machine_kubernetes::Installation;
use machine_store::Lock;
use machine_types::{MachineName, State};

use crate::backups::application_keys;
use crate::backups::source::{ApplicationKeys, Fetched};
use crate::keyring::Keyring;
use crate::member::wait_for_fleet;
use crate::quorum::{Observation, machine_of, observe};
use crate::replacement::{self, Manager, Replacement, Sources, StoreCopy};
use crate::unfinished::{Command, Note};
use crate::{authority, cluster, joined, kubernetes, moved, roles};

const STATE_TIMEOUT: Duration = Duration::from_secs(10);
/// The file with the data that the last restore replaced, in the cluster's directory.
const COPY: &str = "before-restore.db";
/// The file that holds the replaced data until the command ends. That data cannot go into [`COPY`] yet, because
/// [`COPY`] may be the backup that is being restored, and the command may be repeated.
const NEW_COPY: &str = "restoring.db";
/// The file with the replaced data, if the command repeats one that this workstation did not see to its end. [`COPY`]
/// then undoes both.
const RETRY_COPY: &str = "before-retry.db";

/// Restores a cluster's store from a backup file. All managers must run. Any administrator can repeat
/// the call.
pub fn restore(
    context: &Context,
    name: &MachineName,
    backup: &Path,
    answer: Answer,
) -> Result<ExitCode, Failure> {
    restore_fetched(context, name, &Fetched::from_file(backup)?, answer)
}

/// Restores a cluster's store as [`restore`] does, from a backup that was fetched from any source.
pub fn restore_fetched(
    context: &Context,
    name: &MachineName,
    backup: &Fetched,
    answer: Answer,
) -> Result<ExitCode, Failure> {
    restore_with(context, name, backup, answer.into())
}

/// Restores a cluster's store as [`restore_fetched`] does, or only prints the plan.
pub fn restore_with(
    context: &Context,
    name: &MachineName,
    backup: &Fetched,
    consent: Consent,
) -> Result<ExitCode, Failure> {
    let Fetched { origin, arguments, .. } = backup;
    let record = cluster::load(context, name)?;
    moved::follow_cluster(context, name);
    let kubernetes = kubernetes::backup::check(context, name, backup)?;
    let replaces_kubernetes = kubernetes.is_some() && kubernetes::installed(context, name)?.is_some();
    let observation = observe(context, &record)?;
    let mut machines = Vec::new();
    let mut locks = Vec::new();
    let demoted = if observation.members.is_empty() { roles::demoted(context, &record) } else { Vec::new() };
    // If no member answers, only the managers' disks show whether a machine that does not run is needed.
    let mut absent = Vec::new();
    for member in members(&record, &observation, &demoted)? {
        match running(context, &member) {
            Ok((machine, lock)) => {
                machines.push(machine);
                locks.push(lock);
            }
            Err(failure) if observation.members.is_empty() => absent.push((member, failure)),
            Err(failure) => return Err(failure),
        }
    }
    if machines.is_empty() {
        return Err(absent.remove(0).1);
    }
    let also = if replaces_kubernetes {
        ", and its Kubernetes, with all pods, is replaced by the backup's"
    } else {
        ""
    };
    let question = Failure::new(format!(
        "the keys, units and services of cluster `{name}` are set back to {origin}{also}"
    ));
    let hint = format!("to go ahead: `rmachine cluster restore --cluster {name} {arguments} -f`");
    let mut plan = Plan::default();
    plan.step(format!("About to restore cluster `{name}`"));
    plan.step("Its store stops for a moment, and this workstation keeps a copy of the present data");
    plan.risk(question.hint(hint));
    if plan.approve(consent)?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    replace(context, &record, &observation, machines, absent, backup, kubernetes.as_ref())?;
    drop(locks);
    if replaces_kubernetes {
        kubernetes::setup::install(
            context,
            name,
            &kubernetes::Request::default(),
            kubernetes::setup::STEP_TIMEOUT,
        )
        .map_err(|failure| {
            failure.within(&format!(
                "the backup is restored, but its Kubernetes still needs `rmachine cluster kubernetes --cluster {name}`"
            ))
        })?;
    } else if kubernetes::started(context, name)?.is_some() {
        kubernetes::setup::await_restored(context, name);
    } else if kubernetes::installed(context, name)?.is_some() {
        eprintln!("hint: start the restored Kubernetes with `rmachine cluster kubernetes --cluster {name}`");
    }
    if kubernetes.is_some() {
        Command::Restore.set(context, name, None)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns whether this workstation has begun to restore the cluster's store, and has not seen the end.
pub fn is_unfinished(context: &Context, name: &MachineName) -> bool {
    context.store.cluster(name).join(NEW_COPY).exists()
        || matches!(Command::Restore.note(context, name), Ok(Some(_)))
}

/// Locks a machine, and fails unless it runs.
fn running(context: &Context, name: &MachineName) -> Result<(Machine, Lock), Failure> {
    let absent = || {
        Failure::new(format!("`{name}` has a member of the store, and does not run"))
            .hint(format!("`rmachine start {name}`; if it is lost: `rmachine rm {name}`"))
    };
    if !context.store.has(name)? {
        return Err(absent());
    }
    let (machine, lock) = locked(context, name)?;
    if machine.state(STATE_TIMEOUT)? != State::Running {
        return Err(absent());
    }
    Ok((machine, lock))
}

/// Returns the machines that run a store member, according to the store's member list. If no member responds, uses the
/// cluster's record instead.
fn members(
    record: &Cluster,
    observation: &Observation,
    demoted: &[MachineName],
) -> Result<Vec<MachineName>, Failure> {
    let mut names = Vec::new();
    for member in &observation.members {
        if observation.unobserved.contains(&member.id) {
            let name = &member.name;
            return Err(Failure::new(format!(
                "manager `{name}` is not reached by rmachine, and would keep the old data"
            ))
            .hint("make it a worker first with `docker node demote`"));
        }
        names.extend(machine_of(record, member));
    }
    if observation.members.is_empty() {
        names.extend(
            record.members.iter().filter(|(_, it)| it.complete && !it.worker).map(|(name, _)| name.clone()),
        );
        names.retain(|name| !demoted.contains(name));
    }
    if names.is_empty() {
        return Err(Failure::new(format!("cluster `{}` has no machines", record.name))
            .hint(format!("create them first with `rmachine create --cluster {} NAME …`", record.name)));
    }
    names.sort();
    Ok(names)
}

fn replace(
    context: &Context,
    record: &Cluster,
    observation: &Observation,
    machines: Vec<Machine>,
    absent: Vec<(MachineName, Failure)>,
    backup: &Fetched,
    other_kubernetes: Option<&Installation>,
) -> Result<(), Failure> {
    let name = &record.name;
    let printer = Printer::new(name);
    let failed = |outcome: &str, advice: String| {
        let outcome = format!("cluster `{name}` {outcome}");
        move |failure: Failure| {
            let hint =
                if failure.hint.is_empty() { advice } else { format!("{}\nhint: {advice}", failure.hint) };
            failure.within(&outcome).hint(hint)
        }
    };
    let again = format!(
        "`rmachine cluster restore --cluster {name} {}` can be repeated, from any workstation",
        backup.arguments
    );
    let not_restored = || failed("is not restored", again.clone());

    let managers: Vec<Manager> =
        machines.into_iter().map(Manager::query).collect::<Result<_, _>>().map_err(not_restored())?;
    let keyring = keyring(context, name, &managers[0], backup).map_err(not_restored())?;
    let present = StoreCopy::newest(context, name, &managers, observation);
    let has_no_member = |machine: &MachineName| {
        let id = joined::fleet_id(context, machine, &record.members[machine]);
        id.zip(present.as_ref())
            .is_some_and(|(id, copy)| copy.admissions.is_worker(&id) || copy.admissions.is_removed(&id))
    };
    if let Some((_, failure)) = absent.into_iter().find(|(machine, _)| !has_no_member(machine)) {
        return Err(failure);
    }
    let kept_prefixes = kept_prefixes(context, record, backup, present.as_ref())?;
    let note = other_kubernetes.map(|_| Note { arguments: backup.arguments.clone(), ..Note::default() });
    let sources = Sources {
        cluster: record,
        data: &backup.snapshot,
        present: present.as_ref(),
        testimonies: managers.iter().map(|manager| manager.testimony.clone()).collect(),
        keyring: &keyring,
        lost: &[],
        kept_prefixes: &kept_prefixes,
        remainder: (Command::Restore, note.as_ref()),
    };
    let replacement = Replacement::prepare(context, sources, &managers).map_err(not_restored())?;
    let names = Vec::from_iter(managers.iter().map(|manager| manager.name().clone()));
    let directory = context.store.cluster(name);
    let origin = present.as_ref().and_then(|copy| copy.admissions.origin());
    let is_retry = directory.join(NEW_COPY).exists()
        && origin.is_some_and(|origin| origin.source == replacement::checksum(&backup.snapshot));
    let copy = directory.join(if is_retry { RETRY_COPY } else { NEW_COPY });
    let begin = || {
        present.as_ref().map(|present| present.save(&copy)).transpose()?;
        if other_kubernetes.is_some() {
            kubernetes::backup::make_way(context, name, &names, &copy)?;
        }
        replacement.deliver(&printer)
    };
    begin().map_err(not_restored())?;

    let watch = format!("`rmachine status --cluster {name}` shows whether they have; otherwise {again}");
    replacement
        .wait()
        .map_err(failed("is being restored, and its managers continue by themselves", watch))?;
    printer.step("the backup is in the store");
    cluster::note_new_store(context, name, &names, replacement.token())?;
    if let Some(saved) = other_kubernetes {
        kubernetes::backup::adopt(context, name, saved)?;
    }
    wait_for_fleet(context, name, &names)?;
    name_copy(&directory)?;
    if present.is_some() {
        eprintln!("hint: the replaced data is kept in {}", directory.join(COPY).display());
        if is_retry {
            eprintln!("hint: the data since the interrupted restore is kept in {}", copy.display());
        }
    } else {
        eprintln!(
            "warning: no manager's store could be read, so the cluster has new join tokens, and the backup's machines \
             that this workstation does not know must join again"
        );
        eprintln!("hint: each manager keeps its former store in {}", swarm_node::restore::DIRECTORY);
    }
    Ok(())
}

/// Returns the prefixes of applications whose keys keep their present values.
fn kept_prefixes(
    context: &Context,
    record: &Cluster,
    backup: &Fetched,
    present: Option<&StoreCopy>,
) -> Result<Vec<String>, Failure> {
    let prefixes = present.map(|copy| copy.admissions.application_prefixes()).unwrap_or_default();
    match (backup.application_keys, present) {
        (Some(ApplicationKeys::Keep), Some(_)) => return Ok(prefixes),
        (Some(ApplicationKeys::Keep), None) => {
            return Err(Failure::new(
                "no manager's store can be read, so the keys of applications cannot be kept",
            )
            .hint("leave out `--application-keys`"));
        }
        (None, Some(copy)) if !prefixes.is_empty() => {
            let open = |bytes| replacement::open_snapshot(context, bytes);
            application_keys::check(&prefixes, &open(&copy.bytes)?, &open(&backup.snapshot)?)?;
        }
        (None, None) => {
            let ids = record.members.iter().filter_map(|(name, it)| joined::fleet_id(context, name, it));
            let snapshot = replacement::open_snapshot(context, &backup.snapshot)?;
            application_keys::check_without_store(&Vec::from_iter(ids), &snapshot)?;
        }
        _ => {}
    }
    Ok(Vec::new())
}

/// Returns the CAs that may open the backup. A stopped store does not reveal that the cluster has a new CA, so the
/// manager is asked.
fn keyring(
    context: &Context,
    name: &MachineName,
    manager: &Manager,
    backup: &Fetched,
) -> Result<Keyring, Failure> {
    if authority::is_unknown_to(context, name, &ssh::shell(&manager.machine)?) {
        authority::copy(context, name, &cluster::machines(context, name)?)?;
    }
    Keyring::of(context, name)?.with_ca_of(backup)
}

/// Gives the copy of the replaced data its final name.
fn name_copy(directory: &Path) -> Result<(), Failure> {
    let new = directory.join(NEW_COPY);
    let named = directory.join(COPY);
    if !machine_store::is_there(&new)? {
        return Ok(());
    }
    replacement::keep_earlier(&named)?;
    std::fs::rename(&new, &named)
        .map_err(|error| Failure::because(format!("could not rename {}", new.display()), &error))?;
    kubernetes::backup::move_keys(&new, &named)
}
