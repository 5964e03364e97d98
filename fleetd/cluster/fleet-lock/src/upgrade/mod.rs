//! The upgrade of several machines as a stored operation, which the cluster finishes without the workstation.
//!
//! `rmachine upgrade` delivers the release to each machine over ssh, and then stores an [`Upgrade`]. The record only
//! says when a machine may install what root has delivered to it. The leader takes the steps in order: it drains the
//! machine under the restart lock, waits for the machine's [`Report`], and releases the lock once the workloads run
//! again. The first failure stops the operation.
//!
//! | route below `updates/` | request body | what it does |
//! | --- | --- | --- |
//! | `GET upgrade` | | returns the newest [`Upgrade`], or `null` |
//! | `PUT upgrade` | [`Upgrade`] | begins an upgrade, unless another one runs |
//! | `POST upgrade/continue` | | continues a stopped upgrade with the next machine |
//! | `DELETE upgrade` | | cancels a running upgrade, or forgets one that does not run |
//! | `PUT upgrade-report/MACHINE` | [`Report`] | records what a machine has done |
//!
//! This file has the record and its rules, and does no I/O. `stored.rs` applies the rules to the store.

mod stored;
#[cfg(test)]
mod tests;

pub use hostos_api::update::{ReleaseId, Status as UpdaterStatus};
use serde::{Deserialize, Serialize};

pub use stored::{Timer, key};

/// The directory to which an image is delivered. The updater removes it when it has written the image to its slot.
pub const IMAGE_UPLOAD: &str = "/var/lib/hostos/update/upload";
/// The seconds after which a restarted machine that has registered again counts as upgraded without a report. Its boot
/// server may have given it a release that knows nothing of this operation.
const SILENT_RETURN: u64 = 120;
/// The most characters of a machine's report that are stored.
const LONGEST_TEXT: usize = 1000;

/// An upgrade of some machines of a cluster. It stays in the store after its end, until the next one replaces it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Upgrade {
    /// A text that no other upgrade has.
    pub id: String,
    /// One step for each machine, in the order in which they are taken.
    pub steps: Vec<Step>,
    /// Whether a failure keeps the remaining steps from beginning.
    #[serde(default)]
    pub is_stopped: bool,
}

/// The upgrade of one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Step {
    /// The machine's id in the fleet.
    pub machine: String,
    /// The machine's name, for messages.
    pub name: String,
    /// What the machine does in its turn.
    pub action: Action,
    /// Whether the machine is drained under the restart lock. The lock is never granted to a manager that the quorum
    /// needs, so such a manager restarts without it.
    pub takes_lock: bool,
    /// The seconds that each phase may take.
    pub limit: u64,
    /// How far the step has come.
    pub phase: Phase,
    /// What the phase waits for, if that is known.
    #[serde(default)]
    pub note: String,
}

/// How a machine gets its new release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Action {
    /// The host has the daemons already. An interrupted upgrade may have left it with the lock, which is released.
    Keep,
    /// The host installs the delivered daemons, and keeps its operating system.
    Daemons {
        /// The SHA-256 of their program, in hex.
        digest: String,
    },
    /// The machine's updater installs the delivered image. The updater takes the restart lock by itself.
    Image {
        /// The image's release.
        release: ReleaseId,
        /// Whether the release may be older than the running one.
        allow_downgrade: bool,
    },
    /// The computer restarts into the image that its boot server offers.
    Restart,
}

/// The phases of a [`Step`], in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Phase {
    /// The step has not begun.
    Queued,
    /// The leader waits for the restart lock, and for the workloads to leave.
    Draining,
    /// The machine performs its action.
    Installing,
    /// A computer without a disk restarts. The store remembers for it what it ran before.
    Restarting(Boot),
    /// The leader waits for the machine's workloads, and releases the lock.
    Returning(Outcome),
    /// The step is over.
    Ended(Outcome),
}

/// One boot of a computer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Boot {
    /// The kernel's boot id.
    pub id: String,
    /// The version of the image.
    pub version: String,
}

/// The result of a step, with a phrase for the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Outcome {
    /// The machine runs the new release.
    Upgraded(String),
    /// The step was cancelled, or its machine was removed.
    Skipped(String),
    /// The machine works, with its old release.
    Failed(String),
    /// The machine may not work. It keeps the restart lock, so that no other machine restarts.
    Broken(String),
}

/// What a machine reports about its own step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The id of the upgrade.
    pub upgrade: String,
    /// The machine's progress.
    pub event: Event,
}

/// The progress in a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// The action continues, and this is its state.
    Waiting(String),
    /// The computer is about to end this boot.
    Restarting(Boot),
    /// The action is over.
    Ended(Outcome),
}

/// What the leader has found out about the current step.
#[derive(Clone, Debug, Default)]
struct Observation {
    is_removed: bool,
    /// Why the lock could not be taken or released.
    obstacle: Option<String>,
    /// Whether the machine has registered since the record was last written.
    has_registered_again: bool,
    /// The seconds for which this leader has seen the step in its phase.
    waited: u64,
}

impl Upgrade {
    /// Creates an upgrade that has not begun.
    #[must_use]
    pub fn new(id: String, steps: Vec<Step>) -> Self {
        Self { id, steps, is_stopped: false }
    }

    /// Returns the step that is being taken, or `None` if the upgrade has ended or is stopped.
    #[must_use]
    pub fn current(&self) -> Option<&Step> {
        self.position().map(|position| &self.steps[position])
    }

