//! The request that a manager has stored, and the steps that perform it. Each step can be repeated, and leaves the
//! manager able to boot: kvd starts with either the whole old store or the whole new store.
//!
//! A manager has at most one request, and a newer one replaces it. Every file that a request leaves names its id.

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use super::{DIRECTORY, FORMER_VARIABLES, Request, SNAPSHOT_VARIABLE};
use crate::hosted::keys::Keys;
use crate::hosted::{services, settings, stores};
use crate::state::{remove, write};

/// The file that holds the stored request.
pub const FILE: &str = "/var/lib/kv-restore/request.json";
/// How long a request that no manager has begun is kept, in seconds. It allows for delivering a large snapshot to the
/// remaining managers.
const EXPIRY: i64 = 6 * 3600;

/// A stored request.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Pending {
    pub request: Request,
    /// The id of the member that this manager had when it got the request.
    replaces: Option<u64>,
    /// When the request arrived, in seconds since 1970.
    received: i64,
    /// Whether any manager is known to have begun. From then on, the request is performed whatever else happens.
    is_begun: bool,
}

/// What the other managers' stores show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Peers {
    /// One of them has the request's store.
    Begun,
    /// All of them answer, with another store.
    NotBegun,
    /// None of those that answer has the request's store.
    Unknown,
}

/// What a manager does next about a request that it has not begun.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Begin,
    Discard,
}

impl Pending {
    /// Stores a request and its snapshot, in place of any earlier request. `now` is in seconds since 1970.
    ///
    /// # Errors
    /// Fails without touching the store if the input is incomplete, or cannot be written.
    pub fn receive(request: Request, snapshot: &[u8], now: i64) -> Result<()> {
        let is_id = !request.id.is_empty() && request.id.bytes().all(|byte| byte.is_ascii_hexdigit());
        ensure!(is_id && request.members.contains_key(&request.name), "the request is not valid");
        ensure!(kv_snapshot::is_intact(snapshot), "the snapshot is damaged or cut short");
        let earlier = Self::load().ok().flatten();
        create_directory(DIRECTORY)?;
        fleet_join::write_durably(&request.snapshot(), snapshot, 0o600)
            .with_context(|| format!("could not write {}", request.snapshot().display()))?;
        Self { is_begun: request.is_first, request, replaces: stores::own_member(), received: now }.save()?;
        // kvd still needs the snapshot of a request that has replaced the store.
        earlier.filter(|it| !it.has_replaced_store()).map_or(Ok(()), |it| remove(&it.request.snapshot()))
    }

    /// Returns the stored request, if there is one.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is damaged.
    pub fn load() -> Result<Option<Self>> {
        match fs::read(FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => Ok(Some(serde_json::from_slice(&read?).with_context(|| format!("{FILE} is damaged"))?)),
        }
    }

    /// Returns whether this manager is bound to perform the request.
    #[must_use]
    pub fn is_begun(&self) -> bool {
        self.is_begun
    }

    /// Returns whether the old store has been moved aside.
    #[must_use]
    pub fn has_replaced_store(&self) -> bool {
        self.request.replaced().exists()
    }

    /// Returns the addresses of the new store's other members.
    pub fn peers(&self) -> impl Iterator<Item = IpAddr> {
        let others = self.request.members.iter().filter(|(name, _)| **name != self.request.name);
        others.map(|(_, address)| IpAddr::from(*address))
    }

    /// Begins or discards the request if what the other managers show calls for it.
    ///
    /// # Errors
    /// Fails if the decision cannot be stored.
    pub fn follow(mut self, peers: Peers, now: i64) -> Result<()> {
        match self.decide(peers, stores::own_member(), now) {
            Step::Wait => Ok(()),
            Step::Begin => {
                self.is_begun = true;
                self.save()
            }
            Step::Discard => {
                tracing::info!(id = %self.request.id, "the request to restore the store is obsolete");
                remove(Path::new(FILE)).and(remove(&self.request.snapshot()))
            }
        }
    }

    fn decide(&self, peers: Peers, own_member: Option<u64>, now: i64) -> Step {
        // The machine has been demoted or has joined again since it got the request.
        let is_obsolete = self.replaces.is_some() && own_member != self.replaces;
        match peers {
            _ if is_obsolete => Step::Discard,
            Peers::Begun => Step::Begin,
            Peers::NotBegun if now - self.received > EXPIRY => Step::Discard,
            Peers::NotBegun | Peers::Unknown => Step::Wait,
        }
    }

