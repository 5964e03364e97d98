//! Implements `rmachine cluster recover`, for a store that has lost most members and so cannot even remove them. A new
//! store is started from the data of one surviving machine; the other machines leave the cluster and may join again.
//! The data is copied to the workstation first, so an interruption loses nothing.

use std::process::ExitCode;
use std::time::Duration;

use fleet_join::MemberRole;
use machine_control::confirm::{self, Answer};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{READY_LIMIT, locked};
use machine_control::progress::Printer;
use machine_control::ssh;
use machine_core::cluster::{Cluster, Entry, Member};
use machine_types::{MachineName, State};
use uuid::Uuid;

use crate::applications::Applications;
use crate::backup::save;
use crate::daemons::{self, run_as_root};
use crate::join::Start;
use crate::kv::{Kv, eventually};
use crate::leave::detach;
use crate::member::{announce, configure, wait_until_voting};
use crate::plan::Plan;
use crate::quorum::observe;
use crate::{authority, cluster, detached, kubernetes, moved, roles, users};

/// How long to wait for the kv of a machine that was just started.
const ANSWER: Duration = Duration::from_secs(30);
/// The file in the cluster's directory that holds the store's data from the last recovery.
const COPY: &str = "recovery.db";
/// The amount by which a recovery raises the store's revision. Clients may have seen newer revisions than the recovered
/// data has, and this amount is large enough to overtake them all.
pub(crate) const REVISION_BUMP: u64 = kv_api::restored::REVISION_BUMP.unsigned_abs();
/// The command that tests whether an earlier recovery was interrupted after it had stopped the store and moved its data
/// aside.
const IS_SET_ASIDE: &str = "test -d /var/lib/kv-recovery/old";
/// The command that stops the old store and moves its data aside until the new store serves. If an earlier attempt has
/// already moved the old data, the command deletes that attempt's new data instead.
pub(crate) const SET_ASIDE: &str = "systemctl stop kv.service && mkdir -p /var/lib/kv && if test -d /var/lib/kv-recovery/old; then rm -rf /var/lib/kv; \
    else mv /var/lib/kv /var/lib/kv-recovery/old; fi";
pub(crate) const SNAPSHOT: &str = "/var/lib/kv-recovery/snapshot.db";
pub(crate) const CLEAN_UP: &str = "sed -i -e /^ETCD_INITIAL_SNAPSHOT=/d -e /^ETCD_BUMP_REVISION=/d /etc/kv.env && rm -rf /var/lib/kv-recovery && sync";