    /// Returns the machine's step, if the machine must act now.
    #[must_use]
    pub fn turn_of(&self, machine: &str) -> Option<&Step> {
        let is_acting = |step: &&Step| matches!(step.phase, Phase::Installing | Phase::Restarting(_));
        self.current().filter(|step| step.machine == machine).filter(is_acting)
    }

    fn position(&self) -> Option<usize> {
        if self.is_stopped {
            return None;
        }
        self.steps.iter().position(|step| step.outcome().is_none())
    }

    /// Takes the current step as far as `seen` allows.
    fn advance(&mut self, seen: &Observation) {
        let Some(position) = self.position() else { return };
        let step = &mut self.steps[position];
        match step.next_phase(seen) {
            Some(phase) => self.enter(position, phase),
            None => step.note = seen.obstacle.clone().unwrap_or_else(|| step.note.clone()),
        }
    }

    /// Records a report. A report that is repeated, late or out of turn changes nothing.
    fn record(&mut self, machine: &str, report: Report) {
        let is_due = report.upgrade == self.id && self.turn_of(machine).is_some();
        let (true, Some(position)) = (is_due, self.position()) else { return };
        let phase = match report.event {
            Event::Waiting(note) => {
                self.steps[position].note = printable(&note);
                return;
            }
            Event::Restarting(boot) => Phase::Restarting(Boot::new(&boot.id, &boot.version)),
            Event::Ended(Outcome::Upgraded(text)) => Phase::Returning(Outcome::Upgraded(printable(&text))),
            Event::Ended(Outcome::Broken(text)) => Phase::Ended(Outcome::Broken(printable(&text))),
            Event::Ended(Outcome::Failed(text) | Outcome::Skipped(text)) => {
                Phase::Returning(Outcome::Failed(printable(&text)))
            }
        };
        self.enter(position, phase);
    }

    /// Skips the machines that have not begun to install. A machine that has begun finishes its step.
    fn cancel(&mut self) {
        for step in &mut self.steps {
            let outcome = Outcome::Skipped("the upgrade was cancelled".into());
            match step.phase {
                Phase::Queued => step.phase = Phase::Ended(outcome),
                Phase::Draining => step.phase = Phase::Returning(outcome),
                _ => continue,
            }
            step.note.clear();
        }
    }

    fn enter(&mut self, position: usize, phase: Phase) {
        let step = &mut self.steps[position];
        step.phase = phase;
        step.note.clear();
        let has_failed = step.outcome().is_some_and(Outcome::is_failure);
        self.is_stopped = has_failed && self.steps.iter().any(|step| step.outcome().is_none());
    }
}

impl Step {
    /// Creates a step that has not begun.
    #[must_use]
    pub fn new(machine: String, name: String, action: Action, takes_lock: bool, limit: u64) -> Self {
        Self { machine, name, action, takes_lock, limit, phase: Phase::Queued, note: String::new() }
    }

    /// Returns the result, if the step is over.
    #[must_use]
    pub fn outcome(&self) -> Option<&Outcome> {
        match &self.phase {
            Phase::Ended(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Returns the phase that follows, or `None` while the step must wait.
    fn next_phase(&self, seen: &Observation) -> Option<Phase> {
        if seen.is_removed {
            return Some(Phase::Ended(Outcome::Skipped("it was removed from the cluster".into())));
        }
        let limit = self.limit;
        let is_late = seen.waited >= limit;
        Some(match (&self.phase, &seen.obstacle) {
            (Phase::Queued, _) => match self.action {
                Action::Keep => Phase::Returning(Outcome::Upgraded("has these daemons already".into())),
                Action::Daemons { .. } | Action::Restart if self.takes_lock => Phase::Draining,
                _ => Phase::Installing,
            },
            (Phase::Draining, None) => Phase::Installing,
            (Phase::Returning(outcome), None) => Phase::Ended(outcome.clone()),
            (Phase::Restarting(_), _) if seen.has_registered_again && seen.waited >= SILENT_RETURN => {
                Phase::Returning(Outcome::Upgraded("has restarted".into()))
            }
            (Phase::Draining, Some(obstacle)) if is_late => {
                Phase::Returning(Outcome::Failed(format!("it was not drained within {limit} s: {obstacle}")))
            }
            (Phase::Returning(_), Some(obstacle)) if is_late => {
                Phase::Ended(Outcome::Broken(format!("it has not returned within {limit} s: {obstacle}")))
            }
            (Phase::Installing | Phase::Restarting(_), _) if is_late => {
                let last = if self.note.is_empty() { "it reports nothing" } else { &self.note };
                Phase::Ended(Outcome::Broken(format!("it has not finished within {limit} s: {last}")))
            }
            _ => return None,
        })
    }
}

impl Outcome {
    /// Returns whether this outcome stops the upgrade.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Broken(_))
    }

    /// Returns the phrase for the user.
    #[must_use]
    pub fn text(&self) -> &str {
        let (Self::Upgraded(text) | Self::Skipped(text) | Self::Failed(text) | Self::Broken(text)) = self;
        text
    }
}

impl Boot {
    /// Describes a boot.
    #[must_use]
    pub fn new(id: &str, version: &str) -> Self {
        Self { id: printable(id), version: printable(version) }
    }
}

impl Report {
    /// Creates a report about the upgrade with this id.
    #[must_use]
    pub fn new(upgrade: String, event: Event) -> Self {
        Self { upgrade, event }
    }
}

/// Makes a machine's text fit for one line of an administrator's terminal.
fn printable(text: &str) -> String {
    text.trim().chars().take(LONGEST_TEXT).map(|it| if it.is_control() { ' ' } else { it }).collect()
}
