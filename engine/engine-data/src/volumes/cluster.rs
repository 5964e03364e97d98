//! Stores which volumes belong to a cluster, and performs the swarm agent's changes to them.
//!
//! | path below `volumes/` | content |
//! | --- | --- |
//! | `NAME/claim.json` | the volume's mark, and the services that use it |
//! | `.cluster/staging/NAME/_data` | a copy that is being filled |
//! | `.cluster/set-aside/SECONDS-RANDOM-NAME/` | a superseded volume, with the time at which it was set aside |
//! | `.cluster/trash/` | directories that are being deleted |
//! | `.cluster/removed.json` | the marks of volumes that users have removed |
//!
//! A volume's files, description and claim share one directory, so one rename installs or removes them together.
//! `.cluster` is below `volumes/` because that may be a filesystem of its own. Engines up to 0.5.0 delete any directory
//! there that has no `volume.json`, but keep one whose `volume.json` they cannot read, so `.cluster` has such a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use engine_core::timestamp::Nanos;
use engine_core::{Error, Result, mounts, names};
use engine_host::{clock, random};
use engine_image::dirfd::remove_tree;
use engine_node_api::volumes::{Change, Claim, Held, Holdings, Mark};

use super::{Entry, Table, Volume, VolumeError, Volumes, check_options};
use crate::durable::{self, Survive};

pub(super) const DIRECTORY: &str = ".cluster";
const CLAIM: &str = "claim.json";
const REMOVED: &str = "removed.json";
const STAGING: &str = "staging";
const SET_ASIDE: &str = "set-aside";
const TRASH: &str = "trash";

/// How long a directory that was set aside is kept.
const KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
/// How many removed marks are remembered. The list grows only while no agent runs.
const REMOVED_LIMIT: usize = 1000;
const SECOND: Nanos = 1_000_000_000;

/// What a [`Change`] did to the volume's name, for the engine's events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changed {
    pub was_removed: bool,
    pub was_created: bool,
}

impl Volumes {
    /// Returns the names of the services that mount a volume, according to its claim.
    pub fn services(&self, name: &str) -> BTreeSet<String> {
        let all = self.table();
        all.claim(name).map(|claim| claim.users.clone()).unwrap_or_default()
    }

    /// Lists the volumes that have a name or a claim, or are among `also`. A claimed volume whose directory was deleted
    /// behind the engine's back is left out. Blocking.
    pub fn holdings(&self, also: &BTreeSet<&str>) -> io::Result<Holdings> {
        let mut holdings = Holdings::default();
        let all = self.table();
        for (name, Entry { volume, claim, .. }) in &all.entries {
            if volume.anonymous && claim.is_none() && !also.contains(name.as_str()) {
                continue;
            }
            if claim.is_some() && is_deleted(&self.data_dir(name)) {
                continue;
            }
            let mut held = Held::default();
            held.claim.clone_from(claim);
            held.path = self.data_dir(name);
            held.labels = volume.labels.clone().unwrap_or_default();
            held.options = volume.options.clone().unwrap_or_default();
            held.is_anonymous = volume.anonymous;
            holdings.volumes.insert(name.clone(), held);
        }
        // A removal is noted before it happens, and may have been interrupted.
        let is_gone = |mark: &&Mark| all.entries.keys().all(|name| all.mark(name) != Some(*mark));
        holdings.removed = all.removed.iter().filter(is_gone).cloned().collect();
        drop(all);
        holdings.staging = self.names_in(STAGING)?;
        for name in self.names_in(SET_ASIDE)? {
            let claim = read_claim(&self.cluster_dir(SET_ASIDE).join(name));
            holdings.set_aside.extend(claim.map(|claim| claim.mark));
        }
        Ok(holdings)
    }

    /// Returns a staging directory, which is created if it does not exist. Blocking.
    pub fn stage(&self, staging: &str) -> Result<PathBuf> {
        let path = self.staging_dir(staging)?.join("_data");
        let _table = self.table();
        let created = self.prepare(STAGING).and_then(|_| fs::create_dir_all(&path));
        created.map_err(|error| Error::internal(format!("could not create {}: {error}", path.display())))?;
        Ok(path)
    }