/// Recovers the cluster `name` from the data of the machine `from`. It is safe to repeat the call.
pub fn recover(
    context: &Context,
    name: &MachineName,
    from: &MachineName,
    answer: Answer,
    start: Start,
) -> Result<ExitCode, Failure> {
    let mut record = cluster::load(context, name)?;
    check_member(&record, from)?;
    moved::follow_cluster(context, name);
    let quorum = observe(context, &record)?.quorum;
    if quorum.has_majority() {
        return Err(Failure::new(format!(
            "the kv of cluster `{name}` has a majority: there is nothing to recover"
        ))
        .hint(
            "replace a lost machine with `rmachine rm NAME` and `rmachine create --cluster CLUSTER NAME`",
        ));
    }
    let demoted = roles::demoted(context, &record);
    record.members.retain(|name, _| !demoted.contains(name));
    check_member(&record, from)?;
    let others: Vec<String> = record
        .members
        .iter()
        .filter(|(other, member)| *other != from && !member.worker)
        .map(|(other, _)| other.to_string())
        .collect();
    let what = format!(
        "{quorum}. Cluster `{name}` continues with what `{from}` has; {} leave it, and what only they know is lost",
        if others.is_empty() { "all other managers".to_owned() } else { others.join(", ") }
    );
    let hint = format!(
        "{}; to recover in any case: `rmachine cluster recover {name} --from {from} -f`",
        quorum.advice().split(';').next().unwrap_or_default()
    );
    confirm::or_refuse(answer, Failure::new(what).hint(hint))?;
    restart(context, name, from, &demoted, start).map_err(|failure| {
        let again = format!("`rmachine cluster recover {name} --from {from}` can be repeated");
        let hint = if failure.hint.is_empty() { again } else { format!("{}\nhint: {again}", failure.hint) };
        failure.within(&format!("cluster `{name}` is not recovered")).hint(hint)
    })?;
    // `from` may have been off when a user was removed, or a certificate revoked.
    machine_control::failure::warn(eventually(context, ANSWER, || users::repeat_removals(context, name)));
    Applications::new(context, name, from).repeat_revocations();
    users::note(context, name, &format!("recover from `{from}`"));
    users::advise_review(context, name);
    kubernetes::setup::await_restored(context, name);
    eprintln!("hint: a copy of the data is kept in {}", context.store.cluster(name).join(COPY).display());
    eprintln!("hint: add machines with `rmachine create --cluster {name} NAME`");
    if !others.is_empty() {
        eprintln!(
            "hint: add those that still start with `rmachine cluster join {name} {}`",
            others.join(" ")
        );
        eprintln!(
            "hint: `rmachine cluster rm -f {name}` removes them too, except after `rmachine cluster leave NAME`"
        );
    }
    Ok(ExitCode::SUCCESS)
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

fn restart(
    context: &Context,
    name: &MachineName,
    from: &MachineName,
    demoted: &[MachineName],
    start: Start,
) -> Result<(), Failure> {
    let (mut machine, _lock) = locked(context, from)?;
    let printer = Printer::new(from);
    if machine.state(READY_LIMIT)? != State::Running {
        printer.step("starting");
        start(context, &mut machine, &printer, READY_LIMIT)?;
    }
    if authority::is_unknown_to(context, name, &ssh::shell(&machine)?) {
        authority::copy(context, name, std::slice::from_ref(&machine))?;
    }
    let copy = context.store.cluster(name).join(COPY);
    if let Err(failure) = eventually(context, ANSWER, || save(context, name, &machine, &copy)) {
        // The store may be down because an interrupted recovery stopped it. That recovery saved the data first.
        let is_saved = machine_store::is_there(&copy)? && run_as_root(&machine, IS_SET_ASIDE).is_ok();
        if !is_saved {
            return Err(failure);
        }
    }
    ssh::shell(&machine)?.write(SNAPSHOT, 0o600, &machine_store::read(&copy)?)?;
    printer.step("its data is saved");
    let (left, ids) = reset_membership(context, name, from, demoted)?;
    for other in &left {
        if context.store.has(other)? {
            let machine = detach(context, other)?;
            // The machine is most likely off. If it is running, its old store must not keep running beside the new one.
            if machine.state(Duration::from_secs(3)).is_ok_and(|state| state == State::Running) {
                let stopped = run_as_root(&machine, "systemctl disable --now fleet.service kv.service");
                stopped.map_err(|failure| failure.within(&format!("the daemons of `{other}` still run")))?;
            }
        }
    }
    let plan = Plan::of_one(name, from, Entry::Found, MemberRole::Manager);
    let address = announce(context, &plan, &machine, &printer)?;
    run_as_root(&machine, SET_ASIDE)?;
    configure(context, &plan, &machine, address)?;
    run_as_root(&machine, &begin_with_snapshot(REVISION_BUMP))?;
    daemons::start(&machine, MemberRole::Manager)?;
    wait_until_voting(context, &plan, &machine, &printer)?;
    printer.step("serves the cluster's kv alone");
    let kv = Kv::of(context, name)?;
    for id in ids {
        if let Err(failure) = kv.remove_machine(id) {
            eprintln!("warning: the certificate of a lost machine is still good: {}", failure.message);
        }
    }
    if let Err(failure) = run_as_root(&machine, CLEAN_UP) {
        eprintln!("warning: `/var/lib/kv-recovery` stays on `{from}`: {}", failure.message);
    }
    Ok(())
}

/// Returns the command that makes kvd start from [`SNAPSHOT`] and raise its revision by `bump`. Clients may have seen
/// revisions that are newer than the snapshot. Raising the revision ends their watches, so that they read their keys
/// again.
pub(crate) fn begin_with_snapshot(bump: u64) -> String {
    format!(
        "sed -i -e /^ETCD_INITIAL_SNAPSHOT=/d -e /^ETCD_BUMP_REVISION=/d /etc/kv.env && \
         echo ETCD_INITIAL_SNAPSHOT={SNAPSHOT} >> /etc/kv.env && echo ETCD_BUMP_REVISION={bump} >> /etc/kv.env"
    )
}

/// Records that the cluster has one manager, and returns the names and ids of the machines that left.
fn reset_membership(
    context: &Context,
    name: &MachineName,
    from: &MachineName,
    demoted: &[MachineName],
) -> Result<(Vec<MachineName>, Vec<Uuid>), Failure> {
    let _lock = cluster::lock(context, name)?;
    let mut record = cluster::load(context, name)?;
    let before = record.members.clone();
    let mut left = record.restart_from(from, Uuid::new_v4().simple().to_string());
    left.retain(|name| !demoted.contains(name));
    for (name, member) in before.iter().filter(|(name, _)| demoted.contains(name)) {
        record.members.insert(name.clone(), Member { founder: false, ..member.clone() });
    }
    let ids: Vec<Uuid> = left.iter().filter_map(|name| before.get(name)?.machine).collect();
    detached::add(context, name, &ids)?;
    cluster::save(context, &record)?;
    Ok((left, ids))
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
