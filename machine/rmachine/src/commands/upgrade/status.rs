//! Builds the section of `rmachine status --cluster` about releases and updates.

use std::time::UNIX_EPOCH;

use hostos_api::update::Overview;
use machine_cluster::kv::Kv;
use machine_control::failure::Failure;
use machine_control::machine::Machine;

/// The minutes after which a restart counts as overdue.
const OVERDUE: u64 = 15;

/// The update state of a cluster.
#[derive(Default)]
pub(crate) struct Updates {
    overview: Overview,
}

impl Updates {
    /// Fetches the update state, which is empty for a cluster whose release has no updater.
    pub(crate) fn fetch(kv: &Kv) -> Result<Self, Failure> {
        let Some(response) = kv.updates()? else { return Ok(Self::default()) };
        serde_json::from_value(response)
            .map(|overview| Self { overview })
            .map_err(|error| Failure::because("invalid response", &error))
    }

    /// Returns the release that the machine with this id runs.
    pub(crate) fn release(&self, id: &str, machine: Option<&Machine>) -> Option<String> {
        self.overview
            .machines
            .get(id)
            .map(|status| status.release.to_string())
            .or_else(|| machine?.driver.image())
    }

    /// Returns the update status that the machine itself reports, if the status contains more than the release.
    pub(crate) fn activity(&self, id: &str) -> Option<String> {
        let status = self.overview.machines.get(id)?;
        let has_news =
            status.on_trial || status.pending.is_some() || status.rollback.is_some() || status.note.is_some();
        has_news.then(|| status.to_string())
    }

    /// Returns whether the machine with this id holds the restart lock.
    pub(crate) fn is_holder(&self, id: &str) -> bool {
        self.overview.holders.iter().any(|holder| holder.client.id == id)
    }

    /// Returns a note for each holder of the restart lock, and for each rejected release that does not already appear
    /// in a machine's status.
    pub(crate) fn notes(&self) -> Vec<String> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let holders = self.overview.holders.iter().map(|holder| match (&holder.name, now.saturating_sub(holder.since) / 60) {
            (name, ..OVERDUE) => format!("{name} holds the restart lock"),
            (name, minutes) => format!(
                "{name} has held the restart lock for {minutes} minutes; `sudo hostos update unlock {name}` on a manager releases it"
            ),
        });
        let is_shown = |rejection| {
            self.overview.machines.values().any(|status| status.rollback.as_ref() == Some(rejection))
        };
        holders
            .chain(
                self.overview
                    .rejected
                    .iter()
                    .filter(|rejection| !is_shown(*rejection))
                    .map(ToString::to_string),
            )
            .collect()
    }
}