    /// Performs a change. `stopped` holds the containers that the caller keeps from running. Any other container that
    /// mounts the volume prevents changes to its directory. Call [`Volumes::sweep`] afterwards. Blocking.
    pub fn change(&self, change: &Change, stopped: &BTreeSet<String>) -> Result<Changed> {
        let all = &mut *self.table();
        let mut changed = Changed::default();
        match change {
            Change::Reclaim { name, former, claim } if all.mark(name) == Some(former) => {
                self.claim(all, name, claim)?;
            }
            Change::Claim { name, claim } | Change::Reclaim { name, claim, .. } => {
                if all.mark(name).is_some_and(|mark| *mark != claim.mark) {
                    return Err(Error::bad(format!("volume {name} already has another mark")));
                }
                self.claim(all, name, claim)?;
            }
            Change::Install { name, claim, .. } if all.mark(name) == Some(&claim.mark) => {}
            Change::Install { name, staging, claim, labels, is_anonymous } => {
                let volume = Volume {
                    name: name.clone(),
                    created: clock::now(),
                    labels: (!labels.is_empty()).then(|| labels.clone()),
                    options: None,
                    anonymous: *is_anonymous,
                };
                changed.was_removed = all.entries.contains_key(name);
                self.install(all, staging, volume, claim, stopped)?;
                changed.was_created = true;
            }
            Change::SetAside { name, mark } if all.mark(name) != Some(mark) => {}
            Change::SetAside { name, .. } => {
                self.set_aside(all, name, stopped)?;
                changed.was_removed = true;
            }
            Change::SetOptions { name, options } => self.set_options(all, name, options, stopped)?,
            Change::ForgetRemoval { mark } => {
                let rest = all.removed.iter().filter(|other| *other != mark).cloned().collect();
                self.store_removed(all, rest)?;
            }
            Change::DeleteStaging { staging } => self.discard(&self.staging_dir(staging)?)?,
            _ => return Err(Error::bad("this engine does not know that change of a volume")),
        }
        Ok(changed)
    }

    /// Lets users remove all volumes again and discards the staging directories, because the machine has left its swarm.
    /// The marks stay, so that the swarm recognises its volumes if the machine rejoins. Blocking.
    pub fn lapse_claims(&self) -> Result<()> {
        let all = &mut *self.table();
        let claims =
            all.entries.iter().filter_map(|(name, entry)| Some((name.clone(), entry.claim.clone()?)));
        let mut results = Vec::new();
        for (name, mut claim) in Vec::from_iter(claims) {
            claim.users.clear();
            claim.has_lapsed = true;
            results.push(self.claim(all, &name, &claim));
        }
        results.push(self.discard(&self.cluster_dir(STAGING)).map_err(Error::from));
        results.into_iter().collect()
    }

    /// Deletes what was discarded, and what was set aside more than a week before `now`. Returns the time until the next
    /// directory expires. Blocking.
    pub fn sweep(&self, now: Nanos) -> io::Result<Option<Duration>> {
        let mut waits = Vec::new();
        for name in self.names_in(SET_ASIDE)? {
            // A directory with another kind of name was put there by a user.
            let Some(Ok(seconds)) = name.split('-').next().map(str::parse::<u32>) else { continue };
            let age = u64::try_from(now / SECOND - i64::from(seconds)).unwrap_or(0);
            let path = self.cluster_dir(SET_ASIDE).join(name);
            match KEPT.saturating_sub(Duration::from_secs(age)) {
                Duration::ZERO => {
                    tracing::info!(path = %path.display(), "deleting a volume that was set aside a week ago");
                    self.discard(&path)?;
                }
                wait => waits.push(wait),
            }
        }
        let trash = self.cluster_dir(TRASH);
        let results = Vec::from_iter(self.names_in(TRASH)?.iter().map(|name| remove_tree(trash.join(name))));
        results.into_iter().collect::<io::Result<()>>()?;
        Ok(waits.into_iter().min())
    }

