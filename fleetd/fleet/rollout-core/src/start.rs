//! The progress of starting one unit with its current content.

use fleet_api::{Outcome, Unit, Why};
use fleet_unit::TargetState;

use crate::cluster::{Cluster, has_failed, is_active, is_global, is_job, is_launched, options};

pub(crate) enum Start {
    /// The unit is up but may still fail, since a simple service is active from the moment it starts.
    Up,
    /// The unit has finished its work, or has none.
    Done,
    Failed(String),
    /// The unit has no result yet. The text describes its current state.
    Pending(String),
}

impl Start {
    /// Determines how far a unit's start has progressed. If the unit was running before the change (`ran_before`), even
    /// an exit with status 0 is a failure, unless the unit has `Type=oneshot`.
    pub(crate) fn of(cluster: &Cluster, unit: &Unit, why: &Why, ran_before: bool) -> Self {
        if unit.desired_state == TargetState::Inactive.as_str() {
            return Self::Done;
        }
        let must_run = ran_before && !is_job(unit);
        let known = if is_launched(unit) && !is_global(unit) && why.reports.is_some() {
            Self::on_its_machine(unit, why, must_run)
        } else {
            Self::of_copies(cluster, unit, why, must_run)
        };
        match known {
            Some(start) => start,
            None if ran_before && unit.name.ends_with(".mount") => {
                Self::Pending("a filesystem stays mounted while a process uses it".to_owned())
            }
            None => Self::Pending(format!("{}: {}", unit.name, why.explanation)),
        }
    }

    fn on_its_machine(unit: &Unit, why: &Why, must_run: bool) -> Option<Self> {
        let hash = options(unit).hash();
        let report =
            why.reports.iter().flatten().find(|it| it.machine_id == why.machine_id && it.hash == hash)?;
        let sentence = report.sentence.clone();
        Some(match report.outcome {
            Outcome::Running => Self::Up,
            Outcome::Finished if must_run => {
                Self::Failed(format!("{sentence}, but its previous version was running"))
            }
            Outcome::Finished => Self::Done,
            Outcome::Failed => Self::Failed(sentence),
            Outcome::Loaded | Outcome::Starting | Outcome::Other => Self::Pending(sentence),
        })
    }

    /// Determines the progress from the unit's states on its machines. This is used for global units, for loaded units
    /// that other units may start, and when fleetd sends no reports.
    fn of_copies(cluster: &Cluster, unit: &Unit, why: &Why, must_run: bool) -> Option<Self> {
        let hash = options(unit).hash();
        if let Some(report) =
            why.reports.iter().flatten().find(|it| it.hash == hash && it.outcome == Outcome::Failed)
        {
            return Some(Self::Failed(report.sentence.clone()));
        }
        let copies = cluster.copies(&unit.name);
        let mut new = copies.iter().filter(|copy| copy.hash == hash);
        if new.any(|copy| has_failed(copy) || copy.systemd_load_state == "bad-setting") {
            return Some(Self::Failed(format!("{} failed; `fleetctl list-units` shows where", unit.name)));
        }
        if copies.iter().any(|copy| copy.hash != hash || copy.systemd_active_state == "activating") {
            return None;
        }
        if must_run && !copies.iter().any(is_active) {
            return Some(Self::Pending("it runs nowhere, but its previous version did".to_owned()));
        }
        Some(Self::Up)
    }
}
