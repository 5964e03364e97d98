//! Checks what users and operators ask for, and returns the record that begins it.

use std::collections::BTreeSet;

use crate::leader::View;
use crate::{Cluster, Disk, Member, Phase, Record, Report, cluster};

/// With fewer managers, the loss of one machine can cost the store its quorum, and no copy could take over.
const MIN_MANAGERS: usize = 3;
/// How many replicated volumes a cluster can have.
pub const MAX_VOLUMES: u16 = 200;

/// Why a request is refused. Each message continues a sentence whose subject is the volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    #[error("needs three managers to decide which copy is current, and the cluster has {0}")]
    TooFewManagers(usize),
    #[error("needs a current host image with the kernel module drbd on every manager, and {0} has none")]
    OldManager(String),
    #[error("needs two machines for its copies, but {}", .0.join(", and "))]
    TooFewMachines(Vec<String>),
    #[error("would be one more than the {MAX_VOLUMES} replicated volumes that a cluster can have")]
    TooManyVolumes,
    #[error("has no copy on that machine")]
    NoCopy,
    #[error("cannot have a copy on {0}, which {1}")]
    Unsuitable(String, &'static str),
    #[error("cannot move while it {0}")]
    Waits(String),
    #[error("has the size {0}M, and cannot shrink")]
    Shrinks(u64),
    #[error("cannot grow to {0}M, because {1} has too little free space")]
    NoRoom(u64, String),
    #[error("has no complete copy on {0}, or that machine is not in contact")]
    Unusable(String),
    #[error("does not need a choice, because its current copy is in contact")]
    NotWaiting,
    #[error("has its only current copy on {0}")]
    LastCurrentCopy(String),
}

/// Checks that a cluster can have a replicated volume of this size. `home` is the machine that has its data now.
pub fn check_cluster(cluster: &Cluster, size: u64, home: Option<&str>) -> Result<(), RequestError> {
    let managers = cluster.values().filter(|machine| machine.is_manager).count();
    if managers < MIN_MANAGERS {
        return Err(RequestError::TooFewManagers(managers));
    }
    // A manager of an older release would, as the leader, take the volume for a local one.
    if let Some(manager) = cluster.values().find(|machine| machine.is_manager && !machine.is_capable) {
        return Err(RequestError::OldManager(manager.hostname.clone()));
    }
    if let Some(machine) = home.and_then(|home| cluster.get(home))
        && let Some(obstacle) = machine.obstacle(size)
    {
        return Err(RequestError::Unsuitable(machine.hostname.clone(), obstacle));
    }
    if cluster::candidates(cluster, size).len() < 2 {
        let obstacles =
            cluster.values().filter_map(|it| Some(format!("{} {}", it.hostname, it.obstacle(size)?)));
        return Err(RequestError::TooFewMachines(obstacles.collect()));
    }
    Ok(())
}

/// Returns the record of a new volume, without its ids. Its primary is on `home`, if that is a machine of the cluster.
/// `minors` are those of the existing records.
pub fn create(
    cluster: &Cluster,
    name: &str,
    size: u64,
    home: Option<&str>,
    minors: &BTreeSet<u16>,
) -> Result<Record, RequestError> {
    check_cluster(cluster, size, home)?;
    let minor = (0..MAX_VOLUMES).find(|minor| !minors.contains(minor)).ok_or(RequestError::TooManyVolumes)?;
    let mut candidates = cluster::candidates(cluster, size);
    candidates.sort_by_key(|(id, _)| Some(id.as_str()) != home);
    let [primary, secondary] =
        [0, 1].map(|rank| Member::new(candidates[rank].0, &candidates[rank].1.hostname, 1));
    let name = name.to_owned();
    Ok(Record { name, size, minor, generation: 1, primary, secondary, is_new: true, ..Record::default() })
}

/// Checks that a machine can be stopped or removed without taking down the volume's last current copy.
pub fn check_departure(view: View<'_>, machine: &str) -> Result<(), RequestError> {
    let record = view.record;
    let Some(member) = record.member(machine) else { return Ok(()) };
    let is_last = if *member == record.primary {
        !view.can_take_over()
    } else {
        let is_primary_intact = view.primary().is_some_and(|report| report.is_intact(&record.primary));
        record.phase != Phase::Alone && !(is_primary_intact && view.is_up(&record.primary))
    };
    if is_last && record.has_data() {
        return Err(RequestError::LastCurrentCopy(member.hostname.clone()));
    }
    Ok(())
}

/// Makes the copy on `machine` the primary although it may be stale. Returns the record, and a sentence that says what
/// will be lost. The operator must make sure that the other machine does not run, since it may be writing alone.
pub fn choose_copy(view: View<'_>, machine: &str) -> Result<(Record, String), RequestError> {
    let record = view.record;
    let former = record.former.as_ref().filter(|former| former.machine == machine);
    let chosen = record.member(machine).or(former).ok_or(RequestError::NoCopy)?;
    let other = record.peer(machine).unwrap_or(&record.primary);
    if !crate::status::wait(view).is_some_and(|wait| wait.allows_choice()) {
        return Err(RequestError::NotWaiting);
    }
    let is_usable = |report: &&Report| {
        report.device.disk == Disk::Consistent && !report.device.is_suspended && view.is_up(chosen)
    };
    let report = Report::of(view.reports, chosen).filter(is_usable);
    let report = report.ok_or_else(|| RequestError::Unusable(chosen.hostname.clone()))?;
    let mut next = if *chosen == record.primary { record.alone() } else { record.swapped() };
    next.primary = chosen.clone();
    next.former = None;
    next.generation = view.latest_generation() + 1;
    next.link = next.generation;
    next.primary.attachment.clone_from(&report.attachment);
    next.secondary.needs_rebuild = true;
    let extent = if former.is_some() || record.phase == Phase::Alone && *other == record.primary {
        format!("Every write since the copy on {} became stale is lost", chosen.hostname)
    } else {
        format!("Any write that reached only {} is lost", other.hostname)
    };
    Ok((next, format!("{extent}, and the copy on {} is erased.", other.hostname)))
}

/// Returns the record that makes the machines delete their copies. The caller checks that no service uses the volume.
pub fn remove(record: &Record) -> Record {
    Record { is_removed: true, ..record.next() }
}
