//! Advances moves and restores from phase to phase.
//!
//! ```text
//! Copying ─▶ Stopping ─▶ Finishing ─▶ Installing ─▶ done
//!    ▲──────────┴───────────┘ a machine is out of contact, or the last copy fails
//! ```
//!
//! There is never a second writer, because no task gets the volume from `Stopping` on, and the record changes its
//! machine only after the last task has reported its end. No clock takes part in that. Until `Installing`, a transfer
//! can be given up without any effect on the volume.
//!
//! The leader knows neither plain containers nor pods. The volume's machine therefore answers the first two phases with
//! a [`Clearance`], and no user is stopped before the first answer has come.

use std::collections::BTreeMap;

use swarm_api::volumes::{Clearance, Condition, Origin, Phase, Transfer, TransferReport, Volume};

use super::upkeep::{hostname, is_transferring};
use super::{Records, claims, mounts};
use crate::{State, TaskRecord};

/// The step after which a setback ends a transfer. Each attempt takes three steps and stops the volume's users once.
const LAST_STEP: u64 = 15;

/// What happens next to the volumes of one transfer.
enum Next {
    Phase(Phase),
    /// The users run again, and the copy continues.
    Setback(String),
    Failure(String),
    /// The records change to the receiving machine.
    Commit,
    /// The records change back, because the receiving machine was removed before any task ran there.
    Revert,
    End,
}

/// Takes at most one step of each transfer.
pub(crate) fn advance_transfers(state: &State, records: &mut Records<'_>) {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for volume in records.all().filter(|volume| is_transferring(volume)) {
        groups.entry(volume.transfer.as_ref().map(|it| it.id.clone())).or_default().push(volume.clone());
    }
    for volumes in groups.into_values() {
        let Some(transfer) = volumes[0].transfer.clone() else { continue };
        let Some(next) = decide(state, records, &transfer, &volumes) else { continue };
        for mut volume in volumes {
            apply(state, &next, &mut volume);
            records.put(volume);
        }
    }
}

fn decide(state: &State, records: &Records<'_>, transfer: &Transfer, volumes: &[Volume]) -> Option<Next> {
    if transfer.phase == Phase::Installing {
        return finish_installing(state, records, transfer, volumes);
    }
    let reports: Vec<_> = volumes.iter().filter_map(|volume| progress(records, volume)).collect();
    let is_copied = reports.len() == volumes.len() && reports.iter().all(|report| report.is_done);
    let failed = reports.iter().filter(|report| !report.error.is_empty() && !report.is_done);
    let failed = failed.max_by_key(|report| report.is_hopeless);
    if let Some(report) = failed.filter(|report| report.is_hopeless) {
        return Some(Next::Failure(report.error.clone()));
    }
    if let Some(reason) = volumes.iter().find_map(|volume| impossibility(state, records, transfer, volume)) {
        return Some(Next::Failure(reason));
    }
    let mut is_cleared = true;
    for volume in volumes {
        match is_clear(state, records, transfer, volume) {
            Ok(is_clear) => is_cleared &= is_clear,
            Err(obstacle) => return Some(Next::Failure(obstacle)),
        }
    }
    let may_be_written = || {
        let is_writer = |task| volumes.iter().any(|volume| mounts::may_write(state, records, task, volume));
        state.tasks.values().any(|task| is_writer(task))
    };
    let machines = volumes.iter().map(|volume| &volume.machine).chain([&transfer.to]);
    let absent = machines.filter(|it| state.nodes.contains_key(*it)).find(|it| !state.can_start_tasks(it));
    match (transfer.phase, absent) {
        (Phase::Copying, _) => {
            (is_copied && is_cleared && absent.is_none()).then_some(Next::Phase(Phase::Stopping))
        }
        (_, Some(machine)) => Some(Next::Setback(format!("{} lost contact", hostname(state, machine)))),
        (Phase::Stopping, None) if !is_cleared || may_be_written() => None,
        (Phase::Stopping, None) if transfer.backup.is_some() => Some(Next::Commit),
        (Phase::Stopping, None) => Some(Next::Phase(Phase::Finishing)),
        // Only a leader of an older release can have started a task meanwhile.
        _ if may_be_written() => Some(Next::Setback("a task started during the last copy".to_owned())),
        _ if is_copied => Some(Next::Commit),
        _ => failed.map(|report| Next::Setback(report.error.clone())),
    }
}

/// Returns whether a volume's plain containers and pods allow the next phase, or why they never will.
fn is_clear(
    state: &State,
    records: &Records<'_>,
    transfer: &Transfer,
    volume: &Volume,
) -> Result<bool, String> {
    if !state.nodes.contains_key(&volume.machine) {
        return Ok(true);
    }
    let is_current = |clearance: &&Clearance| clearance.answers(transfer);
    let inventory = records.inventory(&volume.machine);
    let of_machine = inventory.and_then(|it| it.clearances.get(&volume.id)).filter(is_current);
    let entry = claims::entry(records, volume);
    let of_kubernetes = entry.and_then(|entry| entry.clearance.as_ref()).filter(is_current);
    if let Some(refusal) = of_machine.into_iter().chain(of_kubernetes).find(|it| !it.obstacle.is_empty()) {
        return Err(refusal.obstacle.clone());
    }
    Ok(match transfer.phase {
        Phase::Copying => of_machine.is_some() && (entry.is_none() || of_kubernetes.is_some()),
        _ => volume.persistent_volume().is_none() || of_machine.is_some_and(|it| it.pods.is_empty()),
    })
}

