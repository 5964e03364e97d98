//! The list of a routed cluster's machines, which its store holds for all workstations.
//!
//! Commands work on the records in the storage path, and so need no quorum. A *sync* publishes the changes to those
//! records since the previous sync (`list`), and then updates the records to match the store (`records`). The first
//! sync of a cluster that has no list publishes all records. A cluster on a switch exists on one workstation only, and
//! has no list.

mod list;
pub(crate) mod records;

use std::time::Duration;

use kv_client::{Txn, compare, op};
use list::{Cache, Entries, FORMAT, List};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::Membership;
use machine_control::machine::Machine;
use machine_core::ports::KV_PORT;
use machine_types::MachineName;
use machine_workstation::socket;
use serde_json::{Value, json};
use swarm_node::restore::keys::MACHINE_LIST as KEY;

use crate::connection::{self, Connection};
use crate::{cluster, keys, kv};

/// The key prefix that maps each machine id to the account in which fleetd authorises the administrators' ssh keys.
const SSH_ACCOUNTS: &str = "/_rmachine/cluster/public/ssh-account/";
/// The file in a cluster's directory that caches the list.
const CACHE: &str = "machines.json";
/// The timeout for a command that can continue with its existing records.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(4);
const ATTEMPTS: usize = 5;

/// Syncs a cluster if its store answers at once. The caller does not hold the cluster's lock.
pub fn sync(context: &Context, name: &MachineName) {
    sync_within(context, name, BRIEF_TIMEOUT);
}

/// Syncs as [`sync`] does, but waits longer, and fails if the cluster's list cannot be read. Does nothing for a cluster
/// that has no list.
pub fn update(context: &Context, name: &MachineName) -> Result<(), Failure> {
    if !is_shared(context, name) {
        return Ok(());
    }
    sync_with(context, name, &Connection::open(context, name, connection::TIMEOUT)?)
}

/// Syncs as [`sync`] does, with the caller's timeout. On success, returns the machines that are new, changed or gone.
pub(crate) fn sync_within(
    context: &Context,
    name: &MachineName,
    limit: Duration,
) -> Option<Vec<MachineName>> {
    if limit.is_zero() || !is_shared(context, name) {
        return None;
    }
    let attempt = || {
        let store = Connection::open(context, name, limit)?;
        let _lock = context.store.lock_cluster(name, limit)?;
        exchange(context, name, &store)
    };
    attempt()
        .inspect_err(
            |failure| tracing::debug!(cluster = %name, why = failure.message, "list of machines not synced"),
        )
        .ok()
}

/// Syncs a cluster through an open connection, and returns any error.
pub(crate) fn sync_with(context: &Context, name: &MachineName, store: &Connection) -> Result<(), Failure> {
    let _lock = cluster::lock(context, name)?;
    exchange(context, name, store).map(drop)
}

/// Creates a cluster's machine records through the manager at `host`, when no existing record works.
pub(crate) fn adopt(context: &Context, name: &MachineName, host: &str) -> Result<(), Failure> {
    let endpoints = [format!("{host}:{KV_PORT}")];
    let store = Connection::to(&endpoints, &kv::tls(&context.store.cluster(name))?, connection::TIMEOUT)?;
    let _lock = cluster::lock(context, name)?;
    let Some(list) = read(&store)?.0 else { return Ok(()) };
    // Records from an earlier login may belong to another cluster. Cache them as already synced, so that they are not
    // published.
    let local = records::describe_all(context, &cluster::load(context, name)?, &Entries::new());
    save_cache(context, name, &Cache { list, local })?;
    exchange(context, name, &store).map(drop)
}

/// Deletes a login and the records that came with it. Machines that were created on this workstation keep their
/// records.
pub fn log_out(context: &Context, name: &MachineName) -> Result<(), Failure> {
    for Machine { mut record, .. } in cluster::all_machines(context, name)? {
        let _lock = context.lock(&record.name)?;
        if Membership::of(&record).is_some() {
            socket::forget(context, &record.name);
            context.store.remove(&record.name)?;
        } else {
            record.host_options.cluster = None;
            context.store.save(&record)?;
            eprintln!(
                "warning: `{}` was created here and is still a member: log in again before you remove it",
                record.name
            );
        }
    }
    let _lock = cluster::lock(context, name)?;
    crate::kubernetes::forget(context, name);
    crate::keyring::remove_all_but_former(&context.store.cluster(name))
}

/// Returns the original name of a machine that another workstation created. If that name was already taken on this
/// workstation, the machine has a different name here.
pub fn original_name(context: &Context, name: &MachineName) -> Option<MachineName> {
    records::stored_entry(&context.store.machine(name)).map(|entry| entry.name)
}

/// Deletes and recreates the local record of a machine that another workstation created. The machine gets its
/// [`original_name`] back if that name is now free.
pub fn record_again(context: &Context, name: &MachineName, machine: &MachineName) -> Result<(), Failure> {
    let store = Connection::open(context, name, connection::TIMEOUT)?;
    let _lock = cluster::lock(context, name)?;
    let id = context.store.load(machine)?.id;
    if let Some(mut cache) = load_cache(context, name) {
        // Remove the machine from the cache too, or its missing record would be published as a removal.
        cache.local.remove(&id);
        save_cache(context, name, &cache)?;
    }
    records::forget(context, &mut cluster::load(context, name)?, id)?;
    exchange(context, name, &store).map(drop)
}

