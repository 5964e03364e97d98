//! `rmachine cluster restore`: rolls a cluster's store back to a backup. All members bootstrap a new store from the
//! file, at a revision above every earlier revision, so that each client reads everything again.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use machine_control::confirm::{self, Answer};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, locked};
use machine_control::progress::Printer;
use machine_control::ssh;
use machine_control::tasks::runtime;
use machine_core::cluster::Cluster;
use machine_kubernetes::Installation;
use machine_types::{MachineName, State};
use uuid::Uuid;

use crate::admissions::Admissions;
use crate::applications::Applications;
use crate::backups::source::Fetched;
use crate::daemons::run_as_root;
use crate::keyring::Keyring;
use crate::kv::{Kv, eventually};
use crate::member::wait_for_fleet;
use crate::quorum::{Observation, machine_of, observe};
use crate::recover::{CLEAN_UP, REVISION_BUMP, SET_ASIDE, SNAPSHOT, begin_with_snapshot};
use crate::{backup, cluster, kubernetes, moved, roles};

const STATE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the members to read the backup and elect a leader.
const SERVE_TIMEOUT: Duration = Duration::from_secs(600);
const FLEET_TIMEOUT: Duration = Duration::from_secs(60);
/// The file with the data that the last restore replaced, in the cluster's directory.
const COPY: &str = "before-restore.db";
/// The file that holds the replaced data while a restore is unfinished. That data cannot go into [`COPY`] yet, because
/// [`COPY`] may be the backup that is being restored, and the restore may have to be repeated.
const NEW_COPY: &str = "restoring.db";
/// The file in which the store's current data is saved before a restore is retried. This copy is needed because the
/// cluster may have been used since the first attempt.
const RETRY_COPY: &str = "before-retry.db";
/// The file with the [`Admissions`] before the restore. It exists while a restore is unfinished.
const PENDING: &str = "restoring.json";
/// The command that keeps the old store if no copy of it could be made.
const KEEP_OLD: &str =
    "rm -rf /var/lib/kv.before-restore && mv /var/lib/kv-recovery/old /var/lib/kv.before-restore";

