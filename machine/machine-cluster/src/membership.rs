//! Removes machines from their clusters: from the store, the fleet and the record, in this order. The cluster does the
//! first two by itself ([`removals`]). The workstation does them after a failed join, and if the cluster cannot.

use std::sync::{Once, OnceLock};
use std::time::Duration;

use cluster_core::members;
use fleet_join::MemberRole;
use fleet_lock::removal::Leaving;
use machine_control::confirm::{self, Answer};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::planner::Plan;
use machine_core::cluster::{Cluster, Member};
use machine_types::{MachineName, State};

use crate::kv::{Kv, KvMember, retry};
use crate::older_images::drain::{self, Drained};
use crate::outage::{Absence, Drains};
use crate::quorum::observe;
use crate::{backup, cluster, daemons, joined, kubernetes, moved, removals, roles, users};

/// How long a request is retried. A store that has just lost its leader rejects requests for a moment.
const SETTLE: Duration = Duration::from_secs(15);
const STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Removes a machine from its cluster's store and fleet, and then from the record. The store's member list is
/// authoritative, since the record may be wrong after an interrupted command.
pub(crate) fn deregister(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
) -> Result<(), Failure> {
    let _lock = cluster::lock(context, cluster)?;
    let Some(mut record) = cluster::find(context, cluster)? else { return Ok(()) };
    let Some(member) = record.members.get(name).cloned() else { return Ok(()) };
    let others = record.members.keys().any(|other| other != name);
    // If the cluster was never bootstrapped and no member answers, there is no store to leave: the cluster is still
    // being created, or its creation never finished.
    if others && (record.is_bootstrapped() || !observe(context, &record)?.statuses.is_empty()) {
        let id = joined::fleet_id(context, name, &member);
        let store_name = store_name(context, &record, name);
        retry(SETTLE, || {
            let mut kv = Kv::of(context, cluster)?;
            // Prefer another member. Unlike the departing member, it answers only once the set of voters has changed,
            // and that change may need the departing machine's vote.
            kv.ask_last(name);
            let remove_members = || kv.change_members(|all| removals(&record, name, &store_name, all));
            remove_members()?;
            // The other members stop talking to the machine once it has left the fleet.
            id.as_ref().map_or(Ok(()), |id| kv.remove_member(id))?;
            // Until then, a machine that was still joining could add its learner.
            if member.complete { Ok(()) } else { remove_members() }
        })?;
    }
    forget(context, &mut record, name)
}

/// Returns the name by which a machine's member of the store is found.
fn store_name(context: &Context, record: &Cluster, name: &MachineName) -> String {
    match joined::capabilities(context, name).filter(|it| !it.can_be_provisioned) {
        None => name.to_string(),
        Some(own) if swarm_node::is_standalone(&own.fleet_id) => own.fleet_id,
        // A name that rmachine did not choose may belong to another member. The peer URL is a safe substitute, because
        // no member has a URL as its name.
        Some(_) => record.members[name].peer_url(),
    }
}

/// Returns the store members to remove together with a machine. If the machine's address was reassigned, its member is
/// identified by name instead of by address.
fn removals(
    record: &Cluster,
    name: &MachineName,
    store_name: &str,
    all: &[KvMember],
) -> Vec<members::Change> {
    let member = &record.members[name];
    let is_address_reused =
        record.members.iter().any(|(other, it)| other != name && it.address == member.address);
    if is_address_reused && member.worker {
        return Vec::new();
    }
    let url = member.peer_url();
    let is_other_machine =
        |host: &str| record.members.keys().any(|other| other != name && other.as_str() == host);
    let is_url_stale =
        store_name == name.as_str() && all.iter().any(|it| it.is_at(&url) && is_other_machine(&it.name));
    if is_address_reused || is_url_stale {
        // Machines that joined by themselves may share a host name, so remove a member only if its name is unique.
        // `status` reports any member that is left behind.
        let named = members::remove_machine(all, name.as_str(), "");
        return if named.len() == 1 { named } else { Vec::new() };
    }
    members::remove_machine(all, store_name, &url)
}

/// Removes a machine from the cluster's record only.
pub(crate) fn forget_silently(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
) -> Result<(), Failure> {
    let _lock = cluster::lock(context, cluster)?;
    match cluster::find(context, cluster)? {
        Some(mut record) => forget(context, &mut record, name),
        None => Ok(()),
    }
}

