//! The list of a routed cluster's machines, which its store holds for all workstations.
//!
//! Commands work on the records in the storage path, and so need no quorum. A *sync* makes the `changes` that commands
//! have requested, adds the members that the `list` lacks, and then updates the `records` to match the store. For an
//! administrator, it also copies each machine's `details`. A cluster on a switch exists on one workstation only, and
//! has no list.

mod changes;
mod details;
mod list;
pub(crate) mod records;

use std::collections::BTreeSet;
use std::time::Duration;

pub use changes::Change;
use details::Details;
use kv_client::pb::RangeRequest;
use kv_client::{Txn, compare, op};
use list::{FORMAT, List};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::cluster::Cluster;
use machine_core::ports::KV_PORT;
use machine_types::MachineName;
pub use records::take_over;
use serde_json::{Value, json};
use swarm_node::restore::keys::{CARRIED_OVER, MACHINE_LIST as KEY};
use uuid::Uuid;

use crate::connection::{self, Connection};
use crate::routing::Network;
use crate::unfinished::{Command, Note};
use crate::{cluster, detached, joined, keys, kv};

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
    let store = kv::Kv::without_renewal(context, name)?.only_at(host).connect(connection::TIMEOUT)?;
    let _lock = cluster::lock(context, name)?;
    let Some(list) = read(&store)?.0 else { return Ok(()) };
    // Records from an earlier login may belong to another cluster, and must not be added to this one.
    let mut record = cluster::load(context, name)?;
    let ids: Vec<Uuid> = record.members.values().filter_map(|member| member.machine).collect();
    for id in ids.into_iter().filter(|id| !list.has(id)) {
        records::forget(context, &mut record, id, false)?;
    }
    exchange(context, name, &store).map(drop)
}

/// Creates a cluster's machine records from the list as the manager at `host` has it, which needs no quorum. The list
/// may be out of date, so the next sync compares everything.
pub(crate) fn adopt_without_quorum(context: &Context, name: &MachineName, host: &str) -> Result<(), Failure> {
    let request = RangeRequest { key: KEY.into(), serializable: true, ..RangeRequest::default() };
    let read = async |client: &kv_client::Client| Ok(client.range(request).await?.kvs.pop());
    let pair = kv::Kv::without_renewal(context, name)?
        .call_member_at(&format!("{host}:{KV_PORT}"), read)
        .map_err(|error| Failure::new(format!("the store at {host} does not answer: {error:#}")))?;
    let Some(pair) = pair else { return Ok(()) };
    let _lock = cluster::lock(context, name)?;
    let mut record = cluster::load(context, name)?;
    records::follow(context, &mut record, &parse(&pair.value)?, &List::default(), &BTreeSet::new()).map(drop)
}

/// Requests a change to what the cluster's store has of a member. The next sync makes it. The caller does not hold the
/// cluster's lock.
pub fn request(context: &Context, machine: &Machine, change: Change) -> Result<(), Failure> {
    let cluster = machine.record.host_options.cluster.as_ref();
    let Some(name) = cluster.filter(|name| is_shared(context, name)) else { return Ok(()) };
    let _lock = cluster::lock(context, name)?;
    change.request(context, name, machine.record.id)
}

/// Requests that a cluster forget a machine, which has been deleted or belongs to one workstation from now on. The
/// caller does not hold the cluster's lock.
pub fn request_removal(context: &Context, name: &MachineName, id: Uuid) -> Result<(), Failure> {
    let _lock = cluster::lock(context, name)?;
    Change::Removal.request(context, name, id)?;
    detached::remove(context, name, id)
}

/// Returns the cluster that lists a machine as a member or as a former member, and the machine's id.
pub fn listing(context: &Context, machine: &MachineName) -> Option<(MachineName, Uuid)> {
    let own = context.store.load(machine).ok().map(|record| record.id);
    cluster::readable(context, |_| {}).into_iter().find_map(|record| {
        let is_former =
            |id: &Uuid| detached::has(context, &record.name, *id) || copy(context, &record.name).has(id);
        let id = record.members.get(machine).and_then(|member| member.machine).or(own.filter(is_former))?;
        Some((record.name, id))
    })
}