/// Restores a cluster's store from a backup file. All managers must run. The restore can be repeated.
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
    let Fetched { origin, arguments, .. } = backup;
    let record = cluster::load(context, name)?;
    let kubernetes = kubernetes::backup::check(context, name, backup)?;
    let replaces_kubernetes = kubernetes.is_some() && kubernetes::installed(context, name)?.is_some();
    moved::follow_cluster(context, name);
    let observation = observe(context, &record)?;
    let mut machines = Vec::new();
    let mut locks = Vec::new();
    let demoted = if observation.members.is_empty() { roles::demoted(context, &record) } else { Vec::new() };
    for member in members(&record, &observation, &demoted)? {
        let absent = || {
            Failure::new(format!("`{member}` has a member of the store, and does not run"))
                .hint(format!("`rmachine start {member}`; if it is lost: `rmachine rm -f {member}`"))
        };
        if !context.store.has(&member)? {
            return Err(absent());
        }
        let (machine, lock) = locked(context, &member)?;
        if machine.state(STATE_TIMEOUT)? != State::Running {
            return Err(absent());
        }
        machines.push(machine);
        locks.push(lock);
    }
    let also = if replaces_kubernetes {
        ", and its Kubernetes, with all pods, is replaced by the backup's"
    } else {
        ""
    };
    let question = Failure::new(format!(
        "the keys, units and services of cluster `{name}` are set back to {origin}{also}"
    ));
    let hint = format!("to go ahead: `rmachine cluster restore {name} {arguments} -f`");
    confirm::or_refuse(answer, question.hint(hint))?;
    replace(context, &record, &observation, &machines, backup, kubernetes.as_ref()).map_err(|failure| {
        let again = format!("`rmachine cluster restore {name} {arguments}` can be repeated");
        let hint = if failure.hint.is_empty() { again } else { format!("{}\nhint: {again}", failure.hint) };
        failure.within(&format!("cluster `{name}` is not restored")).hint(hint)
    })?;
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
                "the backup is restored, but its Kubernetes still needs `rmachine cluster kubernetes {name}`"
            ))
        })?;
    } else if kubernetes::started(context, name)?.is_some() {
        kubernetes::setup::await_restored(context, name);
    } else if kubernetes::installed(context, name)?.is_some() {
        eprintln!("hint: start the restored Kubernetes with `rmachine cluster kubernetes {name}`");
    }
    Ok(ExitCode::SUCCESS)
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
    machines: &[Machine],
    backup: &Fetched,
    other_kubernetes: Option<&Installation>,
) -> Result<(), Failure> {
    let name = &record.name;
    let dir = context.store.cluster(&record.name);
    let printer = Printer::new(name);
    let keyring = Keyring::of(context, name)?.with_ca_of(backup)?;
    for machine in machines {
        ssh::shell(machine)?.write(SNAPSHOT, 0o600, &backup.snapshot)?;
    }
    // `save_present` marks the restore as begun, so it must come after the uploads, which a host may refuse.
    let before = save_present(context, name, observation)?;
    if other_kubernetes.is_some() {
        kubernetes::backup::make_way(context, name, machines, &dir.join(NEW_COPY))?;
    }
    printer.step("replacing the store");
    let settings = settings(record, machines, &new_token(context, name, machines)?);
    let bump = observation.newest().map_or(0, |(_, revision)| revision) + REVISION_BUMP;
    for machine in machines {
        let own = format!("echo ETCD_NAME={} >> /etc/kv.env", machine.record.name);
        run_as_root(
            machine,
            &format!("{SET_ASIDE} && {settings} && {own} && {} && sync", begin_with_snapshot(bump)),
        )?;
    }
    machines.iter().try_for_each(|machine| run_as_root(machine, "systemctl start kv.service"))?;
    eventually(context, SERVE_TIMEOUT, || {
        let statuses = Kv::of(context, name)?.statuses();
        let mut names = machines.iter().map(|machine| &machine.record.name);
        match names.find(|name| statuses.get(*name).is_none_or(|status| status.leader == 0)) {
            Some(late) => Err(Failure::new(format!("the kv of `{late}` does not serve"))
                .hint(format!("look at `rmachine ssh {late} journalctl -u kv.service`"))),
            None => Ok(()),
        }
    })?;
    printer.step("the backup is in the store");
    correct(context, record, machines, &before, &keyring)?;
    // `before` lacks the revocations if no member answered, or if all machines were replaced.
    Applications::new(context, name, &machines[0].record.name).repeat_revocations();
    if let Some(saved) = other_kubernetes {
        kubernetes::backup::adopt(context, name, saved)?;
    }
    let has_copy = machine_store::is_there(&dir.join(NEW_COPY))?;
    for machine in machines {
        let keep = if has_copy { "true" } else { KEEP_OLD };
        run_as_root(machine, &format!("{keep}; {CLEAN_UP}"))?;
    }
    let failed =
        |error: std::io::Error| Failure::because(format!("could not tidy {}", dir.display()), &error);
    if has_copy {
        std::fs::rename(dir.join(NEW_COPY), dir.join(COPY)).map_err(failed)?;
        kubernetes::backup::move_keys(&dir.join(NEW_COPY), &dir.join(COPY))?;
    }
    std::fs::remove_file(dir.join(PENDING)).map_err(failed)?;
    wait_for_fleet(context, name, &Vec::from_iter(machines.iter().map(|it| it.record.name.clone())))?;
    machine_control::failure::warn(crate::users::repeat_removals(context, name));
    if has_copy {
        eprintln!("hint: the replaced data is kept in {}", dir.join(COPY).display());
    } else {
        eprintln!(
            "warning: no member answered before the restore, so the join tokens and machines in the backup are valid \
             again: rotate the tokens, and repeat any removal of a machine since the backup"
        );
        eprintln!("hint: the replaced data is kept in /var/lib/kv.before-restore on each machine");
    }
    Ok(())
}

