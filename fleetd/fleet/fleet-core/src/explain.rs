//! Explains a unit's placement, or why it has none, in a sentence that a user can act on.

use std::collections::BTreeMap;
use std::fmt;

use crate::MachineId;

/// A reason why a unit cannot run on one machine, or on any machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The machine is being drained.
    Draining,
    /// `MachineID` names another machine.
    OtherMachine,
    /// The machine's metadata does not meet this requirement, which is written in a form such as `key=value|value`.
    Metadata(String),
    /// A `MachineOf` peer runs elsewhere.
    PeerElsewhere(String),
    /// The unit conflicts with the named unit on the machine.
    Conflict(String),
    /// The named unit on the machine replaces this unit.
    ReplacedBy(String),
    /// Not enough memory is free.
    Memory,
    /// Not enough CPU is free.
    Cpu,
    /// A `MachineOf` peer has no machine yet (no single machine is at fault).
    PeerUnscheduled(String),
    /// `MachineID` names a machine that is not in the cluster.
    MachineGone(String),
    /// This unit and an already placed unit each name the other in `Replaces=`. The placed unit stays.
    Rival(String),
}

impl Obstacle {
    /// Describes the obstacle without a subject, as in "lacks free memory". Returns `None` if the obstacle is not a
    /// property of a machine.
    #[must_use]
    pub fn machine_predicate(&self) -> Option<String> {
        if matches!(self, Self::PeerUnscheduled(_) | Self::MachineGone(_) | Self::Rival(_)) {
            return None;
        }
        Some(self.sentence("", 1).trim_start().to_owned())
    }

    /// Describes the obstacle in a sentence that starts with `subject`, as in "3 machines lack free memory". `count` is
    /// the number of machines, which decides whether the verb is singular or plural. An obstacle that is not a property
    /// of a machine ignores both arguments.
    fn sentence(&self, subject: &str, count: usize) -> String {
        let s = if count == 1 { "s" } else { "" };
        match self {
            Self::Draining => format!("{subject} {} draining", if count == 1 { "is" } else { "are" }),
            Self::OtherMachine => {
                format!("{subject} {} not the one it names", if count == 1 { "is" } else { "are" })
            }
            Self::Metadata(wanted) => format!("{subject} lack{s} {wanted}"),
            Self::PeerElsewhere(peer) => {
                format!("{subject} do{} not run {peer}", if count == 1 { "es" } else { "" })
            }
            Self::Conflict(unit) => format!("{subject} conflict{s} with {unit}"),
            Self::ReplacedBy(unit) => format!("{subject} run{s} {unit}, which replaces it"),
            Self::Memory => format!("{subject} lack{s} free memory"),
            Self::Cpu => format!("{subject} lack{s} free CPU"),
            Self::PeerUnscheduled(peer) => format!("its peer {peer} has no machine"),
            Self::MachineGone(id) => format!("machine {id} is not in the cluster"),
            Self::Rival(unit) => format!("it and {unit} replace each other"),
        }
    }
}

impl fmt::Display for Obstacle {
    /// Describes the obstacle for the machine that a unit is on.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence("its machine", 1))
    }
}

/// The reasons for a placement decision: how many machines were eligible, and how many each obstacle ruled out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// The machine that was chosen.
    pub machine: Option<MachineId>,
    /// How many machines there are.
    pub machines: usize,
    /// The number of machines that could run the unit.
    pub eligible: usize,
    /// The obstacles on the other machines, each with its number of machines.
    pub obstacles: BTreeMap<Obstacle, usize>,
}

impl Explanation {
    /// Describes how many machines there are, and how many of them each obstacle excludes.
    #[must_use]
    pub fn counts(&self) -> String {
        let mut text = format!("{} machine{}", self.machines, if self.machines == 1 { "" } else { "s" });
        if self.eligible > 0 {
            text.push_str(&format!(", {} eligible", self.eligible));
        }
        let mut obstacles: Vec<_> = self.obstacles.iter().collect();
        obstacles.sort_by(|a, b| b.1.cmp(a.1).then(a.0.cmp(b.0)));
        for (index, (obstacle, count)) in obstacles.into_iter().enumerate() {
            text.push_str(if index == 0 { ": " } else { ", " });
            text.push_str(&obstacle.sentence(&count.to_string(), *count));
        }
        text
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.machine {
            Some(machine) => write!(f, "scheduled on {machine}: {}", self.counts()),
            None if self.eligible > 0 => write!(f, "not scheduled yet: {}", self.counts()),
            None => write!(f, "unschedulable: {}", self.counts()),
        }
    }
}
