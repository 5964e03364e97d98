//! Decides the changes that bring the engine's volumes in line with the cluster's records. This module does no I/O.

use std::collections::BTreeSet;

use engine_node_api::volumes::{Change, Claim, Held, Holdings, Mark};
use swarm_api::Labels;
use swarm_api::volumes::{KUBERNETES_PREFIX, Origin, Phase, Transfer, Volume};

use super::Records;

const STAGING_PREFIX: &str = "transfer-";

/// What one machine knows about volumes.
pub(super) struct View<'a> {
    pub(super) machine: &'a str,
    pub(super) records: &'a Records,
    pub(super) holdings: &'a Holdings,
}

impl View<'_> {
    /// Returns the records of this machine's volumes.
    pub(super) fn own(&self) -> impl Iterator<Item = &Volume> {
        self.records.values().filter(|volume| volume.machine == self.machine)
    }
}

pub(super) fn mark(volume: &Volume) -> Mark {
    Mark::new(&volume.id, volume.generation)
}

/// Whether a volume's driver options name the device of a replicated volume.
pub(super) fn is_device(options: &Labels) -> bool {
    options.get("device").is_some_and(|device| device.starts_with(replication_core::DEVICES))
}

pub(super) fn phase(volume: &Volume) -> Option<Phase> {
    volume.transfer.as_ref().map(|transfer| transfer.phase)
}

/// Returns the changes, which do not depend on each other.
pub(super) fn changes(view: &View<'_>) -> Vec<Change> {
    let mut changes = Vec::from_iter(view.own().filter_map(|volume| take_over(view, volume)));
    let taken: BTreeSet<String> = changes.iter().filter_map(Change::volume).map(str::to_owned).collect();
    for (name, held) in view.holdings.volumes.iter().filter(|(name, _)| !taken.contains(*name)) {
        changes.extend(held.claim.as_ref().and_then(|claim| follow_record(view, name, claim)));
    }
    let replaced = |name: &String| {
        let is_replacement =
            |change: &&Change| matches!(change, Change::Install { .. } | Change::SetAside { .. });
        changes.iter().filter(is_replacement).any(|change| change.volume() == Some(name))
    };
    let directories = view.holdings.volumes.iter().filter(|(name, _)| name.starts_with(KUBERNETES_PREFIX));
    let closures =
        directories.filter(|(name, _)| !replaced(name)).filter_map(|it| open_or_close(view, it.0, it.1));
    changes.extend(Vec::from_iter(closures));
    for removed in &view.holdings.removed {
        if !view.own().any(|volume| mark(volume) == *removed) {
            changes.push(Change::ForgetRemoval { mark: removed.clone() });
        }
    }
    let needed: BTreeSet<String> = view.records.values().filter_map(|it| needed_staging(view, it)).collect();
    for staging in view.holdings.staging.difference(&needed) {
        if staging.starts_with(STAGING_PREFIX) {
            changes.push(Change::DeleteStaging { staging: staging.clone() });
        }
    }
    changes
}

/// Returns the change that gives a record of this machine its directory, if it lacks one and may get one.
fn take_over(view: &View<'_>, volume: &Volume) -> Option<Change> {
    let name = volume.name.clone();
    let held = view.holdings.volumes.get(&name);
    if held.and_then(Held::mark) == Some(&mark(volume)) {
        return None;
    }
    let claim = Claim::new(mark(volume), volume.users.clone());
    if let Some(transfer) = volume.transfer.as_ref().filter(|it| it.phase == Phase::Installing) {
        return Some(Change::Install {
            name,
            staging: staging_name(transfer, volume),
            claim,
            labels: volume.labels.clone(),
            is_anonymous: volume.replica.is_some(),
        });
    }
    match &held?.claim {
        // The entry is left over from a replicated volume of this name.
        None if volume.origin == Origin::New && is_device(&held?.options) => {
            Some(Change::SetOptions { name, options: Labels::new() })
        }
        None if matches!(volume.origin, Origin::New | Origin::Adopted) => Some(Change::Claim { name, claim }),
        // The leader does not take an unknown id from a worker.
        Some(old) if volume.origin == Origin::Adopted && !view.records.contains_key(&old.mark.id) => {
            Some(Change::Reclaim { name, former: old.mark.clone(), claim })
        }
        // A user has made the cluster forget the volume, so that its services start on an empty one. That cannot be
        // concluded from a claim of an earlier membership, which the leader may just not have seen in time.
        Some(old) if volume.origin == Origin::New && !old.has_lapsed => {
            let is_forgotten = !view.records.contains_key(&old.mark.id);
            is_forgotten.then(|| Change::SetAside { name, mark: old.mark.clone() })
        }
        _ => None,
    }
}

/// Returns the change that a marked directory needs because its record has changed or is gone.
fn follow_record(view: &View<'_>, name: &str, claim: &Claim) -> Option<Change> {
    let name = name.to_owned();
    let mut wanted = claim.clone();
    match view.records.get(&claim.mark.id) {
        Some(volume) if volume.machine == view.machine => {
            wanted.users.clone_from(&volume.users);
            wanted.has_lapsed = false;
        }
        // The old copy stays as it is until the other machine has installed the new one.
        Some(volume) if volume.generation > claim.mark.generation => {
            let is_superseded = phase(volume) != Some(Phase::Installing);
            return is_superseded.then(|| Change::SetAside { name, mark: claim.mark.clone() });
        }
        // This machine was removed while it installed the volume, and the cluster went back to the older copy. The next
        // transfer to this machine may have the same generation, and must not find its work done.
        Some(volume) if needed_staging(view, volume).is_some() => {
            return Some(Change::SetAside { name, mark: claim.mark.clone() });
        }
        _ => wanted.users.clear(),
    }
    (wanted != *claim).then_some(Change::Claim { name, claim: wanted })
}

/// Keeps pods from mounting a directory of Kubernetes from the phase `Stopping` on. If the volume has left, its
/// directory stays as it is until it is set aside.
fn open_or_close(view: &View<'_>, name: &str, held: &Held) -> Option<Change> {
    let is_closed = match view.records.values().find(|volume| volume.name == name) {
        Some(volume) if volume.machine != view.machine => return None,
        volume => matches!(volume.and_then(phase), Some(Phase::Stopping | Phase::Finishing)),
    };
    (is_closed != held.is_closed).then(|| Change::SetClosed { name: name.to_owned(), is_closed })
}

fn needed_staging(view: &View<'_>, volume: &Volume) -> Option<String> {
    let transfer = volume.transfer.as_ref()?;
    (transfer.to == view.machine && transfer.phase != Phase::Failed).then(|| staging_name(transfer, volume))
}

pub(super) fn staging_name(transfer: &Transfer, volume: &Volume) -> String {
    format!("{STAGING_PREFIX}{}-{}", transfer.id, volume.id)
}
