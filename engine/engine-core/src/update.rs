//! Validates and applies the changes that `docker update` makes to a container's limits.

use engine_api::host_config::{HostConfig, RestartPolicy};
use engine_types::{Error, Result};
use serde::Deserialize;

use crate::create::NO_BLKIO_WEIGHT;
use crate::record::Record;
use crate::system::System;
use crate::{checks, settings};

/// The settings that `POST /containers/{id}/update` may change. A zero or empty value leaves a setting unchanged.
#[derive(Debug, Default, Deserialize)]
#[serde(rename(deserialize = "container.UpdateConfig"), rename_all = "PascalCase", default)]
pub struct Update {
    cpu_shares: i64,
    memory: i64,
    nano_cpus: i64,
    cpu_period: i64,
    cpu_quota: i64,
    cpu_realtime_period: i64,
    cpu_realtime_runtime: i64,
    cpuset_cpus: String,
    cpuset_mems: String,
    memory_reservation: i64,
    memory_swap: i64,
    pids_limit: Option<i64>,
    blkio_weight: u16,
    restart_policy: RestartPolicy,
}

impl Update {
    /// The container's settings after the update, and warnings for the client.
    pub fn plan(mut self, record: &Record, system: &dyn System) -> Result<(HostConfig, Vec<String>)> {
        checks::check_realtime(self.cpu_realtime_period, self.cpu_realtime_runtime).map_err(Error::bad)?;
        let mut warnings = Vec::new();
        if self.blkio_weight > 0 && !system.has_blkio_weight() {
            self.blkio_weight = 0;
            warnings.push(NO_BLKIO_WEIGHT.to_owned());
        }
        let cannot = |reason: &str| format!("Cannot update container {}: {reason}", record.id);
        let conflict = |reason: &str| Error::conflict(cannot(reason));
        if record.state.is_removing() {
            return Err(Error::internal(cannot("container is marked for removal and cannot be \"update\"")));
        }
        let mut host = record.host.clone();
        if self.memory > 0 && self.memory_swap == 0 && host.memory_swap > 0 && self.memory > host.memory_swap
        {
            return Err(conflict(
                "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time",
            ));
        }
        if let Some((new, old)) = self.cpu_conflict(&host) {
            return Err(conflict(&format!(
                "Conflicting options: {new} cannot be updated as {old} has already been set"
            )));
        }
        if host.auto_remove && !matches!(self.restart_policy.name.as_str(), "" | "no") {
            return Err(conflict(
                "Restart policy cannot be updated because AutoRemove is enabled for the container",
            ));
        }
        self.apply(&mut host);
        settings::check_host(&host, system).map_err(Error::bad)?;
        Ok((host, warnings))
    }

    /// Finds a conflict between the update's CPU limits and the container's current limits. `NanoCPUs` cannot be
    /// combined with a CPU period or quota. Returns the names of the new limit and the current limit.
    fn cpu_conflict(&self, host: &HostConfig) -> Option<(&'static str, &'static str)> {
        match () {
            () if host.nano_cpus > 0 && self.cpu_period > 0 => Some(("CPU Period", "NanoCPUs")),
            () if host.nano_cpus > 0 && self.cpu_quota > 0 => Some(("CPU Quota", "NanoCPUs")),
            () if self.nano_cpus > 0 && host.cpu_period > 0 => Some(("Nano CPUs", "CPU Period")),
            () if self.nano_cpus > 0 && host.cpu_quota > 0 => Some(("Nano CPUs", "CPU Quota")),
            () => None,
        }
    }

    /// Drops the PIDs limit, which API versions before 1.40 ignore.
    pub fn without_pids_limit(self) -> Update {
        Update { pids_limit: None, ..self }
    }

    fn apply(&self, host: &mut HostConfig) {
        for (new, old) in [
            (self.cpu_shares, &mut host.cpu_shares),
            (self.memory, &mut host.memory),
            (self.nano_cpus, &mut host.nano_cpus),
            (self.cpu_period, &mut host.cpu_period),
            (self.cpu_quota, &mut host.cpu_quota),
            (self.memory_reservation, &mut host.memory_reservation),
            (self.memory_swap, &mut host.memory_swap),
        ] {
            if new != 0 {
                *old = new;
            }
        }
        for (new, old) in
            [(&self.cpuset_cpus, &mut host.cpuset_cpus), (&self.cpuset_mems, &mut host.cpuset_mems)]
        {
            if !new.is_empty() {
                old.clone_from(new);
            }
        }
        if self.blkio_weight != 0 {
            host.blkio_weight = self.blkio_weight;
        }
        // Zero and negative values mean unlimited.
        if let Some(pids) = self.pids_limit {
            host.pids_limit = Some(pids.max(0));
        }
        if !self.restart_policy.name.is_empty() {
            host.restart_policy = self.restart_policy.clone();
        }
    }
}