    /// Stops kvd, moves its data aside, and starts it with the snapshot. Nothing on this machine may use the store
    /// meanwhile, because a manager that finds itself without data joins the old store again.
    ///
    /// # Errors
    /// Fails if a file cannot be written, or kvd's service does not obey.
    pub async fn replace_store(&self) -> Result<()> {
        if !self.has_replaced_store() {
            services::stop_store().await?;
            let lists = Keys::default().path("crl.pem");
            crate::rules::write(&lists, &self.request.revocations)?;
            // kvd ignores these settings as long as it has the old data.
            settings::edit_store(&FORMER_VARIABLES, &self.request.store_settings())?;
            let replaced = self.request.replaced();
            create_directory(services::STORE)?;
            rename_durably(Path::new(services::STORE), &replaced)
                .with_context(|| format!("could not move the store to {}", replaced.display()))?;
        }
        create_directory(services::STORE)?;
        services::start_store().await
    }

    /// Deletes the request once the new store has a quorum. Of the replaced stores that a workstation has copied, only
    /// the latest is kept.
    ///
    /// # Errors
    /// Fails if a file cannot be written or deleted.
    pub fn finish(self) -> Result<()> {
        settings::edit_store(&[SNAPSHOT_VARIABLE], &[])?;
        // The request goes first. Without the replaced store's name, it would be performed a second time.
        remove(Path::new(FILE))?;
        File::open(DIRECTORY)
            .and_then(|it| it.sync_all())
            .with_context(|| format!("could not sync {DIRECTORY}"))?;
        if self.request.is_copied {
            remove(&previous())?;
            rename_durably(&self.request.replaced(), &previous())
                .context("could not keep the replaced store")?;
        }
        let files = fs::read_dir(DIRECTORY).with_context(|| format!("could not read {DIRECTORY}"))?;
        let is_needed =
            |path: &Path| Self::load().ok().flatten().is_some_and(|it| it.request.snapshot() == path);
        files
            .flatten()
            .map(|file| file.path())
            .filter(|path| path.extension().is_some_and(|it| it == "db") && !is_needed(path))
            .try_for_each(|path| remove(&path))
    }

    fn save(&self) -> Result<()> {
        write(Path::new(FILE), &serde_json::to_string(self)?)
    }
}

/// Locks the stored request against other processes until the returned file is closed. Hold the lock from
/// [`Pending::load`] until the request is changed, or a newer request could be overwritten.
///
/// # Errors
/// Fails if the directory cannot be created or locked.
pub fn lock() -> Result<File> {
    create_directory(DIRECTORY)?;
    let locked = File::open(DIRECTORY).and_then(|directory| directory.lock().map(|()| directory));
    locked.with_context(|| format!("could not lock {DIRECTORY}"))
}

/// Returns the path of the store that the last restore or recovery replaced.
#[must_use]
pub fn previous() -> PathBuf {
    Path::new(DIRECTORY).join("previous")
}

/// Creates a directory that only root may enter, unless it exists.
fn create_directory(path: &str) -> Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .with_context(|| format!("could not create {path}"))
}

fn rename_durably(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::rename(from, to)?;
    [from, to].into_iter().filter_map(Path::parent).try_for_each(|parent| File::open(parent)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_waits_for_the_first_manager_and_ends_with_the_store_that_it_was_for() {
        let pending =
            |replaces| Pending { request: Request::default(), replaces, received: 0, is_begun: false };
        let late = EXPIRY + 1;
        for (case, replaces, peers, own_member, now, expected) in [
            ("the delivery continues", Some(1), Peers::NotBegun, Some(1), 60, Step::Wait),
            ("the first has begun", Some(1), Peers::Begun, Some(1), 60, Step::Begin),
            ("this manager was off for long", Some(1), Peers::Begun, Some(1), late, Step::Begin),
            ("the first may have begun", Some(1), Peers::Unknown, Some(1), late, Step::Wait),
            ("the delivery was interrupted", Some(1), Peers::NotBegun, Some(1), late, Step::Discard),
            ("it has joined again", Some(1), Peers::Begun, Some(2), 60, Step::Discard),
            ("it was demoted", Some(1), Peers::Begun, None, 60, Step::Discard),
            ("it had lost its data", None, Peers::Begun, Some(2), 60, Step::Begin),
        ] {
            assert_eq!(pending(replaces).decide(peers, own_member, now), expected, "{case}");
        }
    }
}
