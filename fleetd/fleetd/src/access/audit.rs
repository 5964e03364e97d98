//! Writes the audit log. Logging starts when the cluster gets its first user.
//!
//! A request only adds its entry to a queue and to the journal, so it neither waits for the store nor needs a quorum.
//! Managers write their queues to the store, and workers send theirs to a manager.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use access_core::audit::{BATCH, Entry, KEPT, PARTS, PREFIX, Queue, surplus};
use access_core::change;
use anyhow::{Context as _, Result};
use fleet_join::CertificateRole;
use kv_client::pb::RangeRequest;
use kv_client::{Client, Txn, op, prefix_end};
use time::OffsetDateTime;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::api::{Api, Role};

/// The pause between two batches.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Log {
    queue: Mutex<Queue>,
    filled: Notify,
}

impl Log {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Api {
    /// Records a request of this connection's client.
    pub(crate) fn audit(&self, client: &Role, action: &str, refusal: Option<&str>) {
        let mut entry = self.audit_entry(client, action);
        entry.refusal = refusal.map(str::to_owned);
        self.record_entry(entry);
    }

    /// Returns the entry for a request of this connection's client, without recording it.
    pub(crate) fn audit_entry(&self, client: &Role, action: &str) -> Entry {
        let admin = Some(access_core::Role::Admin);
        let (user, role) = match (&self.caller, client) {
            (Some(caller), Role::Known(CertificateRole::Admin)) => (caller.name.clone(), admin),
            (Some(caller), _) => {
                let role =
                    self.access.users.borrow().present.get(&caller.issued.serial).map(|it| it.terms.role);
                (caller.name.clone(), role)
            }
            (None, Role::Anonymous) => ("(anonymous)".into(), None),
            (None, Role::Known(CertificateRole::Admin)) if self.source.is_none() => ("(local)".into(), admin),
            (None, Role::Known(CertificateRole::Admin)) => ("(cluster key)".into(), admin),
            (None, Role::Known(CertificateRole::ReadOnly)) => ("(read-only)".into(), None),
            (None, Role::Known(CertificateRole::Machine { id, .. })) => (format!("(machine {id})"), None),
        };
        entry_of(&user, role, action)
    }

    /// Records a request under the given user name and role, rather than taking them from the client's certificate.
    pub(crate) fn audit_as(
        &self,
        user: &str,
        role: Option<access_core::Role>,
        action: &str,
        refusal: Option<&str>,
    ) {
        let mut entry = entry_of(user, role, action);
        entry.refusal = refusal.map(str::to_owned);
        self.record_entry(entry);
    }

    /// Adds the time, the client's address and this machine to an entry, and records it.
    pub(crate) fn record_entry(&self, mut entry: Entry) {
        if self.access.users.borrow().is_unused() {
            return;
        }
        entry.time = (OffsetDateTime::now_utc().unix_timestamp_nanos() / 1000) as i64;
        entry.source = self.source.map(|address| address.to_string()).unwrap_or_default();
        entry.machine = self.machine.clone();
        entry.sanitize();
        if self.access.log.queue().push(entry.clone()) {
            let Entry { user, source, action, refusal, details, outcome, .. } = entry;
            let [details, outcome] = [details, outcome].map(|text| (!text.is_empty()).then_some(text));
            tracing::info!(user, source, action, details, outcome, refusal, "audit");
            self.access.log.filled.notify_one();
        }
    }
}

pub(crate) fn entry_of(user: &str, role: Option<access_core::Role>, action: &str) -> Entry {
    let mut entry = Entry::default();
    entry.user = user.to_owned();
    entry.role = role;
    entry.action = action.to_owned();
    entry
}

/// The entry of a request that is being performed. It is recorded when it is dropped, so a client cannot avoid the
/// entry by disconnecting.
pub(crate) struct Pending {
    api: Api,
    entry: Entry,
}

impl Pending {
    pub(crate) fn new(api: &Api, mut entry: Entry) -> Self {
        change::INTERRUPTED.clone_into(&mut entry.outcome);
        Self { api: api.clone(), entry }
    }