/// Returns whether other workstations may manage this cluster too.
pub(crate) fn is_shared(context: &Context, name: &MachineName) -> bool {
    matches!(cluster::find(context, name), Ok(Some(record)) if record.is_routed() && record.is_bootstrapped())
}

/// Publishes the local changes, and updates the records from the store. The caller holds the cluster's lock.
fn exchange(context: &Context, name: &MachineName, store: &Connection) -> Result<Vec<MachineName>, Failure> {
    let directory = context.store.cluster(name);
    let mut record = cluster::load(context, name)?;
    // Without a usable cache, this is a first sync.
    let cache = load_cache(context, name);
    let known = cache.clone().unwrap_or_default().local;
    let local = records::describe_all(context, &record, &known);
    let mut before = removed_meanwhile(store, &known, &local)?;
    before.extend(known);
    let cached = cache.as_ref().map(|cache| &cache.list);
    let list = if keys::is_administrator(&directory) {
        publish(store, cached, &before, &local)?
    } else {
        List::newest(read(store)?.0.as_ref(), cached, store.store_id)
    };
    let gone: Vec<_> = before.keys().filter(|id| !list.machines.contains_key(id)).copied().collect();
    let changed = records::follow(context, &mut record, &list.machines, &gone)?;
    let mut after = records::describe_all(context, &record, &local);
    // Another command may have changed a record since `local` was read. Cache the earlier entry, so that the next sync
    // still publishes that change.
    let untouched = record.members.iter().filter(|(name, _)| !changed.contains(name));
    after.extend(
        untouched.filter_map(|(_, member)| Some((member.machine?, local.get(&member.machine?)?.clone()))),
    );
    after.retain(|id, _| list.machines.contains_key(id) || gone.contains(id));
    let next = Cache { list, local: after };
    if cache.as_ref() != Some(&next) {
        save_cache(context, name, &next)?;
    }
    Ok(changed)
}

fn load_cache(context: &Context, name: &MachineName) -> Option<Cache> {
    serde_json::from_slice(&std::fs::read(context.store.cluster(name).join(CACHE)).ok()?).ok()
}

fn save_cache(context: &Context, name: &MachineName, cache: &Cache) -> Result<(), Failure> {
    Ok(machine_store::write_atomic(
        &context.store.cluster(name).join(CACHE),
        json!(cache).to_string().as_bytes(),
        0o600,
    )?)
}

/// Returns the machines that were removed from the fleet before this workstation published them in the list.
fn removed_meanwhile(store: &Connection, known: &Entries, local: &Entries) -> Result<Entries, Failure> {
    let mut removed = Entries::new();
    // Skip machines that boot from the network, because they are invited again under the same id.
    for (id, entry) in
        local.iter().filter(|(id, entry)| !known.contains_key(id) && entry.member.mac.is_none())
    {
        let mark = format!("/_coreos.com/fleet/setting/{}/removed", entry.id);
        if store.call(async |client| client.get(mark).await)?.is_some() {
            removed.insert(*id, entry.clone());
        }
    }
    Ok(removed)
}

fn publish(
    store: &Connection,
    cached: Option<&List>,
    before: &Entries,
    now: &Entries,
) -> Result<List, Failure> {
    for _ in 0..ATTEMPTS {
        let (stored, revision) = read(store)?;
        let mut list = List::newest(stored.as_ref(), cached, store.store_id);
        list.apply(before, now);
        if stored.as_ref() == Some(&list) {
            return Ok(list);
        }
        publish_ssh_accounts(store, &stored.unwrap_or_default(), &list)?;
        let txn = Txn::new()
            .when([compare::modified_at(KEY, revision)])
            .then([op::put(KEY, json!(list).to_string())]);
        if store.call(async |client| client.txn(txn).await)?.succeeded {
            return Ok(list);
        }
    }
    Err(Failure::new("other workstations keep changing the list of machines").hint("try again"))
}

fn publish_ssh_accounts(store: &Connection, stored: &List, next: &List) -> Result<(), Failure> {
    for (id, entry) in next.machines.iter().chain(&stored.machines) {
        let account = |list: &List| Some(list.machines.get(id)?.origin.as_ref()?.ssh_user.clone());
        let key = format!("{SSH_ACCOUNTS}{}", entry.id);
        match account(next) {
            same if same == account(stored) => continue,
            Some(account) => store.call(async |client| client.put(key, account).await)?,
            None => store.call(async |client| client.delete(key).await)?,
        };
    }
    Ok(())
}

/// Returns the stored list, and the revision that wrote it.
fn read(store: &Connection) -> Result<(Option<List>, i64), Failure> {
    let Some(pair) = store.call(async |client| client.get(KEY).await)? else { return Ok((None, 0)) };
    let value: Value = serde_json::from_slice(&pair.value).unwrap_or_default();
    if value["format"].as_u64() > Some(FORMAT.into()) {
        return Err(Failure::new("the cluster's list of machines was written by a newer rmachine")
            .hint("use that version, or a newer one"));
    }
    let list = serde_json::from_value(value).map_err(|error| {
        Failure::because("the cluster's list of machines is damaged", &error)
            .hint(format!("after `rmachine kvctl del {KEY}`, this workstation writes it again"))
    })?;
    Ok((Some(list), pair.mod_revision))
}