/// Deletes a login and the records that came with it. Machines that were created on this workstation keep their
/// records.
pub fn log_out(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let members = cluster::all_machines(context, name)?.into_iter().map(|machine| machine.record.name);
    for machine in members.chain(detached::machines(context, name)?) {
        let _lock = context.lock(&machine)?;
        let mut record = context.store.load(&machine)?;
        if !records::delete_if_cached(context, &record)? && record.host_options.cluster.take().is_some() {
            context.store.save(&record)?;
            eprintln!(
                "warning: `{machine}` was created here and is still a member: log in again before you remove it"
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
    records::forget(context, &mut cluster::load(context, name)?, id, false)?;
    exchange(context, name, &store).map(drop)
}

/// Returns whether other workstations may manage this cluster too.
pub fn is_shared(context: &Context, name: &MachineName) -> bool {
    matches!(cluster::find(context, name), Ok(Some(record)) if Network::of(&record).is_reachable() && record.is_bootstrapped())
}

/// Makes the requested changes, and updates the records from the store. The caller holds the cluster's lock.
fn exchange(context: &Context, name: &MachineName, store: &Connection) -> Result<Vec<MachineName>, Failure> {
    let is_administrator = keys::is_administrator(&context.store.cluster(name));
    let mut record = cluster::load(context, name)?;
    let seen = copy(context, name);
    let changes = changes::load(context, name);
    let members = records::describe_all(context, &record);
    let (mut list, left) = retry(|| {
        let (stored, revision) = read(store)?;
        let removed = removed_from_fleet(store)?;
        // A restore by release 0.5.0 leaves the backup's list in the store.
        let present = stored.clone().filter(|it| [store.store_id, CARRIED_OVER].contains(&it.store_id));
        let nothing_seen = List::default();
        let comparable = if present.is_some() { &seen } else { &nothing_seen };
        let mut list = List { format: FORMAT, store_id: store.store_id, ..present.unwrap_or_default() };
        list.follow_fleet(&removed);
        if is_administrator {
            list.change(&changes, &members);
        }
        let left = departed(&record, &list, comparable, &removed);
        if !is_administrator {
            return Ok(Some((list, left)));
        }
        list.add_missing(&members, &left);
        note_joined(store, &mut list)?;
        let stored = stored.unwrap_or_default();
        if list != stored {
            list.serial = list.serial.max(seen.serial) + 1;
            publish_ssh_accounts(store, &stored, &list)?;
            let put = op::put(KEY, json!(list).to_string());
            let txn = Txn::new().when([compare::modified_at(KEY, revision)]).then([put]);
            if !store.call(async |client| client.txn(txn).await)?.succeeded {
                return Ok(None);
            }
        }
        Ok(Some((list, left)))
    })?;
    if !is_administrator {
        list.former.clear();
    }
    let mut details = is_administrator.then(|| Details::read(store)).transpose()?;
    if let Some(details) = &mut details {
        details.publish(store, &list, &cluster::all_machines(context, name)?, &changes)?;
    }
    changes::clear(context, name, &changes)?;
    let changed = records::follow(context, &mut record, &list, &seen, &left)?;
    if let Some(details) = &details {
        for machine in record.members.keys().cloned().chain(detached::machines(context, name)?) {
            let Ok(id) = context.store.load(&machine).map(|it| it.id) else { continue };
            // A machine that joined by itself may be diskless, so its cards must not keep it from booting.
            if let Some(entry) =
                list.machines.get(&id).or(list.former.get(&id)).filter(|it| it.origin.is_some())
            {
                details.follow(context, &machine, &entry.id)?;
            }
        }
    }
    // A machine that another command is using keeps its record until the next sync, which must still see that it left.
    let is_member = |id: &Uuid| record.members.values().any(|member| member.machine == Some(*id));
    list.machines
        .extend(seen.machines.clone().into_iter().filter(|(id, _)| left.contains(id) && is_member(id)));
    if list != seen {
        let text = json!({ "list": list }).to_string();
        machine_store::write_atomic(&context.store.cluster(name).join(CACHE), text.as_bytes(), 0o600)?;
    }
    Ok(changed)
}

/// Marks the machines that have performed their request to join, since the command that sent it may have been killed.
fn note_joined(store: &Connection, list: &mut List) -> Result<(), Failure> {
    let mut joining: Vec<_> =
        list.machines.values_mut().filter(|it| !it.member.complete && !it.member.worker).collect();
    if joining.is_empty() {
        return Ok(());
    }
    let (members, reports) =
        store.membership(async |store| Ok((store.client().members().await?, store.reports().await?)))?;
    for entry in &mut joining {
        let is_learner =
            members.iter().any(|it| it.is_learner && it.peer_ur_ls.contains(&entry.member.peer_url()));
        entry.member.complete = reports.contains_key(&entry.id) && !is_learner;
    }
    Ok(())
}

/// Repeats an attempt to change the list for as long as another workstation comes first.
fn retry<T>(attempt: impl Fn() -> Result<Option<T>, Failure>) -> Result<T, Failure> {
    (0..ATTEMPTS).find_map(|_| attempt().transpose()).unwrap_or_else(|| {
        Err(Failure::new("other workstations keep changing the list of machines").hint("try again"))
    })
}

/// Returns the members in this workstation's record that have left the cluster.
fn departed(record: &Cluster, list: &List, seen: &List, removed: &BTreeSet<Uuid>) -> BTreeSet<Uuid> {
    let members = record.members.values();
    members
        .filter_map(|member| member.machine.filter(|id| list.has_left(id, member, seen, removed)))
        .collect()
}

/// Returns the list as this workstation last saw it, or an empty list.
fn copy(context: &Context, name: &MachineName) -> List {
    let bytes = std::fs::read(context.store.cluster(name).join(CACHE)).unwrap_or_default();
    let mut cache: serde_json::Map<String, Value> = serde_json::from_slice(&bytes).unwrap_or_default();
    cache.remove("list").and_then(|list| serde_json::from_value(list).ok()).unwrap_or_default()
}

/// Returns the machines that the fleet has removed. The managers that an unfinished recovery has left behind do not
/// count yet, because the workstation that finishes it releases them as members.
fn removed_from_fleet(store: &Connection) -> Result<BTreeSet<Uuid>, Failure> {
    let ids = store.membership(async |store| store.removed_machines().await)?;
    let note = store.call(async |client| client.get(Command::Recover.key()).await)?;
    let note: Note = note.and_then(|pair| serde_json::from_slice(&pair.value).ok()).unwrap_or_default();
    Ok(ids.iter().map(|id| joined::record_id(id)).filter(|id| !note.machines.contains(id)).collect())
}

fn publish_ssh_accounts(store: &Connection, stored: &List, next: &List) -> Result<(), Failure> {
    for (id, entry) in next.machines.iter().chain(&stored.machines) {
        let account = |list: &List| Some(list.machines.get(id)?.origin.as_ref()?.ssh_user.clone());
        if account(next) != account(stored) {
            store.membership(async |store| store.set_ssh_account(&entry.id, account(next)).await)?;
        }
    }
    Ok(())
}

/// Returns the stored list, and the revision that wrote it.
fn read(store: &Connection) -> Result<(Option<List>, i64), Failure> {
    let Some(pair) = store.call(async |client| client.get(KEY).await)? else { return Ok((None, 0)) };
    Ok((Some(parse(&pair.value)?), pair.mod_revision))
}

fn parse(bytes: &[u8]) -> Result<List, Failure> {
    let value: Value = serde_json::from_slice(bytes).unwrap_or_default();
    if value["format"].as_u64() > Some(FORMAT.into()) {
        return Err(Failure::new("the cluster's list of machines was written by a newer rmachine")
            .hint("use that version, or a newer one"));
    }
    serde_json::from_value(value).map_err(|error| {
        Failure::because("the cluster's list of machines is damaged", &error)
            .hint(format!("after `rmachine kvctl del {KEY}`, this workstation writes it again"))
    })
}
