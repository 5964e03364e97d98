//! Builds the section of `rmachine status --cluster` about releases and updates.

use std::time::UNIX_EPOCH;

use hostos_api::update::Overview;
use machine_cluster::kv::Kv;
use machine_cluster::removals::Removal;
use machine_cluster::upgrades::Upgrade;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

use super::watch;

/// The minutes after which a restart counts as overdue.
const OVERDUE: u64 = 15;

/// The update state of a cluster.
#[derive(Default)]
pub(crate) struct Updates {
    overview: Overview,
    upgrade: Option<Upgrade>,
    removal: Option<Removal>,
}

impl Updates {
    /// Fetches the update state, which is empty for a cluster whose release has no updater.
    pub(crate) fn fetch(kv: &Kv) -> Result<Self, Failure> {
        let Some(response) = kv.updates()? else { return Ok(Self::default()) };
        let overview =
            serde_json::from_value(response).map_err(|error| Failure::because("invalid response", &error))?;
        Ok(Self { overview, upgrade: kv.upgrade()?, removal: kv.removal()? })
    }

    /// Describes an upgrade that the cluster has not finished, with the commands that help.
    pub(crate) fn problem(&self, cluster: &MachineName) -> Option<String> {
        let upgrade = self.upgrade.as_ref()?;
        let Some(step) = upgrade.current() else {
            let (step, outcome) = watch::last_failure(upgrade)?;
            return Some(format!(
                "{}; {}",
                watch::failure_of(step, outcome),
                watch::choices(upgrade, cluster)?
            ));
        };
        let number = upgrade.steps.iter().filter(|step| step.outcome().is_some()).count() + 1;
        let activity = watch::line_of(step).map(|line| format!(" ({line})")).unwrap_or_default();
        Some(format!(
            "the cluster is upgrading `{}`, machine {number} of {}{activity}: `rmachine upgrade --watch --cluster {cluster}` \
             follows it",
            step.name,
            upgrade.steps.len()
        ))
    }

    /// Describes a removal of machines that the cluster has not finished.
    pub(crate) fn removal_problem(&self) -> Option<String> {
        let removal = self.removal.as_ref().filter(|removal| removal.is_running())?;
        let activity = if removal.note.is_empty() { String::new() } else { format!(" ({})", removal.note) };
        Some(format!(
            "the cluster is removing {}{activity}: if that command was interrupted, repeat it to follow the removal",
            removal.names()
        ))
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

    /// Returns a note for each holder of the restart lock, for each rejected release that does not already appear
    /// in a machine's status, and for a failure that has ended the last upgrade.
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
        let ended =
            self.upgrade.as_ref().filter(|upgrade| !upgrade.is_stopped && upgrade.current().is_none());
        let failed = ended.and_then(watch::last_failure);
        holders
            .chain(
                self.overview
                    .rejected
                    .iter()
                    .filter(|rejection| !is_shown(*rejection))
                    .map(ToString::to_string),
            )
            .chain(failed.map(|(step, outcome)| watch::failure_of(step, outcome)))
            .collect()
    }
}
