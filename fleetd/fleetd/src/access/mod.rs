//! Maintains this machine's copy of the cluster's users. `access-core` makes the access decisions, and `api::users`
//! serves the routes.
//!
//! Requests are authorized against a copy in memory, which is also saved on disk. Authorization therefore needs no call
//! to the store. Even without a quorum, current administrators are accepted and removed administrators are rejected.

pub(crate) mod audit;
pub(crate) mod docker;
pub(crate) mod kubernetes;
mod reports;
pub(crate) mod ssh;
pub(crate) mod stacks;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use access_core::users::{KEY, Users, is_id};
use access_core::wire::NewUser;
use anyhow::{Context as _, Result, bail};
use fleet_join::Issued;
use kv_client::{Txn, WatchOptions, compare, op};
use rustls::pki_types::CertificateDer;
use swarm_node::hosted::keys::Keys;
use time::OffsetDateTime;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use crate::api::Api;
use crate::config::Config;

/// The prefix of the common name in a user's certificate. It separates users from the store's own accounts, such as
/// `root`.
pub(crate) const NAME_PREFIX: &str = "user ";
/// The key prefix under which managers of earlier releases look for revoked certificates.
const REVOKED: &str = "/_coreos.com/fleet/join/revoked/";
/// The file beside the machine's keys that holds its copy of the users.
const FILE: &str = "users.json";
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How often access is checked again, and therefore how soon an expiry or a new CA takes effect.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for an unknown user to appear. The first request after a login may arrive before the store's watch
/// reports the new user.
const NEWS_TIMEOUT: Duration = Duration::from_secs(3);
const ATTEMPTS: usize = 16;

pub(crate) fn now() -> i64 {
    OffsetDateTime::now_utc().unix_timestamp()
}

/// The access state that all connections share.
#[derive(Default)]
pub(crate) struct Access {
    /// The file that holds the local copy of the user list. Only machines in a cluster that rmachine configured have
    /// this file.
    file: Option<PathBuf>,
    pub(crate) users: watch::Sender<Users>,
    /// The state of the written files. The lock is held while they are written.
    written: Mutex<Written>,
    is_abandoned: AtomicBool,
    log: audit::Log,
    prepared: kubernetes::Prepared,
}

#[derive(Default)]
struct Written {
    users: Users,
    /// The account by which rmachine logs in, if the store names one.
    account: Option<String>,
}

/// The holder of a user's certificate.
pub(crate) struct Caller {
    pub(crate) name: String,
    /// The certificate's serial number, which is the user's id, and its expiry.
    pub(crate) issued: Issued,
    /// The certificate, in DER.
    pub(crate) certificate: Vec<u8>,
}

impl Caller {
    /// Identifies the user of a verified certificate. Returns `None` if it is not a user certificate.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let issued = Issued::of(certificate).filter(|issued| is_id(&issued.serial))?;
        let name = net_tls::common_name(certificate).unwrap_or_default().replacen(NAME_PREFIX, "", 1);
        Some(Self { name, issued, certificate: certificate.to_vec() })
    }
}

impl Access {
    pub(crate) fn new(config: &Config) -> Self {
        let keys = Keys::default();
        if config.tls[0] != Some(keys.path("ca.pem"))
            || config.etcd_key_prefix != fleet_registry::DEFAULT_PREFIX
        {
            return Self::default();
        }
        let file = keys.path(FILE);
        let users = load(&file).unwrap_or_else(|error| {
            tracing::warn!(%error, file = %file.display(), "users are refused until the store answers");
            Users::default()
        });
        Self { file: Some(file), users: watch::Sender::new(users), ..Self::default() }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn learn(&self, mut stored: Users) {
        self.users.send_if_modified(|own| {
            stored.merge(own);
            let is_new = stored != *own;
            *own = stored;
            is_new
        });
    }
}

/// Returns the copy of the users on this machine's disk.
fn saved_users() -> Result<Users> {
    load(&Keys::default().path(FILE))
}

/// Merges `users` into the copy on disk. Call this only while no session runs.
pub(crate) fn save_users(users: &Users) -> Result<()> {
    if users.is_unused() {
        return Ok(());
    }
    let mut users = users.clone();
    // A damaged copy is replaced, as it is when the store answers.
    users.merge(&saved_users().unwrap_or_default());
    let file = Keys::default().path(FILE);
    fleet_join::write_durably(&file, &serde_json::to_vec(&users)?, 0o600)
        .with_context(|| format!("could not write {}", file.display()))
}

fn load(file: &Path) -> Result<Users> {
    match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Users::default()),
        read => Ok(serde_json::from_slice(&read?)?),
    }
}

