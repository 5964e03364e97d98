//! The lock that lets one workstation at a time upgrade, restore or change the members of a routed cluster.
//!
//! The lock is a key in the store, and its value names the holder. A background thread renews the key's lease. If the
//! cluster has no quorum, a repair command begins without the lock, and the thread takes the lock as soon as the store
//! serves. If the thread then finds another holder, the command is interrupted as if by Ctrl-C.
//!
//! A restore replaces the store together with the lock. The holder notices the store's new id and writes the key again.
//! Waiting commands pause meanwhile.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kv_client::{Txn, compare, op};
use machine_control::context::{Context, variable};
use machine_control::failure::Failure;
use machine_types::MachineName;
use nix::sys::signal::{Signal, kill};
use scaled_timeout::scaled;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::connection::{ConnectError, Connection, TIMEOUT};
use crate::{kv, moved, roster, users};

pub(crate) const KEY: &str = "/_rmachine/cluster/lock";
/// The local lock file in a cluster's directory. It records the kv lease of the cluster-wide lock, so that after a
/// command is killed, the next command need not wait for that lease to expire.
const FILE: &str = "turn.lock";
const TTL: Duration = Duration::from_secs(60);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a leader after which a store counts as having lost its quorum.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(8);
/// The time that the holder has to put the lock into a restored store.
const RESTORE_GRACE: Duration = Duration::from_secs(30);
const WAIT_TIMEOUT: Duration = Duration::from_secs(1800);

/// The locks of this process, which its threads and nested commands share.
static HELD: Mutex<BTreeMap<MachineName, Weak<Keeper>>> = Mutex::new(BTreeMap::new());

/// A guard that holds the cluster-wide lock. Dropping it publishes this workstation's changes to the cluster's machine
/// list.
#[must_use]
pub struct Turn<'a> {
    context: &'a Context,
    cluster: MachineName,
    had_quorum: bool,
    _keeper: Option<Arc<Keeper>>,
}

/// Waits for the lock, and then updates the records of the cluster's machines. `command` is shown to other users who
/// wait for the lock. The caller must not hold the lock of the cluster's record.
pub fn take<'a>(context: &'a Context, cluster: &MachineName, command: &str) -> Result<Turn<'a>, Failure> {
    let mut held = HELD.lock().unwrap_or_else(PoisonError::into_inner);
    let mut keeper = held.get(cluster).and_then(Weak::upgrade);
    let mut had_quorum = true;
    if keeper.is_none() && roster::is_shared(context, cluster) {
        if let Some(role) =
            users::role(&context.store.cluster(cluster)).filter(|role| *role != users::Role::Admin)
        {
            return Err(Failure::new(role.refusal(&format!("`{command}`"), users::Role::Admin)));
        }
        let mut claim = Claim::new(context, cluster, command)?;
        let mut store = claim.wait(context)?;
        if store.is_none() && moved::admit_workstation(context, cluster) {
            store = claim.wait(context)?;
        }
        let started = Arc::new(Keeper::start(claim));
        had_quorum = store.is_some();
        if let Some(store) = store {
            kv::eventually(context, ELECTION_TIMEOUT, || roster::sync_with(context, cluster, &store))?;
            users::note(context, cluster, &format!("begin `rmachine {command}`"));
        }
        held.insert(cluster.clone(), Arc::downgrade(&started));
        keeper = Some(started);
    }
    Ok(Turn { context, cluster: cluster.clone(), had_quorum, _keeper: keeper })
}

/// Takes the locks of these machines' clusters, in a fixed order so that two commands cannot deadlock.
pub fn take_around<'a>(
    context: &'a Context,
    machines: &[MachineName],
    command: &str,
) -> Result<Vec<Turn<'a>>, Failure> {
    crate::cluster::names_around(context, machines)
        .iter()
        .map(|cluster| take(context, cluster, command))
        .collect()
}

/// Returns the lock's holder, with `User`, `Workstation`, `Command` and `Since`. Returns `None` if there is no holder
/// or the store does not answer.
pub fn holder(context: &Context, cluster: &MachineName) -> Option<Value> {
    if !roster::is_shared(context, cluster) {
        return None;
    }
    let store = Connection::open(context, cluster, TIMEOUT).ok()?;
    serde_json::from_slice(&store.call(async |client| client.get(KEY).await).ok()??.value).ok()
}

