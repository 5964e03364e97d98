//! Decides the next change of a volume's record: fencing, failover, handover, resynchronisation and rebuilding.

use crate::cluster::{self, is_up};
use crate::{Cluster, Disk, Link, Member, Phase, Record, Report, Reports, growth, moves};

/// A volume as the leader sees it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct View<'a> {
    pub record: &'a Record,
    pub reports: &'a Reports,
    pub cluster: &'a Cluster,
}

/// Returns the next record, if one is due. It must be stored only if the record is still that of the view.
pub fn advance(view: View<'_>) -> Option<Record> {
    let record = view.record;
    if record.is_removed || view.is_rolled_back() {
        return None;
    }
    if let Some(next) =
        growth::note_size(view).or_else(|| moves::finish(view)).or_else(|| replace_new_primary(view))
    {
        return Some(next);
    }
    if record.phase == Phase::Alone {
        return readmit_primary(view).or_else(|| restore_secondary(view));
    }
    choose_survivor(view).or_else(|| follow_link(view))
}

/// Returns whether the record of a removed volume can be deleted, because its machines have deleted their copies.
pub fn is_gone(view: View<'_>) -> bool {
    view.record.is_removed && !view.reports.keys().any(|machine| view.cluster.contains_key(machine))
}

/// Starts again on another machine if the first copy of a new volume cannot be created.
fn replace_new_primary(view: View<'_>) -> Option<Record> {
    let record = view.record;
    if !record.is_new || record.source.is_some() || !view.is_gone_for_good(&record.primary) {
        return None;
    }
    let mut next = record.alone();
    next.primary = view.spare(next.generation)?;
    next.secondary.needs_rebuild = true;
    Some(next)
}

/// Lets a primary that wrote alone continue after its restart. No other copy can have newer data.
fn readmit_primary(view: View<'_>) -> Option<Record> {
    let report = view.primary()?;
    if report.attachment == view.record.primary.attachment || report.device.disk == Disk::Failed {
        return None;
    }
    let mut next = view.record.next();
    next.primary.attachment.clone_from(&report.attachment);
    Some(next)
}

/// Takes the next step towards a second current copy. A stale copy is given up only while the primary works, because
/// it may otherwise be the best that is left.
fn restore_secondary(view: View<'_>) -> Option<Record> {
    let record = view.record;
    let primary = view.primary().filter(|report| report.is_intact(&record.primary))?;
    let is_writable = primary.device.is_primary && !primary.device.is_suspended;
    if !is_writable || primary.generation != record.generation || !view.is_up(&record.primary) {
        return None;
    }
    let mut next = record.next();
    if let Some(machine) = moves::newcomer(record) {
        let hostname = &view.cluster.get(machine)?.hostname;
        return Some(record.with_secondary(Member::new(machine, hostname, next.generation)));
    }
    if view.is_gone_for_good(&record.secondary)
        && let Some(spare) = view.spare(next.generation)
    {
        return Some(record.with_secondary(spare));
    }
    let secondary = view.secondary().filter(|report| report.generation == record.generation)?;
    if !view.is_up(&record.secondary) || secondary.device.is_primary {
        return None;
    }
    if secondary.device.disk == Disk::Failed {
        next.secondary.needs_rebuild = true;
        return (!record.secondary.needs_rebuild).then_some(next);
    }
    // The blocks that a resynchronisation has written may have been in the disk's cache when the power failed.
    let has_restarted =
        !record.secondary.attachment.is_empty() && secondary.attachment != record.secondary.attachment;
    let was_interrupted = has_restarted && secondary.device.disk == Disk::Inconsistent;
    if record.secondary.needs_rebuild || was_interrupted {
        next.secondary = Member::new(&record.secondary.machine, &record.secondary.hostname, next.generation);
        return Some(next);
    }
    next.phase = Phase::Syncing;
    next.link = next.generation;
    next.primary.endpoint = Some(primary.endpoint.clone()?);
    next.secondary.endpoint = Some(secondary.endpoint.clone()?);
    next.secondary.attachment.clone_from(&secondary.attachment);
    Some(next)
}

/// Chooses the copy that continues alone after a link has ended.
fn choose_survivor(view: View<'_>) -> Option<Record> {
    let record = view.record;
    let has_cut = |report: &&Report| report.cut == record.link;
    let primary = if view.is_up(&record.primary) { view.primary().filter(has_cut) } else { None };
    let secondary = view.secondary().filter(has_cut);
    let is_working = |report: &Report| report.is_intact(&record.primary) && report.device.is_primary;
    if view.can_take_over() && !primary.is_some_and(is_working) {
        let must_take_over =
            primary.is_some() || !view.is_up(&record.primary) || view.has_failed(&record.primary);
        if !must_take_over || secondary.is_none() {
            return None;
        }
        let mut next = record.swapped();
        // A secondary begins a generation of its own when the primary's disk fails.
        let has_seen_failure = secondary.is_some_and(|report| report.device.parent != 0);
        next.secondary.needs_rebuild = has_seen_failure || view.has_failed(&record.primary);
        return Some(next);
    }
    let primary = primary.filter(|report| report.device.disk == Disk::Consistent)?;
    let is_in_doubt = !primary.is_intact(&record.primary);
    if is_in_doubt && !record.is_new && view.cluster.contains_key(&record.secondary.machine) {
        let secondary = secondary.filter(|report| report.device.disk != Disk::Failed)?;
        if secondary.device.is_ahead_of(&primary.device) {
            return None;
        }
    }
    let mut next = record.alone();
    next.primary.attachment.clone_from(&primary.attachment);
    // A secondary that has restarted before it became current may have lost blocks that DRBD believes it has.
    let has_restarted = view.secondary().is_some_and(|it| it.attachment != record.secondary.attachment);
    next.secondary.needs_rebuild = view.has_failed(&record.secondary)
        || has_restarted && !record.is_secondary_current
        || is_in_doubt && record.is_new;
    Some(next)
}