    /// Records the entry with the outcome that the Docker API's answer shows.
    pub(crate) fn conclude(mut self, status: u16, body: &[u8]) {
        change::conclude(&mut self.entry, status, body);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.api.record_entry(std::mem::take(&mut self.entry));
    }
}

pub(super) async fn keep(api: &Api) {
    loop {
        match flush(api).await {
            Ok(0) => api.access.log.filled.notified().await,
            Ok(_) => sleep(PAUSE).await,
            Err(error) => {
                tracing::debug!(error = %format!("{error:#}"), "audit entries are not stored; trying again");
                sleep(PAUSE * 8).await;
            }
        }
    }
}

/// Stores one batch, and returns its length. Storing an entry twice does no harm.
async fn flush(api: &Api) -> Result<usize> {
    let batch = api.access.log.queue().batch();
    if batch.is_empty() {
        return Ok(0);
    }
    if api.signer().is_worker() {
        let node = api.node().context("this machine does not serve swarm mode")?;
        node.post_to_manager("/fleet/v1/access/audit", serde_json::to_vec(&batch)?.into()).await?;
    } else {
        store(api.registry.client(), &batch, false).await?;
    }
    api.access.log.queue().confirm(&batch);
    Ok(batch.len())
}

/// Adds entries, and trims the parts that exceed their limit.
pub(crate) async fn store(client: &Client, entries: &[Entry], is_from_worker: bool) -> Result<()> {
    let puts =
        entries.iter().map(|entry| op::put(entry.key(is_from_worker), serde_json::json!(entry).to_string()));
    let txn = Txn::new().then(Vec::from_iter(puts));
    client.txn(txn).await?;
    for part in PARTS {
        let prefix = format!("{PREFIX}{part}");
        if entries.iter().any(|entry| entry.key(is_from_worker).starts_with(&prefix)) {
            trim(client, prefix).await?;
        }
    }
    Ok(())
}

async fn trim(client: &Client, prefix: String) -> Result<()> {
    let all = RangeRequest {
        range_end: prefix_end(prefix.as_bytes()),
        key: prefix.into(),
        ..RangeRequest::default()
    };
    let counted = client.range(RangeRequest { count_only: true, ..all.clone() }).await?;
    if counted.count <= KEPT {
        return Ok(());
    }
    // Choosing the entries takes a read of the whole part, so make room for many requests at once. Managers that trim
    // at the same time choose the same entries.
    let stored = client.range(all).await?.kvs;
    let user_of = |value| serde_json::from_slice::<Entry>(value).map(|entry| entry.user).unwrap_or_default();
    let users: Vec<_> = stored.iter().map(|pair| user_of(&pair.value)).collect();
    for chunk in surplus(&users, KEPT as usize - BATCH).chunks(BATCH) {
        let deletions = chunk.iter().map(|index| op::delete(stored[*index].key.clone()));
        client.txn(Txn::new().then(Vec::from_iter(deletions))).await?;
    }
    Ok(())
}

/// Reads the whole log, oldest entry first. Without a quorum, it returns one member's copy plus this machine's queue.
pub(crate) async fn read(api: &Api) -> Result<Vec<Entry>> {
    let mut entries = api.access.log.queue().batch();
    let range_end = prefix_end(PREFIX.as_bytes());
    let request =
        RangeRequest { key: PREFIX.into(), range_end, serializable: true, ..RangeRequest::default() };
    let stored = api.registry.client().range(request).await?.kvs;
    entries.extend(stored.iter().filter_map(|pair| serde_json::from_slice::<Entry>(&pair.value).ok()));
    entries.sort_by_key(|entry| entry.time);
    entries.dedup();
    Ok(entries)
}
