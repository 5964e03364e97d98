//! Makes a member of a machine that cannot perform a request to join, or whose managers cannot take its invitation. The
//! workstation signs the certificate, adds the learner, and writes the files that the machine would write.

use std::path::Path;

use cluster_core::members;
use fleet_join::{MemberRole, SigningRequest, canonical_pem};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::{read_pair, write_pair};
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_core::cluster::{
    Authority, Bootstrap, Entry, Part, Proof, config, remove_private_keys, slow_config,
};
use machine_pki::Pair;
use machine_types::MachineName;
use serde_json::Value;
use swarm_node::joining::delivery::FORMER_CA;
use swarm_node::joining::{Request, Way};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::cluster;
use crate::daemons::run_as_root;
use crate::keys::{self, MEMBER, is_valid, load, pki, sign};
use crate::kv::{Kv, eventually};
use crate::member::JOIN_TIMEOUT;
use crate::plan::Plan;

/// Returns the cluster's part of a new machine's Ignition config, which does what `request` asks for.
pub(crate) fn boot_config(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    request: &Request,
) -> Result<Value, Failure> {
    add_learner(context, plan, machine, request)?;
    let ca = keys::authority_pair(context, &plan.name)?;
    let holder = (machine.record.id, request.role());
    let pair = member_pair(&machine.place.dir, &ca, holder, &keys::member_names(machine, request.address))?;
    member_config(context, plan, machine, request, &ca, &pair)
}

/// Returns the cluster's part of the config of a worker that boots from the network, which joins with `fleetctl join`.
pub(crate) fn network_boot_config(
    context: &Context,
    cluster: &MachineName,
    request: &Request,
) -> Result<Value, Failure> {
    let (Way::Join { token, .. }, Ok(name)) = (&request.way, request.name.parse()) else {
        return Err(Failure::new("only an invited machine with a valid name boots from the network"));
    };
    let ca = machine_store::read(&context.store.cluster(cluster).join("ca.pem"))?;
    Ok(config(&Part {
        name: &name,
        address: request.address,
        bootstrap: None,
        token: "",
        heartbeat_ms: 0,
        metadata: &request.metadata,
        others: &request.managers,
        ca: &String::from_utf8_lossy(&ca),
        proof: Proof::Invited { token },
        authority: None,
    }))
}

/// Does over ssh what `request` asks for, and starts the daemons. Returns the directory to which the machine's former
/// store was moved, if it had one.
pub(crate) fn perform(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    request: &Request,
) -> Result<Option<String>, Failure> {
    add_learner(context, plan, machine, request)?;
    let role = request.role();
    let ca = keys::authority_pair(context, &plan.name)?;
    // The backups of a new store must not push out those of an earlier one, and a worker deletes its backups.
    let continues_backups = role == MemberRole::Manager && plan.entries[&machine.record.name] != Entry::Found;
    let former = set_store_aside(machine, continues_backups.then_some(&ca.cert))?;
    let shell = shell(machine)?;
    let cert = keys::certify(machine, &shell, &ca, role, request.address)?;
    let mut part = member_config(context, plan, machine, request, &ca, &Pair { cert, key: String::new() })?;
    remove_private_keys(&mut part);
    machine_provision::write_member_files(&shell, part.to_string().as_bytes())?;
    match role {
        MemberRole::Manager => shell.write("/var/lib/fleet/tls/ca-key.pem", 0o600, ca.key.as_bytes())?,
        MemberRole::Worker => {
            // The machine may still have these files if it was once a manager and was unreachable when it left.
            shell.root("rm -f /var/lib/fleet/tls/ca-key.pem /etc/kv.env")?;
        }
    }
    start(machine, role).map(|()| former)
}

/// Adds the learner of a manager that joins. The store allows one learner at a time, so this waits for other machines.
fn add_learner(context: &Context, plan: &Plan, machine: &Machine, request: &Request) -> Result<(), Failure> {
    let name = &machine.record.name;
    if request.role() == MemberRole::Worker || plan.entries[name] == Entry::Found {
        return Ok(());
    }
    let url = format!("https://{}:2380", request.address);
    eventually(context, JOIN_TIMEOUT, || {
        Kv::of(context, &plan.name)?.change_members(|all| members::add_machine(all, name.as_str(), &url))
    })
    .map_err(|failure| failure.within(&format!("cluster `{}` does not take in `{name}`", plan.name)))
}