/// Notes that the secondary has caught up, begins a handover, or ends a link that is of no more use.
fn follow_link(view: View<'_>) -> Option<Record> {
    let record = view.record;
    let mut next = record.next();
    let has_left = |member: &Member| {
        view.is_gone_for_good(member)
            || Report::of(view.reports, member).is_some_and(|it| it.cut == record.link)
    };
    let must_fail_over = !view.is_up(&record.primary) && view.can_take_over();
    let is_handover_futile = record.phase == Phase::Releasing && !view.can_take_over();
    if has_left(&record.primary) || has_left(&record.secondary) || must_fail_over || is_handover_futile {
        next.phase = Phase::Splitting;
        return (record.phase != Phase::Splitting).then_some(next);
    }
    let primary = view.primary().filter(|report| report.is_intact(&record.primary))?;
    let is_mirroring = primary.joined == record.link && primary.device.link == Link::Mirroring;
    let is_draining = view.cluster.get(&record.primary.machine).is_some_and(|it| it.is_draining);
    let should_leave = is_draining && moves::newcomer(record).is_none() || moves::awaits_handover(record);
    match record.phase {
        Phase::Syncing | Phase::Mirrored if moves::newcomer(record).is_some() => {
            next.phase = Phase::Splitting
        }
        Phase::Syncing if is_mirroring => {
            next.phase = Phase::Mirrored;
            next.is_secondary_current = true;
            next.is_new = false;
            next.former = None;
        }
        Phase::Mirrored if should_leave && view.can_hand_over() => next.phase = Phase::Releasing,
        _ => return None,
    }
    Some(next)
}

impl<'a> View<'a> {
    /// Creates a view from its parts.
    pub fn new(record: &'a Record, reports: &'a Reports, cluster: &'a Cluster) -> Self {
        Self { record, reports, cluster }
    }

    pub(crate) fn primary(self) -> Option<&'a Report> {
        Report::of(self.reports, &self.record.primary)
    }

    pub(crate) fn secondary(self) -> Option<&'a Report> {
        Report::of(self.reports, &self.record.secondary)
    }

    pub(crate) fn is_up(self, member: &Member) -> bool {
        is_up(self.cluster, &member.machine)
    }

    pub(crate) fn has_failed(self, member: &Member) -> bool {
        Report::of(self.reports, member).is_some_and(|report| report.device.disk == Disk::Failed)
    }

    /// Whether a machine has seen a later record than this one, because the store was restored from older data.
    pub(crate) fn is_rolled_back(self) -> bool {
        self.latest_generation() > self.record.generation
    }

    /// The highest generation that is known. A worker can report on any volume, so it is believed only about its own.
    pub(crate) fn latest_generation(self) -> u64 {
        let is_credible = |machine: &str| {
            self.record.member(machine).is_some() || self.cluster.get(machine).is_some_and(|it| it.is_manager)
        };
        let credible = self.reports.iter().filter(|(machine, _)| is_credible(machine));
        credible.map(|(_, report)| report.generation).fold(self.record.generation, u64::max)
    }

    /// Whether the secondary is in contact and has every acknowledged write.
    pub(crate) fn can_take_over(self) -> bool {
        let secondary = &self.record.secondary;
        self.record.is_secondary_current
            && self.is_up(secondary)
            && self.secondary().is_some_and(|report| report.is_intact(secondary))
    }

    /// Whether the secondary can take over, and its machine can then run the volume's services.
    pub(crate) fn can_hand_over(self) -> bool {
        let machine = self.cluster.get(&self.record.secondary.machine);
        self.can_take_over()
            && machine.is_some_and(|it| it.suits_services && !it.is_draining && !it.lacks_companions)
    }

    fn is_gone_for_good(self, member: &Member) -> bool {
        self.has_failed(member) || self.cluster.get(&member.machine).is_none_or(|machine| machine.is_lost)
    }

    /// Orders a copy on a machine that has none. A machine whose former copy has failed is passed over.
    fn spare(self, generation: u64) -> Option<Member> {
        let mut candidates = cluster::candidates(self.cluster, self.record.size).into_iter();
        let (id, machine) =
            candidates.find(|(id, _)| self.record.member(id).is_none() && !self.has_failed_copy(id))?;
        Some(Member::new(id, &machine.hostname, generation))
    }

    pub(crate) fn has_failed_copy(self, machine: &str) -> bool {
        self.reports.get(machine).is_some_and(|report| report.device.disk == Disk::Failed)
    }
}
