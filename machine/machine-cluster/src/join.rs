//! Implements `rmachine cluster join`, which makes a running machine a member. The machine receives its request over
//! ssh. New machines whose address is not known before they boot join in the same way.

use std::net::Ipv4Addr;
use std::time::Duration;

use fleet_join::MemberRole;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::Membership;
use machine_control::machine::{Machine, READY_LIMIT, locked};
use machine_control::progress::Printer;
use machine_core::cluster::{Cluster, Entry};
use machine_core::driver::Observer;
use machine_driver::Attachment;
use machine_types::{MachineName, State};

use crate::kv::Kv;
use crate::leave::detach;
use crate::member::{copy_certificate, deliver, record_machine, wait_until_voting, wait_until_working};
use crate::membership::deregister;
use crate::plan::Plan;
use crate::quorum::{machine_of, observe, require_majority};
use crate::routing::{self, Network, PeerAddress};
use crate::{cluster, daemons, firewall, keys, kubernetes, moved, roles, roster, switch, turn};

/// How long a machine waits for its turn to join. The store accepts one learner at a time, so machines queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1800);

/// A callback that starts a machine and its background processes. It then waits for the machine's engine, for at most
/// the given duration. The program provides this callback.
pub type Start = fn(&Context, &mut Machine, &dyn Observer, Duration) -> Result<(), Failure>;

/// The options with which a machine joins a cluster.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Terms {
    /// Where the other members reach the machine, unless it is on a switch.
    pub address: Option<PeerAddress>,
    /// The machine's role. The default is the role that it had when it last left a cluster, or else manager.
    pub role: Option<MemberRole>,
}

impl Terms {
    /// Creates the join options from the user's choices.
    #[must_use]
    pub fn new(address: Option<PeerAddress>, role: Option<MemberRole>) -> Self {
        Self { address, role }
    }
}

/// Adds an existing machine to an existing cluster, in its default role.
pub fn join(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
    address: Option<PeerAddress>,
    start: Start,
) -> Result<(), Failure> {
    join_with(context, cluster, name, Terms::new(address, None), start)
}

/// Adds an existing machine to an existing cluster.
pub fn join_with(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
    terms: Terms,
    start: Start,
) -> Result<(), Failure> {
    moved::follow_cluster(context, cluster);
    let (mut machine, _lock) = locked(context, name)?;
    if let Some(other) = machine.record.host_options.cluster.as_ref().filter(|other| *other != cluster) {
        return Err(Failure::new(format!("machine `{name}` is in cluster `{other}`"))
            .hint(format!("take it off with `rmachine cluster leave {name}` first")));
    }
    let record = cluster::load(context, cluster)?;
    if let Some(learner) = started_learner(context, &record, name) {
        return crate::member::finish_learner(context, cluster, name, learner);
    }
    if let Some(source) = machine.capabilities().cached_from
        && (source != *cluster || record.members.contains_key(name))
    {
        if machine.can_be_provisioned() {
            return Err(already_a_member(name, &source));
        }
        return Err(Failure::new(format!("`{name}` has joined cluster `{source}` by itself"))
            .hint(format!("`rmachine rm {name}` removes it from there")));
    }
    let network = Network::for_joining(&record, &machine);
    routing::check_on(&record, &machine, network)?;
    let is_node = kubernetes::installed(context, cluster)?.is_some();
    if is_node {
        let hint = format!("change it with `rmachine set {name} --memory 2G --disk 20G --restart`");
        kubernetes::setup::check_machine(context, &machine, &hint)?;
    }
    let printer = Printer::new(name);
    if network.assigns_addresses() {
        return add(context, cluster, &mut machine, None, terms.role, &printer, start);
    }
    // The engine of a machine that joined by itself is reached through fleetd, which a recovery has stopped.
    if !machine.driver.has_own_engine() {
        start(context, &mut machine, &printer, READY_LIMIT)?;
    }
    // Only its provider's driver knows the networks of a server that another workstation created.
    let server = firewall::load(context, name)?;
    let address = choose_address(context, cluster, &server, terms.address, is_node)?;
    add(context, cluster, &mut machine, Some(address), terms.role, &printer, start)
}

/// Finishes joining those of the machines that another workstation created and left as learners. Returns whether there
/// were any.
pub fn finish_for_colleague(
    context: &Context,
    cluster: &MachineName,
    names: &[MachineName],
) -> Result<bool, Failure> {
    let learner = |name: &MachineName| {
        Machine::load(context, name).ok()?.origin()?;
        started_learner(context, &cluster::load(context, cluster).ok()?, name)
    };
    let learners: Vec<&MachineName> = names.iter().filter(|name| learner(name).is_some()).collect();
    for name in &learners {
        let _turn = turn::take(context, cluster, "cluster join")?;
        // The other workstation's command may have been running until now.
        if let Some(id) = learner(name) {
            crate::member::finish_learner(context, cluster, name, id)?;
        }
    }
    Ok(!learners.is_empty())
}

