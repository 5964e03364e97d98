//! The stored removal of machines: `rm` and `cluster leave` store it and watch, and the leader drains the machines and
//! takes them out of the store and the fleet. This module has the record and its rules, and does no I/O.
//!
//! The removal holds the restart lock, so that no update takes away the machines to which the workloads move. It does
//! not use the drain that comes with the lock, which expects the machine back, and is refused to a manager that the
//! quorum needs.

mod stored;

use serde::{Deserialize, Serialize};
pub use stored::{Timer, key};

/// How long to wait for another machine to finish its restart, in seconds.
const LOCK_TIMEOUT: u64 = 300;
/// How long to wait for the next unit to move away.
const UNIT_TIMEOUT: u64 = 15;
/// How long to wait for the next swarm task. Its replacement may have to pull an image and become healthy first.
const TASK_TIMEOUT: u64 = 120;
const POD_TIMEOUT: u64 = 300;
/// The timeout for pods in a forced removal. It is enough for pods with the default grace period.
const FORCED_POD_TIMEOUT: u64 = 45;
/// How long a removal from the store is repeated. A store that has just lost its leader refuses it for a moment.
const STORE_TIMEOUT: u64 = 15;

/// One command's removal of machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Removal {
    /// A random id, by which a repeated request is recognised.
    pub id: String,
    /// The machines, in the order in which the store allows their removal.
    pub machines: Vec<Leaving>,
    /// Whether the removal waits neither for the lock nor for pods that take long.
    pub is_forced: bool,
    pub phase: Phase,
    /// What the phase waits for.
    pub note: String,
    /// The workloads that stopped without moving first.
    pub warnings: Vec<String>,
    /// The ids of the machines that this removal has drained, and must undrain if they stay.
    drained: Vec<String>,
}

