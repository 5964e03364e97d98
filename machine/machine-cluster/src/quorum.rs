//! Checks whether a cluster's store has a quorum, and whether a command would break it. The rules
//! are in `machine_core::quorum`.

use std::collections::BTreeMap;
use std::time::Duration;

use machine_control::confirm::{self, Answer};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::tasks::each;
use machine_core::cluster::Cluster;
use machine_core::quorum::{Quorum, Voter};
use machine_types::MachineName;

use crate::kv::{Kv, KvMember, KvStatus, eventually};
use crate::outage::Absence;
use crate::routing::Network;
use crate::{authority, cluster};

/// The time allowed from a machine's start until its kv votes.
const SERVE_LIMIT: Duration = Duration::from_secs(180);

/// The state that each member of a store reports.
#[non_exhaustive]
pub struct Observation {
    pub quorum: Quorum,
    /// The member list as reported by the member with the highest revision. It is empty if no member answers.
    pub members: Vec<KvMember>,
    pub statuses: BTreeMap<MachineName, KvStatus>,
    /// Members that the workstation has no way to query. They count as serving while the store has a leader.
    pub unobserved: Vec<u64>,
}

impl Observation {
    /// Returns the machine whose member has the highest revision, and that revision.
    pub fn newest(&self) -> Option<(&MachineName, u64)> {
        let is_learner = |id| self.members.iter().any(|member| member.id == id && member.is_learner);
        let voters = self.statuses.iter().filter(|(_, status)| !is_learner(status.id));
        voters.map(|(name, status)| (name, status.revision)).max_by_key(|(_, revision)| *revision)
    }

    /// Returns the leader's id. A member counts as the leader if it claims to lead and a majority of the voters agrees.
    /// Neither condition is enough alone: followers keep naming a dead leader until the next election, and a
    /// partitioned leader keeps naming itself. The `unobserved` members are assumed to agree.
    pub fn leader(&self) -> Option<u64> {
        let is_voter = |id| self.members.iter().any(|member| member.id == id && !member.is_learner);
        let votes = |id| self.statuses.values().filter(|it| it.leader == id && is_voter(it.id)).count();
        let claims =
            self.statuses.values().filter(|it| it.leader == it.id || self.unobserved.contains(&it.leader));
        claims
            .map(|status| status.leader)
            .find(|id| votes(*id) + self.unobserved.len() >= self.quorum.needed())
    }
}

/// Queries all members of a cluster at once. Works without a majority, and does not wait for machines that are off.
pub fn observe(context: &Context, record: &Cluster) -> Result<Observation, Failure> {
    let observation = observe_through(&Kv::of(context, &record.name)?, record)?;
    if observation.statuses.is_empty() && authority::reach_manager(context, &record.name).is_some() {
        return observe_through(&Kv::of(context, &record.name)?, record);
    }
    Ok(observation)
}

/// Queries the members as [`observe`] does, but only on the machines that `kv` is connected to.
pub fn observe_through(kv: &Kv, record: &Cluster) -> Result<Observation, Failure> {
    let statuses = kv.statuses();
    let mut newest_first = Vec::from_iter(&statuses);
    newest_first.sort_by_key(|(_, status)| std::cmp::Reverse(status.revision));
    // Try the members in turn, because a learner does not return the member list.
    let lists = newest_first.into_iter().map(|(name, _)| kv.members_seen_by(name));
    let mut members = Ok(Vec::new());
    for list in lists {
        members = list;
        if members.is_ok() {
            break;
        }
    }
    let members = members?;
    let has_leader = statuses.values().any(|status| status.leader != 0);
    let unobserved: Vec<u64> =
        members.iter().filter(|it| is_unobserved(record, it)).map(|it| it.id).collect();
    let serves =
        |id: u64| statuses.values().any(|status| status.id == id) || has_leader && unobserved.contains(&id);
    let voters = if members.is_empty() {
        // No member answers: the record is all there is.
        let voting = record.members.iter().filter(|(_, member)| member.complete && !member.worker);
        voting.map(|(name, _)| Voter { machine: Some(name.clone()), serves: false }).collect()
    } else {
        let voting = members.iter().filter(|member| !member.is_learner);
        voting
            .map(|member| Voter { machine: machine_of(record, member), serves: serves(member.id) })
            .collect()
    };
    Ok(Observation { quorum: Quorum { cluster: record.name.clone(), voters }, members, statuses, unobserved })
}

