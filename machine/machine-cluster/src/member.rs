//! The workstation's part in a join. It records the machine, invites it, delivers its request ([`swarm_node::joining`])
//! in the boot config or over ssh, and waits until the machine has performed that request.

use std::io::Read as _;
use std::net::Ipv4Addr;
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use cluster_core::joining::IMAGE_FEATURE;
use cluster_core::{Role, members};
use fleet_join::{InviteRequest, InviteTerms, JoinToken, MemberRole, Secret, canonical_pem, digest_of};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::ignition::MEMBER_CONFIG;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_control::{engine, ssh};
use machine_core::cluster::{Entry, add_join_unit, remove_private_keys, request_config};
use machine_core::driver::Observer;
use machine_core::files;
use machine_core::ports::FLEET_PORT;
use machine_store::{Image, write_unsynced};
use machine_types::MachineName;
use serde_json::Value;
use swarm_node::joining::{Founders, Request, Way};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::kv::{Kv, READ_TIMEOUT, eventually};
use crate::leave::remove_file;
use crate::liveness::{absence, is_there};
use crate::plan::Plan;
use crate::roster::{self, Change};
use crate::{cluster, daemons, health, keys, older_images, roles};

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
/// The lifetime of an invitation. It allows for a workstation that goes to sleep together with a booting machine.
const INVITATION_SECONDS: u32 = 86_400;
/// The lifetime of a member's first certificate. It is long, because a local cluster may be off for months.
const CERTIFICATE_DAYS: u16 = 1080;
/// The file in a machine's directory that has the token in its boot config, until the machine has joined.
const INVITATION: &str = "invitation";

/// Records a machine before it boots, and writes the part of its boot config that delivers its request.
pub fn register(context: &Context, plan: &Plan, machine: &Machine, printer: &Printer) -> Result<(), Failure> {
    let name = &machine.record.name;
    let role = plan.role(name);
    // The machine may already have booted with the request of an interrupted command.
    if let Some(former) = roles::former(machine).filter(|former| *former != role) {
        return Err(Failure::new(format!(
            "an interrupted create made this machine a {former}, not a {role}"
        ))
        .hint("run the command again, which creates it from the start"));
    }
    let (address, former) = record_machine(context, plan, machine)?;
    // A worker may boot together with the first managers, before there is a store to register in.
    let has_store =
        plan.entries[name] != Entry::Found && cluster::load(context, &plan.name)?.is_bootstrapped();
    if has_store {
        printer.step(&format!("joining cluster {}", plan.name));
        if former != Some(machine.record.id) {
            remove_former_member(context, &plan.name, machine, address, former)?;
        }
    }
    let request = request(context, plan, machine, address)?;
    let image = machine.driver.image().map(|id| Image::find(&context.store, &id)).transpose()?;
    let performs_request = image.as_ref().is_some_and(performs_requests)
        && (!has_store || invite(context, &plan.name, machine, &request)?);
    let part = if performs_request {
        mark_as_sent(machine)?;
        let role = if role == MemberRole::Manager { Role::Manager } else { Role::Worker };
        request_config(&request.to_json(), role, &request.variables())
    } else {
        remove_file(machine.place.dir.join(INVITATION))?;
        older_images::joining::boot_config(context, plan, machine, &request)?
    };
    roles::save(machine, role)?;
    Ok(write_unsynced(&machine.place.dir.join(MEMBER_CONFIG), part.to_string().as_bytes(), 0o600)?)
}

/// Returns whether a machine that boots this image can perform a request to join.
pub fn performs_requests(image: &Image) -> bool {
    image.manifest.features.iter().any(|feature| feature == IMAGE_FEATURE)
}

/// Returns the cluster's part of the config of a worker that boots from the network, whose engine waits for the
/// certificate. `performs_request` says whether the worker's image [can](performs_requests) take the request itself.
pub fn network_boot_config(
    context: &Context,
    cluster: &MachineName,
    request: &Request,
    performs_request: bool,
) -> Result<Value, Failure> {
    if !performs_request {
        return older_images::joining::network_boot_config(context, cluster, request);
    }
    let mut part = request_config(&request.to_json(), Role::Worker, &request.variables());
    add_join_unit(&mut part);
    Ok(part)
}

