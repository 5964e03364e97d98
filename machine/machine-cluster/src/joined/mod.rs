//! Creates local records for machines that joined a cluster by themselves. Their driver is `machine_control::joined`.
//!
//! A record is a cache of what the cluster knows. A refresh adds records and updates addresses and roles. It removes no
//! record, because a machine that the fleet does not list may just be off. Removals come through the [`roster`].

mod plan;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use machine_control::capabilities::Capabilities;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::joined::{JOINED, Membership, PXE};
use machine_control::keys::{login_keys, own_keys, sync_keys};
use machine_control::machine::Machine;
use machine_control::{ssh, tasks};
use machine_core::cluster::{Cluster, Member};
use machine_pki::Certificate;
use machine_store::{Draft, StoreError};
use machine_types::{CONFIG_VERSION, HostOptions, MachineName, Progress, Record};
pub(crate) use plan::record_id;
use plan::{Holder, Listed, Taken};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

use crate::kv::Kv;
use crate::roster::{self, Change};
use crate::{cluster, membership};

/// How long a refresh waits for a cluster's lock. A busy cluster is left to the next refresh.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// Syncs and refreshes all clusters in parallel; see [`refresh_cluster`]. Returns the machines that are new, changed or
/// gone.
pub fn refresh_all(context: &Context, limit: Duration) -> Vec<MachineName> {
    if !limit.is_zero() {
        crate::discovery::adopt_formed(context, None);
    }
    let clusters = cluster::readable(context, |failure| eprintln!("warning: {}", failure.message));
    let update = |name: &MachineName| {
        let start = Instant::now();
        let synced = roster::sync_within(context, name, limit);
        // If the sync got no answer, deduct the time that it took, so that an unresponsive cluster costs only one
        // timeout.
        let limit = if synced.is_some() { limit } else { limit.saturating_sub(start.elapsed()) };
        let mut changed = BTreeSet::from_iter(synced.unwrap_or_default());
        changed.extend(refresh_cluster(context, name, limit));
        changed
    };
    thread::scope(|scope| {
        let running: Vec<_> = clusters.iter().map(|it| scope.spawn(|| update(&it.name))).collect();
        running.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect()
    })
}

/// Updates the records of a cluster's machines, and returns the machines that are new or changed. `limit` is the
/// timeout for the query; zero skips the query. The caller must hold no lock. Failures are printed as warnings.
pub fn refresh_cluster(context: &Context, name: &MachineName, limit: Duration) -> Vec<MachineName> {
    refresh(context, name, limit).unwrap_or_else(|failure| {
        eprintln!("warning: machines that joined cluster `{name}` may be missing: {}", failure.message);
        Vec::new()
    })
}

/// Records one manager of a cluster whose machines are not yet in this storage path, so that a refresh has a manager to
/// query.
pub fn add_manager(
    context: &Context,
    name: &MachineName,
    id: &str,
    host_name: &str,
    address: Ipv4Addr,
) -> Result<(), Failure> {
    let _lock = cluster::lock(context, name)?;
    let mut record = cluster::load(context, name)?;
    record.members.retain(|_, member| member.machine != Some(record_id(id)));
    let listed = Listed { id: id.to_owned(), host_name: host_name.to_owned(), address, is_manager: true };
    apply(context, record, &[listed]).map(drop)
}

/// Pins the ssh host key of each manager that joined by itself, by logging in once. After a CA rotation the new CA can
/// be fetched only over ssh, and it is then too late to verify a host key.
pub fn pin_managers(context: &Context, name: &MachineName) {
    let Ok(Some(record)) = cluster::find(context, name) else { return };
    let is_due = |name: &MachineName| {
        capabilities(context, name).is_some_and(|it| it.cached_from.is_some() && it.may_serve_store)
            && !context.store.machine(name).join(machine_core::files::KNOWN_HOSTS).exists()
    };
    let due: Vec<MachineName> = record.members.into_keys().filter(is_due).collect();
    if let Err(failure) = tasks::each(&due, |name| ssh::target(&Machine::load(context, name)?).map(drop)) {
        tracing::debug!(why = failure.message, "a manager's host key is not pinned yet");
    }
}

/// Removes a member that booted from the network, even if its cluster does not answer.
pub fn remove(context: &Context, cluster: &MachineName, name: &MachineName) -> Result<(), Failure> {
    let id = cluster::load(context, cluster)?.members.get(name).and_then(|member| member.machine);
    if let Err(failure) = membership::deregister(context, cluster, name) {
        eprintln!("warning: the certificate of `{name}` is not revoked: {}", failure.message);
        membership::forget_silently(context, cluster, name)?;
    }
    let Some(id) = id else { return Ok(()) };
    let _lock = context.lock(name)?;
    roster::request_removal(context, cluster, id)?;
    if let Some(record) = context.store.load(name).ok().filter(|record| record.id == id) {
        roster::records::delete_if_cached(context, &record)?;
    }
    Ok(())
}

