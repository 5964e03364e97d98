//! Adds a machine to its cluster according to the plan: announces it to the other members, waits until it votes, and
//! waits until the fleet lists it.
//!
//! This module gives every machine the config for its final role. A machine on a switch has its address before it boots
//! and reads the config from its firmware, so the user's units see the cluster from their first start. Other machines
//! receive the config over ssh and generate their own key, so no cluster data is put in a provider's user data or
//! crosses the LAN unencrypted.

use std::net::Ipv4Addr;
use std::time::Duration;

use cluster_core::members;
use cluster_core::settings::HEARTBEAT_MS;
use fleet_join::MemberRole;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::ignition::MEMBER_CONFIG;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::ssh;
use machine_core::cluster::{
    Authority, Bootstrap, Entry, Part, Proof, config, remove_private_keys, slow_config,
};
use machine_core::driver::Observer;
use machine_core::files;
use machine_pki::Pair;
use machine_types::MachineName;
use serde_json::Value;

use crate::kv::{Kv, eventually};
use crate::liveness::{absence, is_there};
use crate::plan::Plan;
use crate::roster::Change;
use crate::{cluster, daemons, health, keys};

/// The kv heartbeat interval for machines that compete for CPUs. With the normal interval, a slow member could miss the
/// election timeout and be considered lost.
///
/// Do not raise this value. A longer interval raises kv's minimum lease duration. In an outage, the lease of fleet's
/// scheduler would then outlast the machines' leases.
const CROWDED_HEARTBEAT_MS: u32 = 500;
/// The time allowed from the start of a machine's engine until its kv votes.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(180);
/// The time allowed from a machine's registration until it reports no problem.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for querying whether another machine of the cluster runs.
const STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Announces a machine to the other members before it boots, and writes the cluster's part of the machine's boot
/// config.
pub fn register(context: &Context, plan: &Plan, machine: &Machine, printer: &Printer) -> Result<(), Failure> {
    let address = announce(context, plan, machine, printer)?;
    let ca = keys::authority_pair(context, &plan.name)?;
    let holder = (machine.record.id, plan.role(&machine.record.name));
    let pair = keys::member_pair(&machine.place.dir, &ca, holder, &keys::member_names(machine, address))?;
    crate::roles::save(machine, plan.role(&machine.record.name))?;
    let part = member_config(context, plan, machine, &ca, &pair)?;
    let path = machine.place.dir.join(MEMBER_CONFIG);
    Ok(machine_store::write_unsynced(&path, part.to_string().as_bytes(), 0o600)?)
}

/// Removes the cluster's private keys from the boot config of a fully created machine, which now has them on its disk.
/// Otherwise the machine could read the keys from that config at every boot, even after it has been demoted or removed.
pub fn remove_keys_from_boot_config(machine: &Machine) -> Result<(), Failure> {
    if !machine.record.is_complete() || !machine.place.dir.join(MEMBER_CONFIG).exists() {
        return Ok(());
    }
    for file in [MEMBER_CONFIG, files::CONFIG] {
        let path = machine.place.dir.join(file);
        if !machine_store::is_there(&path)? {
            continue;
        }
        let mut config: Value = serde_json::from_slice(&machine_store::read(&path)?)
            .map_err(|error| Failure::because(format!("{} is damaged", path.display()), &error))?;
        if remove_private_keys(&mut config) {
            machine_store::write_atomic(&path, config.to_string().as_bytes(), 0o600)?;
        }
    }
    Ok(())
}

/// Gives a running machine the certificate and the settings of its role. The machine must already have been
/// [announced](announce) at `address`.
pub(crate) fn configure(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    address: Ipv4Addr,
) -> Result<(), Failure> {
    let role = plan.role(&machine.record.name);
    let shell = ssh::shell(machine)?;
    daemons::install_units(machine, &shell)?;
    let ca = keys::authority_pair(context, &plan.name)?;
    let cert = keys::certify(machine, &shell, &ca, role, address)?;
    let mut part = member_config(context, plan, machine, &ca, &Pair { cert, key: String::new() })?;
    remove_private_keys(&mut part);
    machine_provision::write_member_files(&shell, part.to_string().as_bytes())?;
    match role {
        MemberRole::Manager => shell.write("/var/lib/fleet/tls/ca-key.pem", 0o600, ca.key.as_bytes())?,
        MemberRole::Worker => {
            // The machine may still have these files if it was once a manager and was unreachable when it left.
            shell.root("rm -f /var/lib/fleet/tls/ca-key.pem /etc/kv.env")?;
        }
    }
    Ok(())
}

