//! Describes the volumes for `GET /fleet/v1/volumes`.

use serde::Serialize;
use swarm_api::volumes::{Volume, VolumeStatus};

use super::policy::{self, Policy, Sharing};
use super::upkeep::hostname;
use super::{Catalog, Locator, Records, Site, replicated, transfers};
use crate::homes::{self, Homes};
use crate::platforms::Mismatches;
use crate::{State, TaskRecord};

/// The replicas' notes of [`homes::report`], and all volumes.
#[derive(Debug, Serialize)]
pub struct Report {
    #[serde(flatten)]
    replicas: homes::Report,
    pub volumes: Vec<VolumeStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replicated: Vec<replication_core::Summary>,
    /// What decides whether the machines can hold copies.
    machines: replication_core::Cluster,
}

impl Report {
    /// The copies of the volumes that are replicated.
    pub fn replicated(&self) -> &[replication_core::Summary] {
        &self.replicated
    }
}

/// Returns the report, with the volumes ordered by name and host name.
pub fn report(state: &State, homes: &Homes, catalog: &Catalog) -> Report {
    let records = Records::of(state, catalog);
    let locator = Locator { state, homes, records: &records, mismatches: &Mismatches::of(state) };
    let is_bound = |task: &TaskRecord| {
        let site = locator.site(task, homes::location(state, homes, task));
        match site {
            Some(Site::On(pin)) => task.bound_machine().is_none() || pin.hindrance.is_some(),
            Some(Site::Nowhere(_)) => true,
            Some(Site::Anywhere(_)) | None => false,
        }
    };
    let mut volumes: Vec<_> = records.all().map(|volume| describe(state, &records, volume)).collect();
    volumes.extend(replicated::statuses(state, &records));
    for status in &mut volumes {
        let volume = &status.volume;
        if let Some(report) = catalog.backups.get(&(volume.machine.clone(), volume.id.clone())) {
            status.backup_error.clone_from(&report.error);
            status.backup_damage.clone_from(&report.damage);
        }
    }
    volumes.sort_by(|a, b| (&a.volume.name, &a.volume.hostname).cmp(&(&b.volume.name, &b.volume.hostname)));
    let replicated = replicated::summaries(state, &records);
    let machines = replicated::machines(state, &records, &[]);
    Report { replicas: homes::report_with(state, homes, &is_bound), volumes, replicated, machines }
}

fn describe(state: &State, records: &Records<'_>, volume: &Volume) -> VolumeStatus {
    let mut status = VolumeStatus::default();
    status.volume = volume.clone();
    status.condition = records.condition(volume);
    let findings = records.findings(volume).into_iter();
    status.found_on = findings.map(|(machine, _)| hostname(state, machine)).collect();
    status.progress = transfers::progress(records, volume).cloned();
    if is_meant_to_be_unique(state, volume) {
        let recorded =
            records.named(&volume.name).filter(|other| other.id != volume.id && !other.per_machine);
        let machines = records.inventories().map(|(machine, _)| machine);
        let unrecorded = machines.filter(|machine| {
            records.at(machine, &volume.name).is_none() && records.holding(machine, &volume.name).is_some()
        });
        status.duplicates.extend(recorded.map(|other| other.hostname.clone()));
        status.duplicates.extend(unrecorded.map(|machine| hostname(state, machine)));
    }
    status
}

/// Whether a user of the volume would expect no other volume of that name.
fn is_meant_to_be_unique(state: &State, volume: &Volume) -> bool {
    let mut specs = state.services.values().map(|service| &service.spec);
    specs.any(|spec| {
        let is_single = Sharing::of(spec) == Sharing::Cluster
            || Policy::of(spec) == Policy::Return && !policy::asks_to_be_spread(spec);
        volume.users.contains(&spec.name) && is_single && !policy::is_pinned(spec)
    })
}