/// Returns the membership of the named machine if it joined its cluster by itself. Returns `None` for any other
/// machine, or if there is no such machine.
pub fn membership_of(context: &Context, name: &MachineName) -> Option<Membership> {
    Membership::of(&context.store.load(name).ok()?)
}

/// Returns what this workstation can do with the named machine, if it has a record.
pub fn capabilities(context: &Context, name: &MachineName) -> Option<Capabilities> {
    Some(Capabilities::of(&context.store.load(name).ok()?))
}

/// Returns the id by which the fleet knows a member.
pub fn fleet_id(context: &Context, name: &MachineName, member: &Member) -> Option<String> {
    let id = member.machine?;
    let own = capabilities(context, name).map(|it| it.fleet_id).filter(|own| record_id(own) == id);
    Some(own.unwrap_or_else(|| id.simple().to_string()))
}

fn refresh(context: &Context, name: &MachineName, limit: Duration) -> Result<Vec<MachineName>, Failure> {
    let Some(before) = cluster::find(context, name)? else { return Ok(Vec::new()) };
    let mut listed = query(context, &before, limit).unwrap_or_else(|failure| {
        tracing::debug!(cluster = %name, why = failure.message, "members not listed");
        Vec::new()
    });
    // Include the members that the boot server has recorded, whether or not they are running.
    for (host_name, member) in before.members.iter().filter(|(_, member)| member.mac.is_some()) {
        let Some(id) = member.machine.map(|id| id.simple().to_string()) else { continue };
        if listed.iter().all(|it| it.id != id) {
            listed.push(Listed {
                id,
                host_name: host_name.to_string(),
                address: member.address,
                is_manager: false,
            });
        }
    }
    if listed.is_empty() {
        return Ok(Vec::new());
    }
    let _lock = match context.store.lock_cluster(name, LOCK_TIMEOUT) {
        Err(StoreError::Busy { .. }) => return Ok(Vec::new()),
        lock => lock?,
    };
    let now = cluster::load(context, name)?;
    // A machine that was removed since the query must not come back.
    let has = |cluster: &Cluster, id| cluster.members.values().any(|member| member.machine == Some(id));
    listed.retain(|it| !has(&before, record_id(&it.id)) || has(&now, record_id(&it.id)));
    apply(context, now, &listed)
}

/// Returns the running members that rmachine did not create.
fn query(context: &Context, cluster: &Cluster, limit: Duration) -> Result<Vec<Listed>, Failure> {
    if limit.is_zero() || !cluster.is_bootstrapped() {
        return Ok(Vec::new());
    }
    let created = cluster.members.iter().filter(|(name, it)| {
        it.mac.is_none() && capabilities(context, name).is_none_or(|own| own.can_be_provisioned)
    });
    let created: Vec<_> = created.filter_map(|(_, member)| member.machine).collect();
    let kv = Kv::of(context, &cluster.name)?;
    let fetch = move || {
        let machines = kv.fleet("/machines")?;
        let all = machines["machines"].as_array().into_iter().flatten().filter_map(parse_machine);
        let mut listed: Vec<Listed> = all.filter(|it| !created.contains(&record_id(&it.id))).collect();
        if !listed.is_empty() {
            // Only managers write this list, so a machine cannot claim a role.
            let members = kv.fleet("/join/members")?;
            let members = members["members"].as_array().map(Vec::as_slice).unwrap_or_default();
            listed.retain(|machine| members.iter().any(|it| it["machineID"] == *machine.id));
            for machine in &mut listed {
                machine.is_manager =
                    members.iter().any(|it| it["machineID"] == *machine.id && it["role"] == "manager");
            }
        }
        Ok(listed)
    };
    let (sender, receiver) = mpsc::channel();
    // The thread only reads, and its requests have deadlines, so it may be left behind.
    thread::spawn(move || drop(sender.send(fetch())));
    receiver.recv_timeout(limit).map_err(|_| Failure::new("the fleet does not answer"))?
}

fn parse_machine(machine: &Value) -> Option<Listed> {
    Some(Listed {
        id: machine["id"].as_str()?.to_owned(),
        host_name: machine["hostname"].as_str().unwrap_or_default().to_owned(),
        address: machine["primaryIP"].as_str()?.parse().ok()?,
        is_manager: false,
    })
}