/// Registers a machine in the record and the store, replacing any earlier membership, and returns its address.
pub(crate) fn announce(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    printer: &Printer,
) -> Result<Ipv4Addr, Failure> {
    let name = &machine.record.name;
    let entry = plan.entries[name];
    let (address, former, has_store) = {
        let _lock = cluster::lock(context, &plan.name)?;
        let mut cluster = cluster::load(context, &plan.name)?;
        let member = cluster.members.get_mut(name).ok_or_else(|| vanished(name, &plan.name))?;
        let former = member.machine.replace(machine.record.id).filter(|id| *id != machine.record.id);
        let address = member.address;
        cluster::save(context, &cluster)?;
        (address, former, cluster.is_bootstrapped())
    };
    let role = plan.role(name);
    // A worker may boot together with the first managers, before there is a store to register in.
    if entry != Entry::Found && (has_store || role == MemberRole::Manager) {
        printer.step(&format!("joining cluster {}", plan.name));
        replace_store_member(context, &plan.name, name, address, role)?;
        // Remove the machine's former id from the fleet, which invalidates the certificates on its old disk.
        if let Some(former) = former {
            eventually(context, JOIN_TIMEOUT, || Kv::of(context, &plan.name)?.remove_machine(former))?;
        }
    }
    Ok(address)
}

/// Returns the cluster's part of a machine's Ignition config.
fn member_config(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    ca: &Pair,
    pair: &Pair,
) -> Result<Value, Failure> {
    let name = &machine.record.name;
    let cluster = cluster::load(context, &plan.name)?;
    let address = cluster.members.get(name).ok_or_else(|| vanished(name, &plan.name))?.address;
    let is_manager = plan.role(name) == MemberRole::Manager;
    let others: Vec<(String, Ipv4Addr)> =
        cluster.others(name).map(|(name, member)| (name.to_string(), member.address)).collect();
    let bootstrap = match (plan.entries[name], &plan.service) {
        (Entry::Found, Some(url)) => Bootstrap::Discovery(url.clone()),
        (Entry::Found, None) => Bootstrap::Founders(cluster.initial_members(&plan.listed)),
        _ => Bootstrap::Existing(others),
    };
    let addresses: Vec<Ipv4Addr> = cluster
        .members
        .iter()
        .filter(|(other, member)| *other != name && !member.worker && plan.role(other) == MemberRole::Manager)
        .map(|(_, member)| member.address)
        .collect();
    let revoked = keys::no_revocations(ca)?;
    let render = if plan.is_overloaded { slow_config } else { config };
    Ok(render(&Part {
        name,
        address,
        bootstrap: is_manager.then_some(&bootstrap),
        token: &cluster.token,
        heartbeat_ms: if plan.is_crowded || plan.is_overloaded { CROWDED_HEARTBEAT_MS } else { HEARTBEAT_MS },
        metadata: &machine.record.host_options.engine_options.labels,
        others: &addresses,
        ca: &ca.cert,
        proof: Proof::Made { cert: &pair.cert, key: &pair.key },
        authority: is_manager.then_some(Authority { key: &ca.key, revoked: &revoked }),
    }))
}

/// Removes the machine's former member from the store. If the machine is to be a manager, also adds a new member for
/// it. etcd allows one learner at a time, so this waits for other machines that are joining.
fn replace_store_member(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
    address: Ipv4Addr,
    role: MemberRole,
) -> Result<(), Failure> {
    let url = format!("https://{address}:2380");
    eventually(context, JOIN_TIMEOUT, || {
        Kv::of(context, cluster)?.change_members(|all| match role {
            MemberRole::Manager => members::add_machine(all, name.as_str(), &url),
            MemberRole::Worker => members::remove_machine(all, name.as_str(), &url),
        })
    })
    .map_err(|failure| failure.within(&format!("cluster `{cluster}` does not take in `{name}`")))
}

/// Waits until a machine's kv serves and votes.
pub fn wait_until_voting(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    printer: &Printer,
) -> Result<(), Failure> {
    let name = &machine.record.name;
    let late = |failure: Failure| {
        let hint = format!(
            "look at `rmachine ssh {name} journalctl -u kv.service`; all initial members of a cluster must be created"
        );
        Failure::new(format!("the kv of `{name}` does not serve: {}", failure.message)).hint(hint)
    };
    let status = eventually(context, JOIN_TIMEOUT, || {
        if let Some(failure) = plan.lost_majority() {
            return Ok(Err(failure));
        }
        let status = Kv::of(context, &plan.name)?.status(name)?;
        if status.leader == 0 { Err(Failure::new("it knows no leader")) } else { Ok(Ok(status)) }
    })
    .map_err(late)??;
    if plan.entries[name] != Entry::Found {
        promote(context, &plan.name, status.id).map_err(late)?;
        printer.step("voting in the cluster's kv");
    }
    mark_complete(context, plan, name)
}

/// Finishes joining a manager to its cluster, after an earlier command was interrupted in [`wait_until_voting`]. The
/// manager's kv must be running.
pub fn finish_joining(context: &Context, cluster: &MachineName, machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    let plan = Plan::of_one(cluster, name, Entry::Join, MemberRole::Manager);
    wait_until_voting(context, &plan, machine, &Printer::new(name))
}

