//! A replicated volume as `GET /fleet/v1/volumes` lists it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swarm_api::Timestamp;

use crate::leader::View;
use crate::{Member, Phase, Report, growth, requests, status};

/// What users see of a replicated volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Summary {
    pub id: String,
    pub name: String,
    /// The size of each copy in bytes.
    pub size: u64,
    /// The names of the services that mount the volume.
    pub users: BTreeSet<String>,
    /// The services that have asked for the copies. If one of them mounts the volume without the labels, and no service
    /// has them, it becomes a local volume.
    pub askers: BTreeSet<String>,
    /// The primary, and then the secondary.
    pub copies: Vec<CopySummary>,
    /// The copy that the secondary has replaced, until the secondary is current.
    pub former: Option<CopySummary>,
    /// Why tasks cannot start, as a predicate of the volume. It is empty if they can.
    pub wait: String,
    /// Whether the volume would survive the loss of either machine.
    pub is_redundant: bool,
    /// Whether the data is still in a local volume, which has the same id.
    pub is_converting: bool,
    /// Why the volume does not get the size that its labels ask for, as a predicate of the volume, or nothing.
    pub size_problem: String,
    /// The id of the machine to which the volume is moving, or nothing.
    pub destination: String,
}

/// One copy of a [`Summary`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CopySummary {
    pub machine: String,
    pub hostname: String,
    /// A [`CopyState`](status::CopyState) as text.
    pub state: String,
    /// The percentage of the blocks that are known to be up to date.
    pub percent: u8,
    /// Since when the record has not counted this copy as current.
    pub stale_since: Option<Timestamp>,
    /// Whether the volume would lose writes if this copy were destroyed now.
    pub is_indispensable: bool,
    /// What is lost if an operator chooses this copy. It is empty unless the copy can be chosen now.
    pub cost_of_choice: String,
    /// What keeps the copy's machine from its next step, or nothing.
    pub error: String,
}

impl Summary {
    /// Describes a volume.
    pub fn of(view: View<'_>) -> Self {
        let record = view.record;
        let describe = |member: &Member| CopySummary {
            machine: member.machine.clone(),
            hostname: member.hostname.clone(),
            state: status::copy_state(view, member).to_string(),
            percent: match status::copy_state(view, member) {
                status::CopyState::Current => 100,
                status::CopyState::Syncing(percent) => percent,
                _ => 0,
            },
            stale_since: if *member == record.primary { None } else { record.stale_since },
            is_indispensable: requests::check_departure(view, &member.machine).is_err(),
            cost_of_choice: requests::choose_copy(view, &member.machine)
                .map(|(_, cost)| cost)
                .unwrap_or_default(),
            error: Report::of(view.reports, member).map(|it| it.error.clone()).unwrap_or_default(),
        };
        Self {
            id: record.volume.id.clone(),
            name: record.name.clone(),
            size: record.size,
            users: record.volume.users.clone(),
            askers: record.askers.clone(),
            copies: vec![describe(&record.primary), describe(&record.secondary)],
            former: record.former.as_ref().map(describe),
            wait: status::wait(view).map(|wait| wait.to_string()).unwrap_or_default(),
            is_redundant: record.phase == Phase::Mirrored
                && view.is_up(&record.primary)
                && view.can_take_over(),
            is_converting: record.is_new && record.source.is_some(),
            size_problem: growth::obstacle(view).unwrap_or_default(),
            destination: record.destination.as_ref().map(|it| it.machine.clone()).unwrap_or_default(),
        }
    }

    /// Returns whether `word` is the volume's name or id.
    pub fn is_named(&self, word: &str) -> bool {
        word == self.name || word == self.id
    }

    /// Returns the copies that an operator can choose now.
    pub fn choices(&self) -> impl Iterator<Item = &CopySummary> {
        self.copies.iter().chain(&self.former).filter(|copy| !copy.cost_of_choice.is_empty())
    }

    /// Lists the copies with their states, the former one last, as in `a (current), b (syncing 40%)`.
    pub fn describe_copies(&self) -> String {
        let copies = self.copies.iter().chain(&self.former);
        Vec::from_iter(copies.map(|copy| format!("{} ({})", copy.hostname, copy.state))).join(", ")
    }
}