fn forget(context: &Context, record: &mut Cluster, name: &MachineName) -> Result<(), Failure> {
    record.members.remove(name);
    if record.members.is_empty() {
        kubernetes::forget(context, &record.name);
    }
    cluster::save(context, record)
}

/// The work that is needed in a cluster before some of its machines are removed.
pub struct Departure {
    cluster: MachineName,
    /// The machines, in the order in which the store allows their removal.
    machines: Vec<MachineName>,
    /// Whether to skip the store, because it has no majority or all its members are leaving.
    silently: bool,
    /// Whether managers leave a store that has no majority, and that keeps members from which it can be recovered.
    needs_recovery: bool,
    /// The manager with the newest data, if the last managers leave while workers stay.
    last_copy: Option<MachineName>,
    /// Whether these are the last machines of a cluster of servers, whose store is saved if a manager answers.
    ends_cluster: bool,
    /// Whether the machines go even if the data of `last_copy` cannot be saved.
    is_forced: bool,
    drained: OnceLock<Drained>,
    logins: Once,
}

/// Finds out which clusters these machines leave. Fails if the remaining machines would lose the majority, and asks for
/// confirmation if it is lost already. Changes nothing.
pub fn plan_departures(
    context: &Context,
    clusters: Vec<Cluster>,
    names: &[MachineName],
    answer: Answer,
) -> Result<Vec<Departure>, Failure> {
    let mut risks = Vec::new();
    let departures = examine(context, clusters, names, answer, Purpose::Leave, &mut risks)?;
    risks.into_iter().try_for_each(|risk| confirm::or_refuse(answer, risk))?;
    Ok(departures)
}

/// Why machines leave their cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// They keep running.
    Leave,
    /// They are deleted. Without a majority, a machine that runs is refused whatever the answer: nothing can tell which
    /// volumes it has, and a recovery may need its data.
    Delete,
    /// They are deleted even if their cluster loses its majority.
    ForceDeletion,
}

/// Finds the departures as [`plan_departures`] does, but adds to `plan` what needs confirmation.
pub fn add_departures(
    context: &Context,
    clusters: Vec<Cluster>,
    names: &[MachineName],
    answer: Answer,
    purpose: Purpose,
    plan: &mut Plan,
) -> Result<Vec<Departure>, Failure> {
    let mut risks = Vec::new();
    let departures = examine(context, clusters, names, answer, purpose, &mut risks)?;
    risks.into_iter().for_each(|risk| plan.risk(risk));
    if purpose != Purpose::ForceDeletion {
        for departure in departures.iter().filter(|it| !it.silently) {
            // The cluster drains the machines itself, as a step of their removal.
            Drains::plan(context, &departure.machines, Absence::Permanent, true, plan);
        }
    }
    Ok(departures)
}