    fn claim(&self, all: &mut Table, name: &str, claim: &Claim) -> Result<()> {
        let entry = all.entries.get_mut(name).ok_or_else(|| VolumeError::Missing(name.to_owned()))?;
        if entry.claim.as_ref() != Some(claim) {
            let path = self.root.join(name).join(CLAIM);
            durable::write(&path, claim, Survive::PowerCut).map_err(unwritten(name))?;
            entry.claim = Some(claim.clone());
            entry.created_for = None;
        }
        Ok(())
    }

    /// A crash between the two renames leaves the name free and the staging directory complete, so the agent's next
    /// request finishes the work.
    fn install(
        &self,
        all: &mut Table,
        staging: &str,
        volume: Volume,
        claim: &Claim,
        stopped: &BTreeSet<String>,
    ) -> Result<()> {
        let name = &volume.name.clone();
        mounts::check_volume_name(name).map_err(Error::bad)?;
        let is_newer = |mark: &Mark| mark.id == claim.mark.id && mark.generation > claim.mark.generation;
        if all.mark(name).is_some_and(is_newer) {
            return Err(Error::bad(format!("volume {name} is newer than the copy that was to replace it")));
        }
        let from = self.staging_dir(staging)?;
        if !from.join("_data").is_dir() {
            return Err(Error::bad(format!("the copy of volume {name} in {} is gone", from.display())));
        }
        durable::write(&from.join("volume.json"), &volume, Survive::PowerCut).map_err(unwritten(name))?;
        durable::write(&from.join(CLAIM), claim, Survive::PowerCut).map_err(unwritten(name))?;
        let to = self.root.join(name);
        // The directory may also exist without an entry, if its description is unreadable.
        if to.exists() {
            self.set_aside(all, name, stopped)?;
        }
        fs::rename(&from, &to).map_err(unwritten(name))?;
        all.entries.insert(name.clone(), Entry { volume, claim: Some(claim.clone()), ..Entry::default() });
        tracing::info!(volume = %name, generation = claim.mark.generation, "volume installed");
        Ok(sync_parents(&from, &to).map_err(unwritten(name))?)
    }

    fn set_aside(&self, all: &mut Table, name: &str, stopped: &BTreeSet<String>) -> Result<()> {
        self.detach(all, name, stopped)?;
        let from = self.root.join(name);
        // Volume names are ASCII, and may be as long as a file name.
        let unique = format!("{}-{:.8}-{name:.200}", clock::now() / SECOND, random::id());
        let to = self.prepare(SET_ASIDE).map_err(unwritten(name))?.join(unique);
        fs::rename(&from, &to).map_err(unwritten(name))?;
        all.entries.remove(name);
        tracing::warn!(volume = %name, path = %to.display(), "superseded volume set aside for 7 days");
        Ok(sync_parents(&from, &to).map_err(unwritten(name))?)
    }

    fn set_options(
        &self,
        all: &mut Table,
        name: &str,
        options: &BTreeMap<String, String>,
        stopped: &BTreeSet<String>,
    ) -> Result<()> {
        let old = &all.entries.get(name).ok_or_else(|| VolumeError::Missing(name.to_owned()))?.volume;
        let volume = Volume { options: Some(options.clone()), ..old.clone() };
        if volume == *old {
            return Ok(());
        }
        check_options(&volume)?;
        // Look before `detach`, so that the lasting obstacle is reported first.
        if !old.has_filesystem() && fs::read_dir(self.data_dir(name))?.next().is_some() {
            return Err(Error::bad(format!("volume {name} holds data on this machine")));
        }
        self.detach(all, name, stopped)?;
        let path = self.root.join(name).join("volume.json");
        durable::write(&path, &volume, Survive::PowerCut).map_err(unwritten(name))?;
        all.entries.entry(name.to_owned()).or_default().volume = volume;
        tracing::info!(volume = %name, "the volume's options were changed");
        Ok(())
    }

    /// Fails unless no container can be using the volume's directory, and no filesystem is mounted on it.
    fn detach(&self, all: &Table, name: &str, stopped: &BTreeSet<String>) -> Result<()> {
        if let Some(running) = all.containers_of(name).iter().find(|id| !stopped.contains(*id)) {
            let id = names::short(running);
            return Err(Error::conflict(format!(
                "volume {name} is in use by the running container {id}; stop it with `docker stop {id}`"
            )));
        }
        if all.entries.get(name).is_some_and(|entry| entry.volume.has_filesystem()) {
            let target = self.data_dir(name);
            self.mounts.remove_mount_point(&target).map_err(|_| {
                Error::conflict(format!("a filesystem is still mounted on {}", target.display()))
            })?;
            fs::create_dir_all(&target).map_err(unwritten(name))?;
        }
        Ok(())
    }