/// Describes a [`holder`] for the user.
pub fn describe(holder: &Value) -> String {
    let Holder { user, workstation, command, since, .. } = Holder::deserialize(holder).unwrap_or_default();
    format!("{user} on {workstation} has been running `{command}` since {since}")
        .replace(char::is_control, " ")
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if !roster::is_shared(self.context, &self.cluster) {
            return;
        }
        // The removal of a manager may have caused an election.
        let limit = if self.had_quorum { ELECTION_TIMEOUT } else { Duration::ZERO };
        let synced = kv::retry(limit, || match Connection::open(self.context, &self.cluster, TIMEOUT) {
            Err(ConnectError::NoAnswer(_)) => Ok(()),
            store => roster::sync_with(self.context, &self.cluster, &store?),
        });
        if let Err(failure) = synced {
            eprintln!(
                "note: other workstations see changes to `{}` only after a later command here: {}",
                self.cluster, failure.message
            );
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Holder {
    user: String,
    workstation: String,
    command: String,
    since: String,
    /// The id of the store in which the lock was taken. If the key is found in a different store, it was restored from
    /// a backup.
    store: String,
}

/// The thread that renews a claim, and releases it at the end.
struct Keeper {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Keeper {
    fn start(mut claim: Claim) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                match claim.connect().map_err(Failure::from).and_then(|store| claim.assert(&store)) {
                    Ok(None) => {}
                    Ok(Some(other)) => {
                        eprintln!(
                            "error: this command has lost the lock of cluster `{}`: {other}",
                            claim.cluster
                        );
                        // A process may always signal itself.
                        let _ = kill(nix::unistd::getpid(), Signal::SIGTERM);
                        return;
                    }
                    Err(failure) => tracing::debug!(why = failure.message, "lock not renewed"),
                }
            }
            if let Err(failure) = claim.release() {
                tracing::debug!(why = failure.message, "lock left to expire");
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        // Both fail only if the thread has ended already.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// One process's claim to the lock.
struct Claim {
    context: Context,
    cluster: MachineName,
    holder: Holder,
    file: File,
    /// The lease that this storage path has last used, or 0.
    lease: i64,
    /// The id of the store in which this process has last held the lock.
    held_in: Option<u64>,
}

impl Claim {
    fn new(context: &Context, cluster: &MachineName, command: &str) -> Result<Self, Failure> {
        let directory = context.store.cluster(cluster);
        let path = directory.join(FILE);
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let file =
            file.map_err(|error| Failure::because(format!("could not open {}", path.display()), &error))?;
        let holder = Holder {
            user: users::name(&directory)
                .or_else(|| variable("USER"))
                .unwrap_or_else(|| "an administrator".into()),
            workstation: nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned(),
            command: command.to_owned(),
            ..Holder::default()
        };
        Ok(Self {
            context: context.uninterrupted(),
            cluster: cluster.clone(),
            holder,
            file,
            lease: 0,
            held_in: None,
        })
    }

    fn connect(&self) -> Result<Connection, ConnectError> {
        Connection::open(&self.context, &self.cluster, TIMEOUT)
    }

    /// Waits for the lock, and returns the connection to the store. Returns `None` if the store is unable to grant the
    /// lock.
    fn wait(&mut self, context: &Context) -> Result<Option<Connection>, Failure> {
        let mut waiting =
            Waiting { context, cluster: self.cluster.clone(), began: Instant::now(), reason: None };
        while matches!(self.file.try_lock(), Err(TryLockError::WouldBlock)) {
            waiting.pause(Some("another command of this storage path has it".into()))?;
        }
        let mut lease = [0; 8];
        self.lease = self.file.read_exact_at(&mut lease, 0).map_or(0, |()| i64::from_le_bytes(lease));
        let began = Instant::now();
        // The store in which another holder was seen.
        let mut taken_in = None;
        let mut replaced_at = None;
        loop {
            let attempt = match self.connect() {
                Err(ConnectError::NoAnswer(_)) if taken_in.is_none() => return Ok(None),
                Err(error) => Err(error.into()),
                Ok(store) => {
                    if taken_in.is_some_and(|id| id != store.store_id) {
                        taken_in = Some(store.store_id);
                        replaced_at = Some(Instant::now());
                    }
                    if replaced_at.is_some_and(|time| time.elapsed() < RESTORE_GRACE) {
                        waiting.pause(None)?;
                        continue;
                    }
                    self.assert(&store).map(|other| (other, store))
                }
            };
            match attempt {
                Ok((None, store)) => return Ok(Some(store)),
                Ok((other, store)) => {
                    taken_in = Some(store.store_id);
                    waiting.pause(other)?;
                }
                // A full store grants no lease, which must not block the restore that such a store may need.
                Err(failure) if taken_in.is_none() && began.elapsed() >= scaled(ELECTION_TIMEOUT) => {
                    eprintln!(
                        "warning: continuing without the lock of cluster `{}`: {}",
                        self.cluster, failure.message
                    );
                    return Ok(None);
                }
                Err(_) => waiting.pause(None)?,
            }
        }
    }

    /// Takes or renews the lock. If another command holds the lock, returns a description of that holder instead.
    fn assert(&mut self, store: &Connection) -> Result<Option<String>, Failure> {
        let found = store.call(async |client| client.get(KEY).await)?;
        let holder: Value =
            found.as_ref().and_then(|it| serde_json::from_slice(&it.value).ok()).unwrap_or_default();
        self.holder.store = format!("{:x}", store.store_id);
        let has_replaced_store = self.held_in.is_some_and(|id| id != store.store_id);
        let is_void = has_replaced_store || holder["Store"] != self.holder.store.as_str();
        if !is_void && let Some(pair) = &found {
            if self.lease == 0 || pair.lease != self.lease {
                return Ok(Some(describe(&holder)));
            }
            if self.held_in.is_some() {
                return store
                    .call(async |client| client.lease_keep_alive_once(pair.lease).await)
                    .map(|_| None);
            }
        }
        if self.held_in.is_none() {
            let now = OffsetDateTime::now_utc();
            self.holder.since = now.replace_nanosecond(0).unwrap_or(now).format(&Rfc3339).unwrap_or_default();
        }
        self.lease = store.call(async |client| client.lease_grant(TTL, 0).await)?.id;
        // A failed write is harmless: if this command is then killed, the next command just has to wait for the lease
        // to expire.
        let _ = self.file.write_all_at(&self.lease.to_le_bytes(), 0);
        let unchanged = compare::modified_at(KEY, found.map_or(0, |pair| pair.mod_revision));
        let txn = Txn::new().when([unchanged]).then([op::put_leased(
            KEY,
            json!(self.holder).to_string(),
            self.lease,
        )]);
        if !store.call(async |client| client.txn(txn).await)?.succeeded {
            return Ok(Some("another workstation has just taken it".into()));
        }
        self.held_in = Some(store.store_id);
        Ok(None)
    }

    fn release(&mut self) -> Result<(), Failure> {
        let Some(held_in) = self.held_in else { return Ok(()) };
        let store = self.connect()?;
        if store.store_id != held_in {
            // The store was restored, and the backup may have contained a lock. Take that lock over in order to release
            // it.
            self.assert(&store)?;
        }
        store.call(async |client| client.lease_revoke(self.lease).await)
    }
}

struct Waiting<'a> {
    context: &'a Context,
    cluster: MachineName,
    began: Instant,
    reason: Option<String>,
}

impl Waiting<'_> {
    /// Reports the reason for waiting if it has changed, and sleeps until the next attempt.
    fn pause(&mut self, reason: Option<String>) -> Result<(), Failure> {
        let cluster = &self.cluster;
        if let Some(reason) = reason.filter(|reason| self.reason.as_ref() != Some(reason)) {
            eprintln!("waiting for the lock of cluster `{cluster}`: {reason}");
            eprintln!("note: if that command was killed, the lock expires within {} s", TTL.as_secs());
            self.reason = Some(reason);
        }
        if self.began.elapsed() >= WAIT_TIMEOUT {
            return Err(Failure::new(format!("cluster `{cluster}` is still locked")).hint(format!(
                "try again later; the lock expires {} s after its command has ended",
                TTL.as_secs()
            )));
        }
        self.context.cancel().check()?;
        thread::sleep(POLL_INTERVAL);
        Ok(())
    }
}