/// Returns true if the workstation has no way to query a member. This happens in two cases:
///
/// - The member's machine is recorded as a worker, but has since been promoted.
/// - The member was added by `docker swarm join`, and so serves everything on one port.
fn is_unobserved(record: &Cluster, member: &KvMember) -> bool {
    match machine_of(record, member) {
        Some(machine) => record.members[&machine].worker,
        None => !member.name.is_empty() && !member.peer_urls.iter().any(|url| url.ends_with(":2380")),
    }
}

/// Returns the machine that a member of the store runs on, if it is still in the cluster.
pub fn machine_of(record: &Cluster, member: &KvMember) -> Option<MachineName> {
    let mut at_url =
        record.members.iter().filter(|(_, it)| member.is_at(&it.peer_url())).map(|(name, _)| name);
    if !Network::of(record).assigns_addresses() && at_url.clone().count() != 1 {
        // Match by name, because the member's machine has moved or another machine has taken its address.
        let named = record.members.iter().find(|(name, it)| name.as_str() == member.name && !it.worker);
        return named.map(|(name, _)| name).or(at_url.next()).cloned();
    }
    at_url.next().cloned()
}

/// Fails if the cluster's store has no majority.
pub fn require_majority(context: &Context, record: &Cluster) -> Result<Observation, Failure> {
    let seen = observe(context, record)?;
    if seen.quorum.has_majority() {
        Ok(seen)
    } else {
        Err(no_majority(&seen.quorum).hint(crate::moved::advice(context, &seen.quorum)))
    }
}

/// Returns the failure that says how many members run, how many are needed, and which command helps.
pub fn no_majority(quorum: &Quorum) -> Failure {
    Failure::new(quorum.to_string()).hint(quorum.advice())
}

/// Applies `work`, an operation that stops a machine for a while, to each machine.
///
/// A cluster's machines are handled one at a time if the cluster keeps its majority while any one of them is stopped.
/// Otherwise they are handled in parallel, and the user must confirm first if that would leave the other members
/// without a majority.
///
/// Returns once all previously serving members serve again, so that the next command can stop another member.
pub fn in_turns(
    context: &Context,
    names: &[MachineName],
    answer: Answer,
    verb: &str,
    work: impl Fn(&MachineName) -> Result<(), Failure> + Sync,
) -> Result<std::process::ExitCode, Failure> {
    for risk in risks(context, names, Absence::Brief, verb)? {
        confirm::or_refuse(answer, risk)?;
    }
    take_turns(context, names, work)
}

/// Applies `work` as [`in_turns`] does, for a caller whose plan has had the [`risks`].
pub fn take_turns(
    context: &Context,
    names: &[MachineName],
    work: impl Fn(&MachineName) -> Result<(), Failure> + Sync,
) -> Result<std::process::ExitCode, Failure> {
    let mut turns: Vec<(Option<MachineName>, Vec<MachineName>)> = Vec::new();
    let mut serving: BTreeMap<MachineName, MachineName> = BTreeMap::new();
    for (cluster, machines) in by_cluster(context, names)? {
        let Observation { quorum, statuses, .. } = match &cluster {
            Some(record) => observe(context, record)?,
            None => {
                turns.extend(machines.into_iter().map(|name| (None, vec![name])));
                continue;
            }
        };
        if quorum.has_majority() {
            let led = statuses.into_iter().filter(|(_, status)| status.leader != 0);
            serving.extend(led.map(|(name, _)| (name, quorum.cluster.clone())));
        }
        if can_take_turns(&quorum, &machines) {
            turns.push((Some(quorum.cluster.clone()), quorum.removal_order(&machines)));
            continue;
        }
        turns.extend(machines.into_iter().map(|name| (None, vec![name])));
    }
    each(&turns, |(cluster, names)| {
        for (at, name) in names.iter().enumerate() {
            work(name)?;
            let is_last = at + 1 == names.len();
            if !is_last && let Some(cluster) = cluster {
                wait_until_serving(context, cluster, name, ", so the machines after it are left alone")?;
            } else if let Some(cluster) = serving.get(name) {
                wait_until_serving(context, cluster, name, "")?;
            }
        }
        Ok(())
    })
}

