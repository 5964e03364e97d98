//! The parts of a plan, and how they are shown.

use std::fmt;

use cluster_core::Role;
use machine_types::MachineName;

use crate::{Kind, Labels};

/// One change in a plan, which the user could also make with a separate command. A variant's `keys` field names the
/// options whose values differ between the cluster file and the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    Start(Vec<MachineName>),
    /// Creates machines, or completes their interrupted creation. The machines all belong to one entry of the cluster
    /// file.
    Create {
        names: Vec<MachineName>,
        role: Role,
    },
    Join {
        name: MachineName,
        role: Role,
    },
    SetRole {
        name: MachineName,
        role: Role,
    },
    /// Replaces all labels of a machine.
    Label {
        name: MachineName,
        labels: Labels,
    },
    Set {
        name: MachineName,
        keys: Vec<String>,
    },
    SetAndRestart {
        name: MachineName,
        keys: Vec<String>,
    },
    Upgrade {
        name: MachineName,
        from: String,
        to: String,
    },
    Reinstall {
        name: MachineName,
        keys: Vec<String>,
    },
    /// Removes a machine. If `keys` is not empty, the machine is being replaced because these options differ, and a
    /// later step creates it again.
    Remove {
        name: MachineName,
        keys: Vec<String>,
    },
    Add(Kind, String),
    Update(Kind, String),
    Delete(Kind, String),
}

/// A difference that the plan does not resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Note {
    NeedsPrune(Step),
    /// These options differ, but the machine keeps its current values because the options apply only when a machine is
    /// created.
    Keeps {
        name: MachineName,
        keys: Vec<String>,
    },
    /// These options differ, and another workstation must change them.
    Elsewhere {
        name: MachineName,
        keys: Vec<String>,
    },
    /// The machine's values of these options are not known.
    NotCompared {
        name: MachineName,
        keys: Vec<String>,
    },
    /// The step would leave the store without a majority.
    NeedsManagers(Step),
    Down(MachineName),
    Unknown(MachineName),
    NoQuorum,
}

impl Note {
    /// Returns whether this note means that the run has failed to do what was requested.
    pub fn is_problem(&self) -> bool {
        match self {
            Self::NeedsPrune(_) | Self::Keeps { .. } | Self::NotCompared { .. } => false,
            Self::NeedsManagers(_)
            | Self::Elsewhere { .. }
            | Self::Down(_)
            | Self::Unknown(_)
            | Self::NoQuorum => true,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(names) => write!(f, "start {}", list(names)),
            Self::Create { names, role } => {
                let plural = if names.len() == 1 { "" } else { "s" };
                write!(f, "create {}{plural} {}", noun(*role), list(names))
            }
            Self::Join { name, role } => write!(f, "let {name} join as a {}", noun(*role)),
            Self::SetRole { name, role } => write!(f, "make {name} a {}", noun(*role)),
            Self::Label { name, labels } if labels.is_empty() => write!(f, "remove the labels of {name}"),
            Self::Label { name, labels } => {
                let pairs: Vec<_> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
                write!(f, "set the labels of {name} to {}", pairs.join(", "))
            }
            Self::Set { name, keys } => write!(f, "change {} of {name}", keys.join(", ")),
            Self::SetAndRestart { name, keys } => {
                write!(f, "restart {name} to change its {}", keys.join(", "))
            }
            Self::Upgrade { name, from, to } if from == to => write!(f, "finish the upgrade of {name}"),
            Self::Upgrade { name, from, to } => write!(f, "upgrade {name} from {from} to {to}"),
            Self::Reinstall { name, keys } => {
                write!(f, "erase and reinstall {name} to change its {}", keys.join(", "))
            }
            Self::Remove { name, keys } if keys.is_empty() => write!(f, "remove machine {name}"),
            Self::Remove { name, keys } => {
                write!(f, "remove machine {name} to change its {}", keys.join(", "))
            }
            Self::Add(kind, name) => write!(f, "add {}", object(*kind, name)),
            Self::Update(Kind::User, name) => write!(f, "replace user {name}, who must log in again"),
            Self::Update(kind, name) => write!(f, "update {}", object(*kind, name)),
            Self::Delete(kind, name) => write!(f, "remove {}", object(*kind, name)),
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NeedsPrune(step) => write!(f, "`--prune` would {step}"),
            Self::Keeps { name, keys } => {
                write!(f, "{name} keeps its {}: only new machines get the file's value", keys.join(", "))
            }
            Self::Elsewhere { name, keys } => write!(
                f,
                "cannot change {} of {name} from here: apply the file on the workstation that created it",
                keys.join(", ")
            ),
            Self::NotCompared { name, keys } => write!(
                f,
                "{name} may differ in {}: its values are not recorded, and stay as they are",
                keys.join(", ")
            ),
            Self::Unknown(name) => write!(
                f,
                "{name} is left alone: its state cannot be read; if it is gone, `rmachine rm {name}`"
            ),
            Self::NeedsManagers(step) => {
                write!(f, "cannot {step}: the cluster would lose its quorum; add or repair a manager first")
            }
            Self::Down(name) => {
                write!(f, "{name} is down: repair it, or `rmachine rm {name}` and apply again")
            }
            Self::NoQuorum => write!(f, "the cluster has no quorum"),
        }
    }
}

fn list(names: &[MachineName]) -> String {
    names.iter().map(MachineName::as_str).collect::<Vec<_>>().join(", ")
}

fn noun(role: Role) -> &'static str {
    if role == Role::Manager { "manager" } else { "worker" }
}

fn object(kind: Kind, name: &str) -> String {
    match kind {
        Kind::Backups => "the backup settings".to_owned(),
        Kind::User => format!("user {name}"),
        Kind::Address => format!("floating address {name}"),
        Kind::Kubernetes => "Kubernetes".to_owned(),
        Kind::Unit => format!("unit {name}"),
        Kind::Port => format!("public port {name}"),
        Kind::Stack => format!("stack {name}"),
        Kind::Service => format!("service {name}"),
    }
}