fn examine(
    context: &Context,
    clusters: Vec<Cluster>,
    names: &[MachineName],
    answer: Answer,
    purpose: Purpose,
    risks: &mut Vec<Failure>,
) -> Result<Vec<Departure>, Failure> {
    let force = purpose == Purpose::ForceDeletion;
    let mut departures = Vec::new();
    for record in clusters {
        let leaving: Vec<MachineName> =
            record.members.keys().filter(|name| names.contains(name)).cloned().collect();
        if leaving.is_empty() {
            continue;
        }
        if !force {
            users::check_credential(context, &record.name)?;
        }
        if leaving.len() == record.members.len() {
            let has_manager = record.members.values().any(|member| member.complete && !member.worker);
            let ends_cluster = record.is_routed() && has_manager;
            departures.push(Departure { ends_cluster, ..Departure::new(record.name, leaving, true) });
            continue;
        }
        moved::follow_cluster(context, &record.name);
        let (newest, quorum) = match observe(context, &record) {
            Ok(seen) => (seen.newest().map(|(name, _)| name.clone()), seen.quorum),
            // A broken cluster must not prevent the removal of its machines.
            Err(failure) if answer == Answer::Yes => {
                eprintln!(
                    "warning: the kv of cluster `{}` cannot be reached: {}",
                    record.name, failure.message
                );
                departures.push(Departure::new(record.name, leaving, true));
                continue;
            }
            Err(failure) => return Err(failure),
        };
        let voters = quorum.voters.iter().filter_map(|voter| voter.machine.as_ref());
        let leaving_voters = voters.filter(|machine| leaving.contains(machine)).count();
        let all_voters_go = leaving_voters == quorum.voters.len();
        if !all_voters_go && quorum.removing_ends_it(&leaving) {
            let words: Vec<&str> = leaving.iter().map(MachineName::as_str).collect();
            let words = words.join(" ");
            let refusal = if quorum.has_majority() {
                let down = quorum.silent().into_iter().filter(|name| !leaving.contains(name));
                let remedy = match Vec::from_iter(down.map(MachineName::as_str)).join(" ") {
                    down if down.is_empty() => {
                        format!("first solve the problems of `rmachine status --cluster {}`", record.name)
                    }
                    down => {
                        format!("first run `rmachine start {down}`, or if that is lost, `rmachine rm {down}`")
                    }
                };
                Failure::new(format!("without {words} the kv of cluster `{}` has no majority", record.name))
                    .hint(remedy)
            } else {
                Failure::new(format!("{quorum}: {words} cannot leave it"))
                    .hint(moved::advice(context, &quorum))
            };
            // With a majority, a confirmation would not help, because the store refuses such a removal.
            if quorum.has_majority() && !force
                || purpose == Purpose::Delete && may_be_needed(context, &record, &leaving)
            {
                return Err(refusal);
            }
            let hint = format!("{}\nhint: `--yes` goes ahead without the store", refusal.hint);
            risks.push(refusal.hint(hint));
        }
        let last_copy = if all_voters_go { newest } else { None };
        if last_copy.is_some() {
            let name = &record.name;
            let question = Failure::new(format!(
                "cluster `{name}` would have no manager left, and its workers cannot run it without one"
            ));
            let hint =
                "first promote a worker with `docker node promote`; `-y` goes ahead, and saves a backup";
            risks.push(question.hint(hint));
        }
        let silently = all_voters_go || !quorum.has_majority();
        departures.push(Departure {
            last_copy,
            needs_recovery: leaving_voters > 0 && !all_voters_go && !quorum.has_majority(),
            is_forced: force,
            ..Departure::new(record.name, quorum.removal_order(&leaving), silently)
        });
    }
    Ok(departures)
}

/// Returns whether one of the leaving machines runs, in a cluster that may still have a manager to recover from.
fn may_be_needed(context: &Context, record: &Cluster, leaving: &[MachineName]) -> bool {
    let load = |name: &MachineName| Machine::load(context, name).ok();
    let is_worker = |(name, member): (&MachineName, &Member)| {
        member.worker || load(name).is_some_and(|it| roles::former(&it) == Some(MemberRole::Worker))
    };
    let runs = |machine: Machine| matches!(machine.state(STATE_TIMEOUT), Ok(State::Running));
    !record.members.iter().all(is_worker) && leaving.iter().filter_map(load).any(runs)
}

impl Departure {
    fn new(cluster: MachineName, machines: Vec<MachineName>, silently: bool) -> Self {
        Self {
            cluster,
            machines,
            silently,
            needs_recovery: false,
            last_copy: None,
            ends_cluster: false,
            is_forced: false,
            drained: OnceLock::new(),
            logins: Once::new(),
        }
    }

    pub fn cluster(&self) -> &MachineName {
        &self.cluster
    }

    pub fn machines(&self) -> &[MachineName] {
        &self.machines
    }

    /// Saves no backup when the last machines go, because the user has asked to destroy the cluster.
    pub fn discard_store(&mut self) {
        self.ends_cluster = false;
    }