    /// Notes that a user is removing a volume, if it has a mark.
    pub(super) fn note_removal(&self, all: &mut Table, name: &str) {
        let Some(mark) = all.mark(name) else { return };
        let mut removed = all.removed.clone();
        removed.push(mark.clone());
        removed.drain(..removed.len().saturating_sub(REMOVED_LIMIT));
        // The removal goes on, because it may be what frees a full disk.
        if let Err(error) = self.store_removed(all, removed.clone()) {
            tracing::warn!(volume = %name, %error, "could not store that the volume was removed on purpose");
            all.removed = removed;
        }
    }

    fn store_removed(&self, all: &mut Table, removed: Vec<Mark>) -> io::Result<()> {
        durable::write(&self.prepare("")?.join(REMOVED), &removed, Survive::PowerCut)?;
        all.removed = removed;
        Ok(())
    }

    /// Moves a directory to the trash, which is quick and frees its name.
    fn discard(&self, path: &Path) -> io::Result<()> {
        if !path.exists() {
            return Ok(());
        }
        fs::rename(path, self.prepare(TRASH)?.join(random::id()))
    }

    /// Returns a directory in `.cluster`. Creates `.cluster` with all its directories on first use, so that a full disk
    /// later prevents no clean-up.
    fn prepare(&self, part: &str) -> io::Result<PathBuf> {
        for directory in [STAGING, SET_ASIDE, TRASH] {
            fs::create_dir_all(self.cluster_dir(directory))?;
        }
        let notice = self.cluster_dir("volume.json");
        if !notice.exists() {
            let text = "This directory is not a volume. It holds copies of a cluster's volumes.";
            durable::write_new(&notice, &text, &[], &[&self.root])?;
        }
        Ok(self.cluster_dir(part))
    }

    fn cluster_dir(&self, part: &str) -> PathBuf {
        self.root.join(DIRECTORY).join(part)
    }

    fn staging_dir(&self, staging: &str) -> Result<PathBuf> {
        if !names::is_valid(staging) {
            return Err(Error::bad(format!("{staging:?} is not a valid name of a staging directory")));
        }
        Ok(self.cluster_dir(STAGING).join(staging))
    }

    fn names_in(&self, part: &str) -> io::Result<BTreeSet<String>> {
        match fs::read_dir(self.cluster_dir(part)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        }
    }
}

impl Table {
    pub(super) fn claim(&self, name: &str) -> Option<&Claim> {
        self.entries.get(name)?.claim.as_ref()
    }

    fn mark(&self, name: &str) -> Option<&Mark> {
        self.claim(name).map(|claim| &claim.mark)
    }
}

pub(super) fn is_deleted(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Reads the claim in a volume's directory. With an unreadable claim, the volume counts as unmarked, so that the
/// cluster's tasks do not start on it.
pub(super) fn read_claim(directory: &Path) -> Option<Claim> {
    read_or_log(&directory.join(CLAIM))
}

/// Reads the marks of removed volumes.
pub(super) fn read_removed(root: &Path) -> Vec<Mark> {
    read_or_log(&root.join(DIRECTORY).join(REMOVED)).unwrap_or_default()
}

fn read_or_log<T: serde::de::DeserializeOwned>(path: &Path) -> Option<T> {
    durable::read(path).unwrap_or_else(|error| {
        tracing::error!(path = %path.display(), %error, "unreadable file is ignored");
        None
    })
}

/// Makes a rename survive a power cut.
fn sync_parents(from: &Path, to: &Path) -> io::Result<()> {
    [to, from].into_iter().filter_map(Path::parent).try_for_each(|parent| File::open(parent)?.sync_all())
}

fn unwritten(name: &str) -> impl FnOnce(io::Error) -> VolumeError {
    move |source| VolumeError::Write { name: name.to_owned(), source }
}

#[cfg(test)]
mod tests;