/// Removes the cluster's private keys from the boot config of a fully created machine, which now has them on its disk.
/// Otherwise the machine could read the keys from that config at every boot, even after it has been demoted or removed.
pub fn remove_keys_from_boot_config(machine: &Machine) -> Result<(), Failure> {
    if !machine.record.is_complete() || !machine.place.dir.join(MEMBER_CONFIG).exists() {
        return Ok(());
    }
    remove_file(machine.place.dir.join(INVITATION))?;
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

/// Delivers its request to a running machine, over ssh. [`record_machine`] has returned `address` and `former`.
pub(crate) fn deliver(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    (address, former): (Ipv4Addr, Option<Uuid>),
    printer: &Printer,
) -> Result<(), Failure> {
    let cluster = &plan.name;
    let shell = ssh::shell(machine)?;
    daemons::install_units(machine, &shell)?;
    // An earlier request must not add the member again that is removed next.
    let mut performs_request = daemons::withdraw_request(&shell)?;
    remove_file(machine.place.dir.join(INVITATION))?;
    let request = request(context, plan, machine, address)?;
    if plan.entries[&machine.record.name] == Entry::Found {
        printer.step(&format!("bootstrapping cluster {cluster}"));
    } else {
        printer.step(&format!("joining cluster {cluster}"));
        remove_former_member(context, cluster, machine, address, former)?;
        // The machine may have been removed from this cluster earlier.
        eventually(context, JOIN_TIMEOUT, || Kv::of(context, cluster)?.readmit_machine(machine.record.id))?;
        performs_request = performs_request && invite(context, cluster, machine, &request)?;
    }
    // List the machine before it runs, or other workstations would take it for one that joined by itself.
    mark_as_sent(machine)?;
    roster::request(context, machine, Change::Entry)?;
    roster::sync(context, cluster);
    let former_store = if performs_request {
        daemons::deliver_request(&shell, &request)?
    } else {
        older_images::joining::perform(context, plan, machine, &request)?
    };
    if let Some(directory) = former_store {
        printer.step(&format!(
            "its former store is kept in {directory}; delete that when you no longer need it"
        ));
    }
    remove_file(machine.place.dir.join(INVITATION))
}

/// Notes a machine's id in the cluster's record. Returns the machine's address, and the id that its name had before.
pub(crate) fn record_machine(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
) -> Result<(Ipv4Addr, Option<Uuid>), Failure> {
    let name = &machine.record.name;
    let _lock = cluster::lock(context, &plan.name)?;
    let mut cluster = cluster::load(context, &plan.name)?;
    let member = cluster.members.get_mut(name).ok_or_else(|| vanished(name, &plan.name))?;
    let recorded = (member.address, member.machine.replace(machine.record.id));
    cluster::save(context, &cluster).map(|()| recorded)
}

/// Removes the member of the store that has the machine's name or address. Also removes the `former` id of that name
/// from the fleet, which invalidates the certificates on the old disk.
fn remove_former_member(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    address: Ipv4Addr,
    former: Option<Uuid>,
) -> Result<(), Failure> {
    let name = &machine.record.name;
    let url = format!("https://{address}:2380");
    eventually(context, JOIN_TIMEOUT, || {
        let kv = Kv::of(context, cluster)?;
        kv.change_members(|all| members::remove_machine(all, name.as_str(), &url))?;
        former.filter(|id| *id != machine.record.id).map_or(Ok(()), |id| kv.remove_machine(id))
    })
    .map_err(|failure| failure.within(&format!("cluster `{cluster}` does not take in `{name}`")))
}

fn request(context: &Context, plan: &Plan, machine: &Machine, address: Ipv4Addr) -> Result<Request, Failure> {
    let name = &machine.record.name;
    let cluster = cluster::load(context, &plan.name)?;
    let way = if plan.entries[name] == Entry::Found {
        let ca = keys::authority_pair(context, &plan.name)?;
        let listed = || Founders::Listed(cluster.initial_members(&plan.listed));
        Way::Found {
            authority: [ca.cert, ca.key],
            names: keys::member_names(machine, address),
            now: OffsetDateTime::now_utc().unix_timestamp(),
            certificate_days: CERTIFICATE_DAYS,
            store_token: cluster.token.clone(),
            founders: plan.service.clone().map_or_else(listed, Founders::Discovery),
        }
    } else {
        Way::Join { token: token(context, &plan.name, machine)?, role: plan.role(name) }
    };
    let mut request = Request::new(machine.record.id.simple().to_string(), name.to_string(), address, way);
    let mut managers = Vec::from_iter(&cluster.members);
    managers.retain(|(other, it)| *other != name && !it.worker && plan.role(other) == MemberRole::Manager);
    // A manager that is still joining cannot admit others.
    if plan.entries[name] != Entry::Found && cluster.is_bootstrapped() {
        managers.retain(|(_, it)| it.complete || it.founder);
    }
    request.managers = managers.into_iter().map(|(_, member)| member.address).collect();
    let labels = machine.record.host_options.engine_options.labels.iter();
    request.metadata = labels.filter(|pair| pair.contains('=')).cloned().collect();
    request.is_slow = plan.is_overloaded;
    // The user's own firewall may block WireGuard's port, so only a firewall that we manage allows this default.
    request.encrypts_overlays = plan.entries[name] == Entry::Found && machine.driver.manages_firewall();
    if plan.is_crowded || plan.is_overloaded {
        request.heartbeat_ms = CROWDED_HEARTBEAT_MS;
    }
    Ok(request)
}

/// Returns the token of a machine's invitation. The workstation chooses it, because the cluster may not serve yet. A
/// repeated `create` uses the same token, because the machine may have booted with it.
fn token(context: &Context, cluster: &MachineName, machine: &Machine) -> Result<String, Failure> {
    let file = machine.place.dir.join(INVITATION);
    if let Some(token) = std::fs::read_to_string(&file).ok().filter(|text| text.parse::<JoinToken>().is_ok())
    {
        return Ok(token);
    }
    let ca = machine_store::read(&context.store.cluster(cluster).join("ca.pem"))?;
    let ca = canonical_pem(&String::from_utf8_lossy(&ca)).map_err(|error| keys::pki(&error))?;
    let mut secret = [0; 16];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut source| source.read_exact(&mut secret))
        .map_err(|error| Failure::because("could not read random bytes", &error))?;
    let token = JoinToken { authority: digest_of(&ca), secret: Secret(secret) }.to_string();
    write_unsynced(&file, token.as_bytes(), 0o600)?;
    Ok(token)
}