/// Writes the records of the listed members. The caller holds the cluster's lock. The machines' records are written
/// before the cluster's record, so that after an interruption the next refresh adds the machines again.
fn apply(context: &Context, before: Cluster, listed: &[Listed]) -> Result<Vec<MachineName>, Failure> {
    let mut taken = taken_names(context, &before.name)?;
    let mut record = before.clone();
    let mut changed = Vec::new();
    for listed in listed {
        let mut next = record.clone();
        let Some((name, member)) = plan::place(&mut next, &taken, listed) else { continue };
        let stored = taken.iter().find_map(|it| match &it.holder {
            Holder::Joined(stored) if it.name == name => Some(Membership::clone(stored)),
            _ => None,
        });
        if stored.as_ref() == Some(&member) && next == record && !needs_keys(context, &name) {
            continue;
        }
        let _lock = match context.store.lock_machine(&name, Duration::ZERO, &|| false) {
            Err(StoreError::Busy { .. }) => continue,
            lock => lock?,
        };
        if stored.is_some_and(|it| it.cluster == member.cluster && it.id == member.id) {
            context.store.save(&Record { driver: json!(member), ..context.store.load(&name)? })?;
            failure::warn(own_keys(context, &Machine::load(context, &name)?).map(drop));
        } else if context.store.has(&name)? || context.store.is_announced(&name) {
            continue;
        } else {
            create(context, &name, &member, next.members[&name].mac.is_some())?;
            taken.push(Taken { name: name.clone(), holder: Holder::Joined(member.into()) });
        }
        Change::Entry.request(context, &record.name, record_id(&listed.id))?;
        record = next;
        changed.push(name);
    }
    if record != before {
        cluster::save(context, &record)?;
    }
    Ok(changed)
}

/// Returns whether the certificate of the machine's relay should be replaced.
pub(crate) fn needs_keys(context: &Context, name: &MachineName) -> bool {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let certificate = read(context.store.machine(name).join("server.pem"));
    !Certificate::read(&certificate, &read(context.certs.ca.clone()))
        .is_ok_and(|it| it.signed_by_authority && !it.is_old(OffsetDateTime::now_utc()))
}

/// Returns the name of the record that has this id, or else an unused name that is derived from `desired`.
pub(crate) fn name_for(
    context: &Context,
    cluster: &Cluster,
    desired: &MachineName,
    id: Uuid,
) -> Result<MachineName, Failure> {
    let taken = taken_names(context, &cluster.name)?;
    if let Some(own) =
        taken.iter().find(|it| context.store.load(&it.name).is_ok_and(|record| record.id == id))
    {
        return Ok(own.name.clone());
    }
    let names = taken.iter().map(|it| &it.name).chain(cluster.members.keys());
    let used: Vec<&str> = names.map(MachineName::as_str).chain(plan::RESERVED).collect();
    plan::free_name(desired.as_str(), id, &used)
        .ok_or_else(|| Failure::new(format!("no name is free for `{desired}`")))
}

fn taken_names(context: &Context, own: &MachineName) -> Result<Vec<Taken>, Failure> {
    let holder = |record: Record| match Membership::of(&record) {
        Some(member) => Holder::Joined(member.into()),
        None => {
            let address = record.driver["IPAddress"].as_str().and_then(|address| address.parse().ok());
            Holder::Created { id: record.id, address }
        }
    };
    let mut taken = Vec::new();
    for name in context.store.names()? {
        taken.push(Taken { holder: context.store.load(&name).map_or(Holder::Other, holder), name });
    }
    for cluster in cluster::all(context)? {
        if cluster.name != *own {
            taken.extend(cluster.members.into_keys().map(|name| Taken { name, holder: Holder::Other }));
        }
        // Cluster names count as taken too, because `env --swarm` accepts the name of either a machine or a cluster.
        taken.push(Taken { name: cluster.name, holder: Holder::Other });
    }
    Ok(taken)
}

/// Creates a machine's directory atomically. The caller holds the machine's lock.
pub(crate) fn create(
    context: &Context,
    name: &MachineName,
    member: &Membership,
    by_pxe: bool,
) -> Result<(), Failure> {
    let record = Record {
        config_version: CONFIG_VERSION,
        name: name.clone(),
        id: record_id(&member.id),
        created: OffsetDateTime::now_utc().format(&Rfc3339).expect("the present has a date"),
        progress: Progress::Done,
        driver_name: if by_pxe { PXE } else { JOINED }.to_owned(),
        driver: json!(member),
        host_options: HostOptions { cluster: Some(member.cluster.clone()), ..HostOptions::default() },
    };
    let draft = Draft::begin(&context.store.machine(name))?;
    let mut machine = Machine::of(context, record)?;
    machine.place.dir = draft.path().to_owned();
    own_keys(context, &machine)?;
    login_keys(context, draft.path(), name)?;
    if by_pxe {
        machine_provision::mark_our_image(&machine.place)?;
    }
    sync_keys(context, draft.path())?;
    context.store.save_in(draft.path(), &machine.record)?;
    Ok(draft.finish()?)
}