/// Saves a copy of the data that is about to be replaced. Returns the admissions as they were before the first restore
/// attempt.
fn save_present(
    context: &Context,
    name: &MachineName,
    observation: &Observation,
) -> Result<Admissions, Failure> {
    let dir = context.store.cluster(name);
    let pending = dir.join(PENDING);
    if machine_store::is_there(&pending)? {
        if let Some((source, _)) = observation.newest() {
            backup::save(context, name, &Machine::load(context, source)?, &dir.join(RETRY_COPY))?;
        }
        return serde_json::from_slice(&machine_store::read(&pending)?)
            .map_err(|error| Failure::because(format!("{} is damaged", pending.display()), &error));
    }
    let mut admissions = Admissions::default();
    if let Some((source, _)) = observation.newest() {
        let machine = Machine::load(context, source)?;
        backup::save(context, name, &machine, &dir.join(NEW_COPY))?;
        admissions = with_client(context, name, &machine, async |client| Admissions::read(client).await)?;
    }
    let text = serde_json::to_vec(&admissions).expect("a map of texts is plain JSON");
    machine_store::write_atomic(&pending, &text, 0o600)?;
    Ok(admissions)
}

/// Creates a new cluster token, so that no member of the old store can ever talk to the new store.
fn new_token(context: &Context, name: &MachineName, machines: &[Machine]) -> Result<String, Failure> {
    let _lock = cluster::lock(context, name)?;
    let mut record = cluster::load(context, name)?;
    record.token = Uuid::new_v4().simple().to_string();
    record.discovery.clear();
    for (name, member) in &mut record.members {
        member.founder = machines.iter().any(|machine| machine.record.name == *name);
        member.complete |= member.founder;
    }
    cluster::save(context, &record)?;
    Ok(record.token)
}

/// Returns the command that makes these machines the initial members. All other settings stay.
fn settings(record: &Cluster, machines: &[Machine], token: &str) -> String {
    let member = |machine: &Machine| {
        let name = &machine.record.name;
        format!("{name}={}", record.members[name].peer_url())
    };
    let members = machines.iter().map(member).collect::<Vec<_>>().join(",");
    format!(
        "sed -i -e /^ETCD_INITIAL_CLUSTER/d -e /^ETCD_DISCOVERY=/d -e /^ETCD_NAME=/d /etc/kv.env && \
         echo ETCD_INITIAL_CLUSTER={members} >> /etc/kv.env && echo ETCD_INITIAL_CLUSTER_STATE=new >> /etc/kv.env && \
         echo ETCD_INITIAL_CLUSTER_TOKEN={token} >> /etc/kv.env"
    )
}

/// Updates the restored store to match the cluster's current machines.
fn correct(
    context: &Context,
    record: &Cluster,
    machines: &[Machine],
    before: &Admissions,
    keyring: &Keyring,
) -> Result<(), Failure> {
    let name = &record.name;
    let ids = record.members.values().filter_map(|member| Some(member.machine?.simple().to_string()));
    let ids: Vec<String> = ids.collect();
    let corrections = with_client(context, name, &machines[0], async |client| {
        let restored = Admissions::read(client).await?;
        let mut corrections = before.corrections(&restored, &ids, &keyring.present.pair().cert);
        corrections.open_secrets(keyring, before, &restored);
        corrections.write(client).await.map(|()| corrections)
    })?;
    if corrections.has_other_ca {
        eprintln!(
            "warning: this storage path lacks the CA under which the backup was taken: unless these machines once had that CA, \
             its secrets and configs cannot be read and must be created again"
        );
    }
    // Restart fleetd, because a manager registers in the swarm when it starts. Units and containers keep running.
    machines.iter().try_for_each(|machine| run_as_root(machine, "systemctl restart fleet.service"))?;
    for id in &corrections.former_machines {
        if let Err(failure) = eventually(context, FLEET_TIMEOUT, || Kv::of(context, name)?.remove_member(id))
        {
            eprintln!("warning: the certificate of a former machine is still valid: {}", failure.message);
        }
    }
    Ok(())
}

pub(crate) fn with_client<T>(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    work: impl AsyncFnOnce(&kv_client::Client) -> kv_client::Result<T>,
) -> Result<T, Failure> {
    runtime()?.block_on(async {
        let done = work(&backup::client(context, cluster, machine)?).await;
        done.map_err(|error| Failure::because(format!("the kv of `{}` failed", machine.record.name), &error))
    })
}