/// Returns a refusal for each cluster whose other members would lose their majority while these machines are down.
pub fn risks(
    context: &Context,
    names: &[MachineName],
    absence: Absence,
    verb: &str,
) -> Result<Vec<Failure>, Failure> {
    let mut risks = Vec::new();
    for (cluster, machines) in by_cluster(context, names)? {
        let Some(record) = cluster else { continue };
        let quorum = observe(context, &record)?.quorum;
        let takes_turns = absence == Absence::Brief && can_take_turns(&quorum, &machines);
        if !takes_turns && quorum.stopping_ends_it(&machines) {
            risks.push(loss_of_majority(&quorum, &machines, verb));
        }
    }
    Ok(risks)
}

/// Returns whether a majority of the voters serves while these machines are down.
pub fn can_spare(quorum: &Quorum, down: &[MachineName]) -> bool {
    let stays = |voter: &&Voter| voter.serves && !voter.machine.as_ref().is_some_and(|it| down.contains(it));
    quorum.voters.iter().filter(stays).count() >= quorum.needed()
}

/// Returns whether there are several machines, and the store keeps its majority while any one of them is stopped.
fn can_take_turns(quorum: &Quorum, machines: &[MachineName]) -> bool {
    let harmless = machines.iter().all(|name| !quorum.stopping_ends_it(std::slice::from_ref(name)));
    harmless && quorum.has_majority() && machines.len() > 1
}

/// Asks for confirmation if stopping these machines would cost other machines their majority.
pub fn confirm_stop(
    context: &Context,
    names: &[MachineName],
    answer: Answer,
    verb: &str,
) -> Result<(), Failure> {
    let risks = risks(context, names, Absence::Lasting, verb)?;
    risks.into_iter().try_for_each(|risk| confirm::or_refuse(answer, risk))
}

fn loss_of_majority(quorum: &Quorum, machines: &[MachineName], verb: &str) -> Failure {
    let names: Vec<&str> = machines.iter().map(MachineName::as_str).collect();
    let serving = quorum.serving();
    let voters = quorum.voters.len();
    let needed = quorum.needed();
    let what = format!(
        "without {} the kv of cluster `{}` has no majority: {serving} of {voters} members run now, {needed} must",
        names.join(", "),
        quorum.cluster
    );
    let down = Vec::from_iter(quorum.silent().into_iter().filter(|name| !machines.contains(name)));
    let safe_way = if down.is_empty() {
        format!("`rmachine cluster stop --cluster {}` stops the whole cluster", quorum.cluster)
    } else {
        format!("first run `rmachine start {}`", Vec::from_iter(down.iter().map(|it| it.as_str())).join(" "))
    };
    Failure::new(what).hint(format!("{safe_way}; `rmachine {verb} -f {}` does it anyway", names.join(" ")))
}

/// Groups the machines by cluster. A machine is grouped under `None` if it has no cluster record or is its cluster's
/// only member.
fn by_cluster(
    context: &Context,
    names: &[MachineName],
) -> Result<Vec<(Option<Cluster>, Vec<MachineName>)>, Failure> {
    let mut groups: BTreeMap<Option<MachineName>, Vec<MachineName>> = BTreeMap::new();
    for name in names {
        let cluster = context.store.load(name)?.host_options.cluster;
        groups.entry(cluster).or_default().push(name.clone());
    }
    let find = |(cluster, names): (Option<MachineName>, Vec<MachineName>)| {
        let record = cluster.map(|cluster| cluster::find(context, &cluster)).transpose()?.flatten();
        // A cluster on the user's own bridge has a name, but no store that we manage. A cluster with a single member
        // has no majority to lose.
        Ok((record.filter(|record| record.members.len() > 1), names))
    };
    groups.into_iter().map(find).collect()
}

/// Waits until a machine that was stopped serves as a member of its store again.
fn wait_until_serving(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
    consequence: &str,
) -> Result<(), Failure> {
    let record = cluster::load(context, cluster)?;
    let is_own = |member: &KvMember| machine_of(&record, member).as_ref() == Some(name);
    if observe(context, &record)
        .is_ok_and(|seen| !seen.members.is_empty() && !seen.members.iter().any(is_own))
    {
        // The machine was demoted to a worker, so it has no store member to wait for.
        return Ok(());
    }
    eventually(context, SERVE_LIMIT, || {
        let status = Kv::of(context, cluster)?.status(name)?;
        if status.leader == 0 { Err(Failure::new("it knows no leader")) } else { Ok(()) }
    })
    .map_err(|failure| {
        failure
            .within(&format!("the kv of `{name}` does not serve again{consequence}"))
            .hint(format!("look at `rmachine status --cluster {cluster}`"))
    })
}