/// Makes the managers accept the token in a request, once and for this machine. Returns false if they are too old.
fn invite(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    request: &Request,
) -> Result<bool, Failure> {
    let Way::Join { token, role } = &request.way else { return Ok(true) };
    let invitation = InviteRequest {
        machine_id: request.id.clone(),
        role: *role,
        names: keys::member_names(machine, request.address),
        valid_seconds: INVITATION_SECONDS,
    };
    let mut terms = InviteTerms::default();
    terms.token = Some(token.clone());
    terms.certificate_days = Some(CERTIFICATE_DAYS);
    let accepted =
        eventually(context, JOIN_TIMEOUT, || Kv::of(context, cluster)?.invite_on(&invitation, &terms));
    let accepted = accepted
        .map_err(|it| it.within(&format!("cluster `{cluster}` does not take in `{}`", request.name)))?;
    tracing::debug!(target: "step", "machine invited");
    Ok(accepted == *token)
}

/// Notes that the machine may have the cluster's keys from now on.
fn mark_as_sent(machine: &Machine) -> Result<(), Failure> {
    Ok(write_unsynced(&machine.place.dir.join(keys::MEMBER[0]), b"", 0o644)?)
}

/// Copies the certificate that a machine has obtained, so that `status` knows its end while the machine is off.
pub(crate) fn copy_certificate(context: &Context, cluster: &MachineName, machine: &Machine) {
    let copy = || {
        let at = cluster::endpoint(machine, FLEET_PORT)?;
        let der = engine::server_certificate(&at, &context.store.cluster(cluster), READ_TIMEOUT)?;
        let pem = format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            BASE64_STANDARD.encode(der)
        );
        write_unsynced(&machine.place.dir.join(keys::MEMBER[0]), canonical_pem(&pem).ok()?.as_bytes(), 0o644)
            .ok()
    };
    if copy().is_none() {
        tracing::debug!(machine = %machine.record.name, "its certificate is not copied");
    }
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

/// Invites a worker that boots together with the first managers, once `wait_for_managers` has returned. Does nothing for
/// any other machine, which was invited before it booted.
pub fn invite_first_worker(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    wait_for_managers: impl FnOnce(),
) -> Result<(), Failure> {
    if !plan.is_bootstrap || !machine.place.dir.join(INVITATION).exists() {
        return Ok(());
    }
    wait_for_managers();
    if let Some(failure) = plan.lost_majority() {
        return Err(failure);
    }
    let (address, _) = record_machine(context, plan, machine)?;
    invite(context, &plan.name, machine, &request(context, plan, machine, address)?).map(drop)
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

/// Waits until a learner votes. The machine promotes its learner itself, but one with an older image does not.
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
    // All requests run at once, because each costs a machine that has just booted a slow handshake.
    let (members, settled) = thread::scope(|scope| {
        let settled = scope.spawn(|| each(&own, |(name, _)| settle(context, cluster, name)));
        (eventually(context, JOIN_TIMEOUT, || Kv::of(context, cluster)?.members()), settled.join())
    });
    if let Err(failure) = settled.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
        context.cancel().check()?;
        eprintln!("warning: {}", failure.message);
    }
    let members = members?;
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

/// Waits until a new machine reports no problem, and copies its certificate. A machine registers a moment before its
/// agents have caught up with the store.
fn settle(context: &Context, cluster: &MachineName, name: &MachineName) -> Result<(), Failure> {
    thread::scope(|scope| {
        scope.spawn(|| {
            Machine::load(context, name).iter().for_each(|it| copy_certificate(context, cluster, it))
        });
        eventually(context, SETTLE_TIMEOUT, || {
            match health::of_machine(context, &Machine::load(context, name)?).pop() {
                Some(problem) => Err(Failure::new(format!("`{name}`: {problem}"))),
                None => Ok(()),
            }
        })
    })
}

fn vanished(name: &MachineName, cluster: &MachineName) -> Failure {
    Failure::new(format!("machine `{name}` was removed from cluster `{cluster}` meanwhile"))
}
