//! A replicated volume as `GET /fleet/v1/volumes` lists it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::leader::View;
use crate::{Member, Phase, requests, status};

/// What users see of a replicated volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Summary {
    pub id: String,
    pub name: String,
    /// The size of the filesystem in bytes.
    pub size: u64,
    /// The names of the services that mount the volume.
    pub users: BTreeSet<String>,
    /// The primary, and then the secondary.
    pub copies: Vec<CopySummary>,
    /// Why tasks cannot start, as a predicate of the volume. It is empty if they can.
    pub wait: String,
    /// Whether the volume would survive the loss of either machine.
    pub is_redundant: bool,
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
    /// Whether the volume would lose writes if this copy were destroyed now.
    pub is_indispensable: bool,
    /// What is lost if an operator chooses this copy. It is empty unless the copy can be chosen now.
    pub cost_of_choice: String,
}

impl Summary {
    /// Describes a volume, except for its users.
    pub fn of(view: View<'_>) -> Self {
        let record = view.record;
        let describe = |member: &Member| CopySummary {
            machine: member.machine.clone(),
            hostname: member.hostname.clone(),
            state: status::copy_state(view, member).to_string(),
            is_indispensable: requests::check_departure(view, &member.machine).is_err(),
            cost_of_choice: requests::choose_copy(view, &member.machine)
                .map(|(_, cost)| cost)
                .unwrap_or_default(),
        };
        Self {
            id: record.id.clone(),
            name: record.name.clone(),
            size: record.size,
            users: BTreeSet::new(),
            copies: vec![describe(&record.primary), describe(&record.secondary)],
            wait: status::wait(view).map(|wait| wait.to_string()).unwrap_or_default(),
            is_redundant: record.phase == Phase::Mirrored
                && view.is_up(&record.primary)
                && view.can_take_over(),
        }
    }

    /// Returns whether `word` is the volume's name or id.
    pub fn is_named(&self, word: &str) -> bool {
        word == self.name || word == self.id
    }

    /// Lists the copies with their states, as in `a (current), b (syncing 40%)`.
    pub fn describe_copies(&self) -> String {
        Vec::from_iter(self.copies.iter().map(|copy| format!("{} ({})", copy.hostname, copy.state)))
            .join(", ")
    }
}