/// Returns the id of a machine's store member if that member runs but does not vote. An interrupted join leaves it so.
fn started_learner(context: &Context, record: &Cluster, name: &MachineName) -> Option<u64> {
    if !record.members.contains_key(name) {
        return None;
    }
    let seen = observe(context, record).ok()?;
    let member = seen.members.iter().find(|it| machine_of(record, it).as_ref() == Some(name))?;
    let runs = seen.statuses.get(name).is_some_and(|own| own.id == member.id)
        || seen.unobserved.contains(&member.id);
    (member.is_learner && runs).then_some(member.id)
}

/// Adds a new machine to a routed cluster as a manager; see [`join_new_with`].
pub fn join_new(
    context: &Context,
    cluster: &MachineName,
    machine: &mut Machine,
    address: Option<PeerAddress>,
    is_node: bool,
    printer: &Printer,
    start: Start,
) -> Result<(), Failure> {
    join_new_with(context, cluster, machine, Terms::new(address, None), is_node, printer, start)
}

/// Adds a new machine to a routed cluster, just after `create` has started the machine. Creates the cluster if it does
/// not exist.
pub fn join_new_with(
    context: &Context,
    cluster: &MachineName,
    machine: &mut Machine,
    terms: Terms,
    is_node: bool,
    printer: &Printer,
    start: Start,
) -> Result<(), Failure> {
    let member = cluster::find(context, cluster)?.and_then(|mut it| it.members.remove(&machine.record.name));
    if member.is_some_and(|member| member.complete && member.machine == Some(machine.record.id)) {
        // An interrupted create got this far.
        return Ok(());
    }
    let address = choose_address(context, cluster, machine, terms.address, is_node)?;
    add(context, cluster, machine, Some(address), terms.role, printer, start)
}

/// Chooses the machine's address in the cluster. `is_node` says that the machine is to run Kubernetes.
fn choose_address(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    flag: Option<PeerAddress>,
    is_node: bool,
) -> Result<Ipv4Addr, Failure> {
    let record = cluster::find(context, cluster)?.unwrap_or_else(|| cluster::new(cluster));
    let flag = routing::address_in(context, &record, machine, flag)?;
    if is_node {
        kubernetes::setup::node_address(context, machine, flag)
    } else {
        flag.unwrap_or_default().of(machine)
    }
}

/// Adds a machine to a cluster. Without an `address`, the machine gets an address on the switch. If the join fails, the
/// machine keeps running outside any cluster, as before.
fn add(
    context: &Context,
    cluster: &MachineName,
    machine: &mut Machine,
    address: Option<Ipv4Addr>,
    role: Option<MemberRole>,
    printer: &Printer,
    start: Start,
) -> Result<(), Failure> {
    let name = &machine.record.name.clone();
    let _turn = turn::take(context, cluster, "cluster join")?;
    let _queue = context.store.lock_joins(cluster, QUEUE_TIMEOUT, &|| context.cancel().is_cancelled())?;
    let role = role.or_else(|| roles::former(machine)).unwrap_or(MemberRole::Manager);
    if has_performed_request(context, cluster, machine, role) {
        return wait(context, &Plan::of_one(cluster, name, Entry::Join, role), machine, printer);
    }
    let plan = Plan::of_one(cluster, name, admit(context, cluster, machine, address, role)?, role);
    let attachment =
        if address.is_some() { Attachment::Lan } else { Attachment::Switch(switch::socket(cluster)) };
    become_member(context, machine, &plan, attachment, printer, start).map_err(|failure| {
        // The daemons stop last, because the machine may have made itself a voter, whose removal needs its vote.
        let withdrawn =
            machine_control::ssh::shell(machine).and_then(|shell| daemons::withdraw_request(&shell));
        let deregistered = deregister(context, cluster, name);
        if address.is_some() || withdrawn.is_ok() {
            daemons::stop(machine);
        }
        let undone = deregistered.and_then(|()| detach(context, name));
        if let Err(left) = undone.and_then(|it| roster::request_removal(context, cluster, it.record.id)) {
            eprintln!("warning: `{name}` is still a member of cluster `{cluster}`: {}", left.message);
        }
        failure.within(&format!("`{name}` did not join cluster `{cluster}`"))
    })
}

/// Returns whether the machine has joined in this role by itself, after the command that asked for it was interrupted.
fn has_performed_request(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    role: MemberRole,
) -> bool {
    let check = || {
        let record = cluster::find(context, cluster).ok()??;
        let member = record.members.get(&machine.record.name)?;
        if member.complete || member.machine != Some(machine.record.id) || !record.is_bootstrapped() {
            return None;
        }
        let kv = Kv::of(context, cluster).ok()?;
        let id = machine.capabilities().fleet_id;
        let machines = kv.fleet("/machines").ok()?;
        let members = kv.fleet("/join/members").ok()?;
        machines["machines"].as_array()?.iter().find(|it| it["id"] == *id)?;
        Some(
            members["members"].as_array()?.iter().find(|it| it["machineID"] == *id)?["role"] == role.as_str(),
        )
    };
    check() == Some(true)
}