fn finish_installing(
    state: &State,
    records: &Records<'_>,
    transfer: &Transfer,
    volumes: &[Volume],
) -> Option<Next> {
    let has_generation = |machine: &str, volume: &Volume, generation: u64| {
        let holding = records.inventory(machine).and_then(|inventory| inventory.volumes.get(&volume.name));
        let mark = holding.and_then(|holding| holding.mark.as_ref());
        mark.is_some_and(|mark| mark.id == volume.id && mark.generation == generation)
    };
    if state.nodes.contains_key(&transfer.to) {
        let is_installed = volumes.iter().all(|it| has_generation(&transfer.to, it, it.generation));
        return is_installed.then_some(Next::End);
    }
    let can_revert = volumes.iter().all(|volume| {
        has_generation(&volume.moved_from, volume, volume.generation - 1)
            && records.at(&volume.moved_from, &volume.name).is_none()
    });
    Some(if can_revert { Next::Revert } else { Next::Failure(receiver_is_removed()) })
}

/// Returns why a transfer can never finish.
fn impossibility(
    state: &State,
    records: &Records<'_>,
    transfer: &Transfer,
    volume: &Volume,
) -> Option<String> {
    if !state.nodes.contains_key(&transfer.to) {
        return Some(receiver_is_removed());
    }
    if records.at(&transfer.to, &volume.name).is_some_and(|other| other.id != volume.id) {
        return Some(format!("{} has got another volume {}", hostname(state, &transfer.to), volume.name));
    }
    match records.condition(volume) {
        _ if transfer.backup.is_some() => None,
        Condition::MachineRemoved => Some(format!("{} was removed", volume.hostname)),
        Condition::Missing => Some(format!("{} has lost the directory of {}", volume.hostname, volume.name)),
        _ => None,
    }
}

fn receiver_is_removed() -> String {
    "the receiving machine was removed".to_owned()
}

fn apply(state: &State, next: &Next, volume: &mut Volume) {
    let Some(mut transfer) = volume.transfer.take() else { return };
    transfer.step += 1;
    match next {
        Next::Phase(phase) => transfer.phase = *phase,
        Next::Setback(reason) | Next::Failure(reason) => {
            let continues = matches!(next, Next::Setback(_)) && transfer.step <= LAST_STEP;
            transfer.phase = if continues { Phase::Copying } else { Phase::Failed };
            transfer.error.clone_from(reason);
        }
        Next::Commit => {
            transfer.phase = Phase::Installing;
            transfer.error.clear();
            volume.generation += 1;
            volume.origin = Origin::Marked;
            if transfer.backup.is_some() {
                volume.restored_generation = volume.generation;
            }
            relocate(state, volume, &transfer.to);
        }
        Next::Revert => {
            transfer.phase = Phase::Failed;
            transfer.error = receiver_is_removed();
            volume.generation -= 1;
            relocate(state, volume, &volume.moved_from.clone());
        }
        Next::End => return,
    }
    volume.transfer = Some(transfer);
}

fn relocate(state: &State, volume: &mut Volume, machine: &str) {
    volume.proof.clear();
    if volume.machine != machine {
        volume.moved_from = std::mem::replace(&mut volume.machine, machine.to_owned());
        volume.hostname = hostname(state, machine);
    }
}

/// The receiving machine's report about the present step of a volume's transfer.
pub(super) fn progress<'a>(records: &Records<'a>, volume: &Volume) -> Option<&'a TransferReport> {
    let transfer = volume.transfer.as_ref()?;
    let report = records.catalog.transfers.get(&(transfer.to.clone(), volume.id.clone()))?;
    (report.transfer == transfer.id && report.step == transfer.step).then_some(report)
}

/// Describes a transfer that keeps tasks from mounting the volume, as a predicate of the volume's machine.
pub(super) fn activity(volume: &Volume) -> Option<&'static str> {
    let transfer = volume.transfer.as_ref()?;
    match transfer.phase {
        Phase::Copying | Phase::Failed => None,
        _ if transfer.backup.is_some() => Some("is restoring a backup"),
        Phase::Installing => Some("is taking over the data"),
        _ => Some("is handing over the data"),
    }
}

/// Whether a volume is on its way to `machine`, from a backup or from another machine.
pub(super) fn is_bound_for(volume: &Volume, machine: &str) -> bool {
    let is_receiver = volume.transfer.as_ref().is_some_and(|transfer| transfer.to == machine);
    is_receiver && is_transferring(volume) && volume.machine != machine
}

/// Returns a test for the tasks that must stop because a transfer needs their volume. Returns `None` if no transfer
/// needs that now.
pub(crate) fn is_held_by_transfer<'r>(
    state: &'r State,
    records: &'r Records<'_>,
) -> Option<impl Fn(&TaskRecord) -> bool + 'r> {
    let held: Vec<_> = records.all().filter(|volume| activity(volume).is_some()).collect();
    if held.is_empty() {
        return None;
    }
    Some(move |task: &TaskRecord| held.iter().any(|volume| mounts::may_write(state, records, task, volume)))
}