impl Api {
    /// Returns the role and settings of this connection's user, or `None` for any other client. Fails if the user's
    /// access has ended.
    pub(crate) async fn user(&self) -> Result<Option<NewUser>, String> {
        let Some(caller) = &self.caller else { return Ok(None) };
        let Caller { name, issued, .. } = &**caller;
        let roots = self.roots();
        let is_active =
            |users: &Users| users.present.get(&issued.serial).is_some_and(|it| it.is_active(&roots, now()));
        let mut users = self.access.users.subscribe();
        let is_decided = |users: &Users| is_active(users) || users.removed.contains(&issued.serial);
        // If the wait times out, decide with this machine's current copy of the users.
        drop(timeout(NEWS_TIMEOUT, users.wait_for(is_decided)).await);
        let users = users.borrow();
        match users.present.get(&issued.serial) {
            Some(user) if is_active(&users) && now() <= issued.valid_until => Ok(Some(user.terms.clone())),
            Some(_) => Err(format!("the credential of user `{name}` has ended: ask for a new token")),
            None if users.removed.contains(&issued.serial) => Err(format!("user `{name}` was removed")),
            None => {
                Err(format!("this machine does not know user `{name}`: it may be cut off from the store"))
            }
        }
    }

    /// Waits until the user on this connection loses access. Never returns if the client is not a user.
    pub(crate) async fn until_user_ends(&self) {
        if self.caller.is_none() {
            return std::future::pending().await;
        }
        let mut users = self.access.users.subscribe();
        // A connection can outlive its session, after which this copy of the users is no longer kept up to date.
        while self.user().await.is_ok() && !self.access.is_abandoned.load(Ordering::Relaxed) {
            let _ = timeout(RECHECK_INTERVAL, users.changed()).await;
        }
    }

    fn roots(&self) -> Vec<String> {
        self.identity().map(|identity| identity.roots.to_vec()).unwrap_or_default()
    }

    /// Reads the user list from the store and updates this machine's copy. Returns the list and its revision.
    pub(crate) async fn read_users(&self) -> Result<(Users, i64)> {
        let Some(pair) = self.registry.client().get(KEY).await? else { return Ok((Users::default(), 0)) };
        let stored: Users =
            serde_json::from_slice(&pair.value).with_context(|| format!("the key {KEY} is damaged"))?;
        self.access.learn(stored.clone());
        Ok((stored, pair.mod_revision))
    }

    /// Applies `change` to the list of users in the store. The inner error is the one that `change` returned.
    pub(crate) async fn change_users<T>(
        &self,
        change: impl Fn(&mut Users) -> Result<T, String>,
    ) -> Result<Result<T, String>> {
        for _ in 0..ATTEMPTS {
            let (stored, revision) = self.read_users().await?;
            let before = self.access.users.borrow().clone();
            let mut users = before.clone();
            let outcome = change(&mut users);
            if outcome.is_err() || users == stored {
                return Ok(outcome);
            }
            let mut writes = vec![op::put(KEY, serde_json::to_vec(&users)?)];
            for (id, user) in before.present.iter().filter(|(id, _)| users.removed.contains(*id)) {
                let issued = Issued { serial: id.clone(), valid_until: user.valid_until };
                writes.push(op::put(format!("{REVOKED}{id}"), serde_json::to_vec(&issued)?));
            }
            let txn = Txn::new().when([compare::modified_at(KEY, revision)]).then(writes);
            if self.registry.client().txn(txn).await?.succeeded {
                self.access.learn(users);
                return Ok(outcome);
            }
        }
        bail!("too many users are being changed at once; try again")
    }