/// A machine that leaves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Leaving {
    pub id: String,
    pub name: String,
    /// The ids of its members of the store.
    pub members: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Phase {
    /// It waits for the restart lock.
    Queued,
    /// The workloads move away.
    Draining,
    /// The machines leave the store and the fleet. This cannot be cancelled.
    Removing,
    /// The drains are ended and the lock is released.
    Closing(Outcome),
    Ended(Outcome),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Outcome {
    Removed,
    Cancelled,
    /// The machines stay, because pods are left on the one with this name.
    HasPods(String),
    /// Some machines stay, because the store has refused their removal for this reason.
    Refused(String),
}

/// What the leader found when it performed the present phase.
#[derive(Debug, Default)]
struct Observation {
    /// Why the lock was not granted, or a machine was not removed.
    obstacle: Option<String>,
    /// The machines that are registered and not drained.
    active: Vec<String>,
    /// What is left on each machine that runs, by the machine's name.
    left: Vec<(String, Workloads)>,
    /// The seconds since the phase began or a workload last moved.
    waited: u64,
}

#[derive(Debug, Default)]
struct Workloads {
    units: Vec<String>,
    tasks: Vec<String>,
    has_pods: bool,
}

impl Workloads {
    fn names(&self) -> Vec<&str> {
        let pods = self.has_pods.then_some("pods of Kubernetes");
        self.units.iter().chain(&self.tasks).map(String::as_str).chain(pods).collect()
    }
}

impl Leaving {
    #[must_use]
    pub fn new(id: String, name: String, members: Vec<u64>) -> Self {
        Self { id, name, members }
    }
}

impl Removal {
    #[must_use]
    pub fn new(id: String, machines: Vec<Leaving>, is_forced: bool) -> Self {
        let phase = Phase::Queued;
        Self {
            id,
            machines,
            is_forced,
            phase,
            note: String::new(),
            warnings: Vec::new(),
            drained: Vec::new(),
        }
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        !matches!(self.phase, Phase::Ended(_))
    }

    /// Returns the machines' names as words of a sentence.
    #[must_use]
    pub fn names(&self) -> String {
        Vec::from_iter(self.machines.iter().map(|it| format!("`{}`", it.name))).join(", ")
    }

    fn cancel(&mut self) {
        if matches!(self.phase, Phase::Queued | Phase::Draining) {
            self.enter(Phase::Closing(Outcome::Cancelled));
        }
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.note.clear();
    }

    fn advance(&mut self, seen: Observation) {
        match (self.phase.clone(), seen.obstacle.clone()) {
            (Phase::Queued, Some(obstacle)) if !self.is_forced && seen.waited < LOCK_TIMEOUT => {
                self.note = obstacle
            }
            (Phase::Queued, obstacle) => {
                if !self.is_forced {
                    self.warnings.extend(obstacle);
                }
                self.drained = seen.active;
                self.enter(Phase::Draining);
            }
            (Phase::Draining, _) => self.follow_drain(&seen),
            (Phase::Removing, None) => self.enter(Phase::Closing(Outcome::Removed)),
            (Phase::Removing, Some(obstacle)) if seen.waited < STORE_TIMEOUT => self.note = obstacle,
            (Phase::Removing, Some(obstacle)) => self.enter(Phase::Closing(Outcome::Refused(obstacle))),
            (Phase::Closing(outcome), _) => self.enter(Phase::Ended(outcome)),
            (Phase::Ended(_), _) => {}
        }
    }

    fn follow_drain(&mut self, seen: &Observation) {
        let pod_timeout = if self.is_forced { FORCED_POD_TIMEOUT } else { POD_TIMEOUT };
        let timeout = |left: &Workloads| match left {
            Workloads { has_pods: true, tasks, .. } if tasks.is_empty() => pod_timeout,
            Workloads { has_pods: true, .. } => pod_timeout.max(TASK_TIMEOUT),
            Workloads { tasks, .. } if tasks.is_empty() => UNIT_TIMEOUT,
            Workloads { .. } => TASK_TIMEOUT,
        };
        let occupied: Vec<_> = seen.left.iter().filter(|(_, left)| !left.names().is_empty()).collect();
        if let Some((name, left)) = occupied.iter().find(|(_, left)| seen.waited < timeout(left)) {
            self.note = format!("`{name}` still runs {}", left.names().join(", "));
        } else if let Some((name, _)) = occupied.iter().find(|(_, left)| left.has_pods && !self.is_forced) {
            self.enter(Phase::Closing(Outcome::HasPods(name.clone())));
        } else {
            self.warnings.extend(occupied.iter().map(|(name, left)| {
                format!(
                    "what runs on `{name}` stops without moving first: it still runs {}",
                    left.names().join(", ")
                )
            }));
            self.enter(Phase::Removing);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the removal after one round in `phase`. In `left`, `u` is a unit, `t` a task, `p` a pod, and `!` an
    /// obstacle.
    fn after(phase: Phase, is_forced: bool, left: &str, waited: u64) -> Removal {
        let one = |letter: &str| Vec::from_iter(left.contains(letter).then(|| letter.to_owned()));
        let workloads = Workloads { units: one("u"), tasks: one("t"), has_pods: left.contains('p') };
        let mut removal = Removal { phase, ..Removal::new("1".into(), Vec::new(), is_forced) };
        removal.advance(Observation {
            obstacle: one("!").pop(),
            active: vec!["a".into()],
            left: vec![("a".into(), workloads)],
            waited,
        });
        removal
    }

    #[test]
    fn a_removal_waits_for_each_obstacle_only_so_long() {
        use Phase::*;
        let has_pods = Closing(Outcome::HasPods("a".into()));
        for (phase, is_forced, left, waited, next, warnings) in [
            (Queued, false, "!", 0, Queued, 0),
            (Queued, false, "!", LOCK_TIMEOUT, Draining, 1),
            (Queued, true, "!", 0, Draining, 0),
            (Draining, false, "", 0, Removing, 0),
            (Draining, false, "u", UNIT_TIMEOUT, Removing, 1),
            (Draining, false, "ut", UNIT_TIMEOUT, Draining, 0),
            (Draining, false, "p", TASK_TIMEOUT, Draining, 0),
            (Draining, false, "p", POD_TIMEOUT, has_pods, 0),
            (Draining, true, "p", FORCED_POD_TIMEOUT, Removing, 1),
            (Removing, false, "!", 0, Removing, 0),
            (Removing, false, "!", STORE_TIMEOUT, Closing(Outcome::Refused("!".into())), 0),
            (Removing, false, "", 0, Closing(Outcome::Removed), 0),
        ] {
            let removal = after(phase.clone(), is_forced, left, waited);
            assert_eq!(
                (removal.phase, removal.warnings.len()),
                (next, warnings),
                "{phase:?} {left} {waited}"
            );
        }
    }

    #[test]
    fn a_cancellation_counts_only_while_all_machines_are_members() {
        let mut draining = after(Phase::Queued, false, "", 0);
        draining.cancel();
        assert_eq!(
            (draining.phase, draining.drained),
            (Phase::Closing(Outcome::Cancelled), vec!["a".into()])
        );
        let mut removing = after(Phase::Draining, false, "", 0);
        removing.cancel();
        assert_eq!(removing.phase, Phase::Removing);
    }
}