/// Checks that the machine may join, and then adds it to the cluster's record.
fn admit(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    address: Option<Ipv4Addr>,
    role: MemberRole,
) -> Result<Entry, Failure> {
    let name = &machine.record.name;
    let _lock = cluster::lock(context, cluster)?;
    let mut record = cluster::find(context, cluster)?.unwrap_or_else(|| cluster::new(cluster));
    routing::check(&record, machine, address.is_none())?;
    if record.others(name).next().is_some() {
        let members = require_majority(context, &record)?.members;
        let voters = members.iter().filter(|member| !member.is_learner);
        record.note_voters(&voters.flat_map(|member| member.peer_urls.clone()).collect::<Vec<_>>());
    } else if role == MemberRole::Worker {
        return Err(Failure::new(format!(
            "`{name}` cannot be a worker of cluster `{cluster}`, which has no manager"
        ))
        .hint(
            "add a manager first; `rmachine cluster join --role manager` does that for an existing machine",
        ));
    }
    // Joining begins with an empty store: a member that serves must not lose its data.
    if machine.record.is_complete() && record.members.get(name).is_some_and(|member| member.complete) {
        return Err(already_a_member(name, cluster));
    }
    if let Some((other, member)) = record.others(name).find(|(_, member)| Some(member.address) == address) {
        return Err(Failure::new(format!("member `{other}` has the address {} already", member.address))
            .hint("name another with `--cluster-address`"));
    }
    let entry = match (role, address) {
        (MemberRole::Worker, _) => record.admit_as_worker(name, address, &[]),
        (MemberRole::Manager, Some(address)) => record.admit_at(name, address),
        (MemberRole::Manager, None) => record.admit(name, &[]),
    };
    let entry = entry.map_err(|error| Failure::because(format!("`{name}` does not join"), &error))?;
    keys::cluster_keys(context, cluster)?;
    cluster::save(context, &record)?;
    Ok(entry)
}

fn already_a_member(name: &MachineName, cluster: &MachineName) -> Failure {
    Failure::new(format!("machine `{name}` is a member of cluster `{cluster}` already")).hint(format!(
        "`docker node promote` and `demote` change its role; to rebuild its store, first run `rmachine cluster leave {name}`"
    ))
}

fn become_member(
    context: &Context,
    machine: &mut Machine,
    plan: &Plan,
    attachment: Attachment,
    printer: &Printer,
    start: Start,
) -> Result<(), Failure> {
    let cluster = &plan.name;
    let role = plan.role(&machine.record.name);
    machine.record.host_options.cluster = Some(cluster.clone());
    Membership::update(&mut machine.record, |member| member.serves_store = role == MemberRole::Manager);
    // A machine gets the address that rmachine has assigned to it only when it boots.
    let needs_restart =
        attach(context, machine, attachment)? || Network::of_machine(machine).assigns_addresses();
    firewall::join(context, machine, printer)?;
    let recorded = record_machine(context, plan, machine)?;
    if needs_restart {
        if machine.state(READY_LIMIT)? != State::Stopped {
            printer.step("restarting with the cluster's network");
            machine.drive(context, printer, READY_LIMIT, |driver, session| driver.stop(session))?;
        }
        start(context, machine, printer, READY_LIMIT)?;
    }
    deliver(context, plan, machine, recorded, printer)?;
    wait(context, plan, machine, printer)?;
    if plan.entries[&machine.record.name] == Entry::Found {
        crate::hardening::apply_defaults(context, cluster);
    }
    Ok(())
}

/// Waits until a machine has performed its request.
fn wait(context: &Context, plan: &Plan, machine: &Machine, printer: &Printer) -> Result<(), Failure> {
    let role = plan.role(&machine.record.name);
    match role {
        MemberRole::Manager => wait_until_voting(context, plan, machine, printer)?,
        MemberRole::Worker => wait_until_working(context, plan, machine, printer)?,
    }
    copy_certificate(context, &plan.name, machine);
    roles::save(machine, role)
}

/// Applies this network attachment to the machine and saves its record. Returns true if the machine's network will
/// change at its next start, which is possible only for a local machine.
pub(crate) fn attach(
    context: &Context,
    machine: &mut Machine,
    attachment: Attachment,
) -> Result<bool, Failure> {
    let before = machine.record.driver.clone();
    if let Some(hypervisor) = machine.kind.hypervisor() {
        machine.record.driver = hypervisor.attach(before.clone(), attachment)?;
        machine.driver = machine.kind.load(&machine.place, machine.record.driver.clone())?;
    }
    context.store.save(&machine.record)?;
    Ok(machine.record.driver != before)
}