    /// Forgets the present users and removes their ssh keys, unless these are the only way to log in. The users do not
    /// count as removed, because this machine may join again and would then spread that.
    pub(crate) async fn forget_users(&self) -> Result<()> {
        let Some(file) = self.access.file.clone() else { return Ok(()) };
        let mut written = self.access.written.lock().await;
        let mut users = self.access.users.borrow().clone();
        if users.present.is_empty() || !ssh::has_other_login()? {
            return Ok(());
        }
        users.present.clear();
        let json = serde_json::to_vec(&users)?;
        let write = move || {
            ssh::revoke_all()?;
            fleet_join::write_durably(&file, &json, 0o600)
                .with_context(|| format!("could not write {}", file.display()))
        };
        tokio::task::spawn_blocking(write).await??;
        self.access.users.send_replace(users.clone());
        written.users = users;
        tracing::warn!(
            "this machine was removed from its cluster, whose administrators can no longer log in"
        );
        Ok(())
    }

    /// Brings the copy on disk and the administrators' ssh keys up to date.
    pub(crate) async fn write_users(&self) -> Result<()> {
        let Some(file) = self.access.file.clone() else { return Ok(()) };
        let mut written = self.access.written.lock().await;
        let users = self.access.users.borrow().clone();
        if users.is_unused() {
            return Ok(());
        }
        let is_saved = users == written.users;
        let account = written.account.clone();
        let roots = self.roots();
        let write = move || {
            let authorized = ssh::authorize(&users, &roots, account.as_deref());
            if !is_saved {
                fleet_join::write_durably(&file, &serde_json::to_vec(&users)?, 0o600)
                    .with_context(|| format!("could not write {}", file.display()))?;
            }
            anyhow::Ok((users, authorized))
        };
        let (users, authorized) = tokio::task::spawn_blocking(write).await??;
        written.users = users;
        authorized
    }
}

/// A guard that ends the users' connections when it is dropped.
struct Keeper {
    api: Api,
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.api.access.is_abandoned.store(true, Ordering::Relaxed);
    }
}

/// Keeps this machine's user list, and the files derived from it, in sync with the store. Also writes the audit log.
/// Runs until it is cancelled.
pub(crate) async fn keep(api: Api) {
    let keeper = Keeper { api };
    let api = &keeper.api;
    let following = async {
        loop {
            if let Err(error) = follow(api).await {
                tracing::debug!(error = %format!("{error:#}"), "users are not known; trying again");
            }
            sleep(RETRY_DELAY).await;
        }
    };
    let with_store = async {
        tokio::join!(following, audit::keep(api));
    };
    tokio::join!(api.format.clone().guard(with_store), keep_files(api), reports::keep(api));
}

async fn follow(api: &Api) -> Result<()> {
    let client = api.registry.client();
    let account_key = format!("{}{}", ssh::ACCOUNTS, api.machine);
    let (_, mut users) = client.read_and_watch(WatchOptions::key(KEY)).await?;
    let (_, mut accounts) = client.read_and_watch(WatchOptions::key(account_key.clone())).await?;
    loop {
        if api.signer().signs() {
            // This empty change writes back any user data that a restore has removed from the store.
            api.change_users(|_| Ok(())).await?.map_err(anyhow::Error::msg)?;
        } else {
            api.read_users().await?;
        }
        if let Some(pair) = client.get(account_key.clone()).await? {
            api.access.written.lock().await.account = Some(String::from_utf8_lossy(&pair.value).into_owned());
        }
        tokio::select! {
            changed = users.next() => drop(changed?),
            changed = accounts.next() => drop(changed?),
        }
    }
}

async fn keep_files(api: &Api) {
    let mut users = api.access.users.subscribe();
    let mut reported = None;
    // `api` holds the sender, so the channel cannot close.
    while users.wait_for(|users| !users.is_unused()).await.is_ok() {
        let error = api.write_users().await.err().map(|error| format!("{error:#}"));
        if error.is_some() && error != reported {
            tracing::warn!(error, "the users' files are not up to date");
        }
        reported = error;
        let _ = timeout(RECHECK_INTERVAL, users.changed()).await;
    }
}