/// Finishes joining a manager whose store member is the learner `id`. It needs nothing from the workstation that began.
pub(crate) fn finish_learner(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
    id: u64,
) -> Result<(), Failure> {
    promote(context, cluster, id).map_err(|failure| {
        failure
            .within(&format!("the kv of `{name}` does not catch up"))
            .hint(format!("look at `rmachine ssh {name} sudo journalctl -u kv.service`"))
    })?;
    Printer::new(name).step("voting in the cluster's kv");
    mark_complete(context, &Plan::of_one(cluster, name, Entry::Join, MemberRole::Manager), name)
}

/// Waits until the fleet sees a worker.
pub fn wait_until_working(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    printer: &Printer,
) -> Result<(), Failure> {
    let name = &machine.record.name;
    let id = machine.record.id.simple().to_string();
    let seen = eventually(context, JOIN_TIMEOUT, || {
        if let Some(failure) = plan.lost_majority() {
            return Ok(Err(failure));
        }
        let fleet = Kv::of(context, &plan.name)?.fleet("/machines")?;
        if fleet["machines"].as_array().into_iter().flatten().any(|machine| machine["id"] == *id) {
            return Ok(Ok(()));
        }
        Err(Failure::new(format!("the fleet does not see `{name}`")))
    });
    seen.map_err(|failure| {
        failure.hint(format!("look at `rmachine ssh {name} journalctl -u fleet.service`"))
    })??;
    printer.step("is a worker now");
    mark_complete(context, plan, name)
}

fn mark_complete(context: &Context, plan: &Plan, name: &MachineName) -> Result<(), Failure> {
    let _lock = cluster::lock(context, &plan.name)?;
    let mut cluster = cluster::load(context, &plan.name)?;
    let member = cluster.members.get_mut(name).ok_or_else(|| vanished(name, &plan.name))?;
    member.complete = true;
    member.machine.map_or(Ok(()), |id| Change::Entry.request(context, &plan.name, id))?;
    cluster::save(context, &cluster)
}

/// Promotes a learner to a voter as soon as it has caught up.
pub(crate) fn promote(context: &Context, cluster: &MachineName, id: u64) -> Result<(), Failure> {
    eventually(context, JOIN_TIMEOUT, || {
        Kv::of(context, cluster)?.change_members(|all| members::promote(all, id))
    })
}

/// Waits until the fleet has the machines of this command, and reports the cluster's state.
pub fn wait_for_fleet(
    context: &Context,
    cluster: &MachineName,
    names: &[MachineName],
) -> Result<(), Failure> {
    let printer = Printer::new(cluster);
    let record = cluster::load(context, cluster)?;
    let own = record.members.iter().filter(|(name, _)| names.contains(name));
    let own: Vec<(&MachineName, String)> =
        own.filter_map(|(name, member)| Some((name, member.machine?.simple().to_string()))).collect();
    let seen = eventually(context, JOIN_TIMEOUT, || {
        let machines = Kv::of(context, cluster)?.fleet("/machines")?;
        let machines = machines["machines"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_seen = |id: &String| machines.iter().any(|machine| machine["id"] == *id);
        match own.iter().find(|(_, id)| !is_seen(id)) {
            Some((name, _)) => Err(Failure::new(format!("the fleet does not see `{name}`"))),
            None => Ok(machines.len()),
        }
    })?;
    // A machine registers a moment before its agents have caught up with the store.
    let settled = eventually(context, SETTLE_TIMEOUT, || {
        for (name, _) in &own {
            let machine = Machine::load(context, name)?;
            if let Some(problem) = health::of_machine(context, &machine).pop() {
                return Err(Failure::new(format!("`{name}`: {problem}")));
            }
        }
        Ok(())
    });
    if let Err(failure) = settled {
        context.cancel().check()?;
        eprintln!("warning: {}", failure.message);
    }
    let members = eventually(context, JOIN_TIMEOUT, || Kv::of(context, cluster)?.members())?;
    let voting = members.iter().filter(|member| !member.is_learner).count();
    printer.notice(machine_core::driver::Event::Step(format!(
        "{voting} kv members, {seen} machines in the fleet"
    )));
    for (name, _) in record.members.iter().filter(|(name, it)| !names.contains(name) && !it.worker) {
        let state = Machine::load(context, name).and_then(|machine| machine.state(STATE_TIMEOUT)).ok();
        if let Some(problem) = absence(cluster, name, is_there(context, name), state) {
            eprintln!("warning: {problem}");
        }
    }
    eprintln!("hint: look at the cluster with `rmachine status --cluster {cluster}`");
    Ok(())
}

fn vanished(name: &MachineName, cluster: &MachineName) -> Failure {
    Failure::new(format!("machine `{name}` was removed from cluster `{cluster}` meanwhile"))
}