    /// Has the cluster move the workloads off the departing machines, and take the machines out of its store and its
    /// fleet. It finishes that even if this command is killed. If pods remain, the machines stay, unless `force` is set.
    /// Call [`Departure::depart`] for each machine afterwards.
    pub fn begin(&self, context: &Context, force: bool) -> Result<(), Failure> {
        self.prepare_logins(context);
        if let Some(manager) = &self.last_copy {
            match backup::save_last_copy(context, &self.cluster, manager) {
                Err(failure) if !self.is_forced => return Err(failure.within("the last manager stays")),
                result => machine_control::failure::warn(result),
            }
        }
        let record = cluster::load(context, &self.cluster)?;
        if self.ends_cluster
            && let Ok(seen) = observe(context, &record)
            && let Some((manager, _)) = seen.newest()
        {
            // Scripts remove whole clusters in this way, so a failure does not stop them.
            machine_control::failure::warn(backup::save_last_copy(context, &self.cluster, manager));
        }
        if self.needs_recovery {
            eprintln!(
                "hint: the store still lists these managers; `rmachine cluster recover --cluster {}` continues without them",
                self.cluster
            );
        }
        if self.silently
            || !record.members.iter().any(|(name, it)| it.complete && !self.machines.contains(name))
        {
            return Ok(());
        }
        let seen = observe(context, &record)?;
        crate::former_members::disclosure(&seen.quorum, &self.machines).inspect(|text| eprintln!("{text}"));
        if seen.quorum.silent().iter().any(|name| self.machines.contains(name)) {
            crate::rotation::exposed::note_lost_manager(context, &self.cluster);
        }
        let leaving = |name: &MachineName| {
            let changes = removals(&record, name, &store_name(context, &record, name), &seen.members);
            let members = changes.into_iter().filter_map(|change| match change {
                members::Change::Remove(id) => Some(id),
                _ => None,
            });
            let id = joined::fleet_id(context, name, &record.members[name])?;
            Some(Leaving::new(id, name.to_string(), members.collect()))
        };
        let machines =
            self.machines.iter().filter(|name| record.members.contains_key(*name)).filter_map(leaving);
        let mut managers = Kv::of(context, &self.cluster)?;
        managers.retain(|name| seen.statuses.contains_key(name));
        if removals::perform(context, &self.cluster, managers, machines.collect(), force)? {
            return Ok(());
        }
        self.drain(context, force)
    }

    /// Moves the workloads off the departing machines from this workstation, and warns of those that do not move. If
    /// pods remain, the machines stay in the cluster, unless `force` is set.
    pub fn drain(&self, context: &Context, force: bool) -> Result<(), Failure> {
        if !self.silently {
            let drained = drain::drain(context, &self.cluster, &self.machines, force)?;
            drained.problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
            self.drained.get_or_init(|| drained);
        }
        Ok(())
    }

    /// Removes one of the departing machines from the record, and from the cluster if that has not happened yet.
    pub fn depart(&self, context: &Context, name: &MachineName) -> Result<(), Failure> {
        self.prepare_logins(context);
        if self.silently {
            forget_silently(context, &self.cluster, name)?;
        } else {
            deregister(context, &self.cluster, name).inspect_err(|_| {
                self.drained.get().into_iter().for_each(|drained| drained.undo(context, &self.cluster, name));
            })?;
        }
        if let Ok(machine) = Machine::load(context, name)
            && machine.driver.has_own_engine()
            && machine.capabilities().may_serve_store
        {
            daemons::stop(&machine);
        }
        Ok(())
    }

    fn prepare_logins(&self, context: &Context) {
        self.logins.call_once(|| self.machines.iter().for_each(|name| prepare_login(context, name)));
    }
}

/// Sets up the ssh login to a machine that this workstation did not create. Such a machine may keep running, and must
/// not keep the cluster's keys, but the login can be verified only while it is a member.
fn prepare_login(context: &Context, name: &MachineName) {
    if let Ok(machine) = Machine::load(context, name)
        && machine.driver.has_own_engine()
        && cluster::is_managed(&machine)
        && let Err(failure) = machine_control::ssh::target(&machine)
    {
        tracing::debug!(why = failure.message, "no login before the departure");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_takes_only_its_own_member_along() {
        // `b` was lost while it had 10.0.0.3, and the other machines have changed their addresses since.
        let mut record = cluster::new(&"home".parse().unwrap());
        for (name, host) in [("a", 3), ("b", 3), ("c", 5), ("worker", 4)] {
            record.admit_as_worker(&name.parse().unwrap(), Some([10, 0, 0, host].into()), &[]).unwrap();
        }
        let all = [
            (1, "a", "https://10.0.0.3:2380"),
            (2, "b", "unixs://unknown:0"),
            (3, "c", "https://10.0.0.4:2380"),
        ];
        let all = all.map(|(id, name, url)| KvMember::new(id, name.into(), vec![url.into()], false));
        let removed = |name: &str| removals(&record, &name.parse().unwrap(), name, &all);
        assert_eq!(removed("b"), [members::Change::Remove(2)]);
        assert_eq!(removed("c"), [members::Change::Remove(3)]);
        assert_eq!(removed("worker"), []);
        let is_manager = |name: &str| crate::roles::is_manager_in(&record, &name.parse().unwrap(), &all);
        assert_eq!(["a", "b", "c", "worker"].map(is_manager), [true, true, true, false]);
    }
}