fn member_config(
    context: &Context,
    plan: &Plan,
    machine: &Machine,
    request: &Request,
    ca: &Pair,
    pair: &Pair,
) -> Result<Value, Failure> {
    let name = &machine.record.name;
    let cluster = cluster::load(context, &plan.name)?;
    let is_manager = request.role() == MemberRole::Manager;
    let others = cluster.others(name).map(|(name, member)| (name.to_string(), member.address));
    let bootstrap = match (plan.entries[name], &plan.service) {
        (Entry::Found, Some(url)) => Bootstrap::Discovery(url.clone()),
        (Entry::Found, None) => Bootstrap::Founders(cluster.initial_members(&plan.listed)),
        _ => Bootstrap::Existing(others.collect()),
    };
    let revoked = no_revocations(ca)?;
    let render = if request.is_slow { slow_config } else { config };
    Ok(render(&Part {
        name,
        address: request.address,
        bootstrap: is_manager.then_some(&bootstrap),
        token: &cluster.token,
        heartbeat_ms: request.heartbeat_ms,
        metadata: &request.metadata,
        others: &request.managers,
        ca: &ca.cert,
        proof: Proof::Made { cert: &pair.cert, key: &pair.key },
        authority: is_manager.then_some(Authority { key: &ca.key, revoked: &revoked }),
    }))
}

/// Returns the certificate and key for a boot config. The pair in `dir` is reused if it is still valid for these names;
/// otherwise a new pair is issued.
fn member_pair(
    dir: &Path,
    ca: &Pair,
    (id, role): (Uuid, MemberRole),
    names: &[String],
) -> Result<Pair, Failure> {
    let [cert_path, key_path] = MEMBER.map(|file| dir.join(file));
    if key_path.exists()
        && let Some(pair) = read_pair(&cert_path, &key_path)?
        && is_valid(&pair, ca, names, OffsetDateTime::now_utc())
    {
        return Ok(pair);
    }
    let SigningRequest { request, key } =
        SigningRequest::create(&id.simple().to_string()).map_err(|error| pki(&error))?;
    let pair = Pair { cert: sign(ca, &request, (id, role), names)?, key };
    write_pair(&cert_path, &key_path, &pair)?;
    Ok(pair)
}

/// Returns the empty certificate revocation list that a new machine starts with.
fn no_revocations(ca: &Pair) -> Result<String, Failure> {
    load(ca)?.revocation_list(&[], 0, OffsetDateTime::now_utc()).map_err(|error| pki(&error))
}

/// Starts the daemons of a role, now and at every boot.
fn start(machine: &Machine, role: MemberRole) -> Result<(), Failure> {
    let command = match role {
        MemberRole::Manager => {
            "systemctl enable kv.service fleet.service && sync && systemctl restart kv.service fleet.service"
        }
        // Remove `/var/lib/kv`, because both fleetd and rmachine treat a machine with that directory as a manager.
        MemberRole::Worker => {
            "systemctl disable --now kv.service && { test ! -d /var/lib/kv || rmdir /var/lib/kv; } && \
             systemctl enable fleet.service && sync && systemctl restart fleet.service"
        }
    };
    run_as_root(machine, command)
}

/// Moves a machine's existing store and backups aside, since they may be a cluster's last copy. Returns their new
/// location, if there were any. The backups stay if the machine was a member under the CA `returns_to`, in PEM.
fn set_store_aside(machine: &Machine, returns_to: Option<&str>) -> Result<Option<String>, Failure> {
    let shell = shell(machine)?;
    let former = shell.root(&format!("cat /var/lib/fleet/tls/ca.pem {FORMER_CA} 2> /dev/null || true"))?;
    let is_return =
        returns_to.and_then(|ca| canonical_pem(ca).ok()).is_some_and(|ca| former.contains(ca.trim()));
    let backups = if is_return { "" } else { backup_core::DIRECTORY };
    // A new host does not have the unit yet.
    let script = format!(
        r#"systemctl stop kv.service >/dev/null; rm -f {FORMER_CA}
        found=$(for dir in /var/lib/kv /var/lib/kv-restore {backups}; do test -z "$(ls -A $dir)" || echo $dir; done)
        test -n "$found" || exit 0
        kept=$(mktemp -d /var/lib/rmachine-former-$(date -u +%Y%m%d)-XXXXXX) && mv $found $kept/ && echo $kept"#
    );
    let output = shell.root(&script)?;
    Ok(output.lines().find(|line| line.starts_with("/var/lib/rmachine-former-")).map(str::to_owned))
}
