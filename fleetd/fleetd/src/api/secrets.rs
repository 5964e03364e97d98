//! Gives units their swarm secrets. A unit asks its own machine's daemon, which asks a manager. The manager answers only
//! if a unit of that machine names the secret in `Secret=`.
//!
//! Units run as root, so they are not separated from each other on one machine. Workers cannot submit units while the
//! swarm has secrets, and a unit that a worker submitted earlier gets none.
//!
//! A secret for units carries a label that only administrators can set. It is therefore protected from its creation
//! on, also while no unit names it, and no other user can have chosen its value.

use bytes::Bytes;
use fleet_core::{MachineId, runs_global};
use fleet_registry::Snapshot;
use fleet_unit::{TargetState, UnitName};
use http::StatusCode;
use http_body_util::{BodyExt as _, Full};
use swarm_api::SecretSpec;

use super::Api;
use super::api_error::{ApiError, api_error};
use super::reply::{Reply, with_body};
use crate::view::View;

/// The label of the secrets that units may fetch.
pub(crate) const UNITS_LABEL: &str = "rmachine.units";

pub(crate) fn is_for_units(spec: &SecretSpec) -> bool {
    spec.labels.get(UNITS_LABEL).is_some_and(|value| value == "true")
}

impl Api {
    /// Serves `GET secrets/NAME`, for programs on this machine.
    pub(super) async fn secret(&self, name: &str) -> Result<Reply, ApiError> {
        if self.source.is_some() {
            let message = "a secret is given only to a unit, on its own machine's socket";
            return Err(api_error(StatusCode::FORBIDDEN, message));
        }
        let node = self.node().ok_or_else(|| {
            api_error(StatusCode::NOT_FOUND, "this machine is not part of a swarm, so there are no secrets")
        })?;
        Ok(node.answer_unit_secret(name).await)
    }

    /// Returns the reason why `machine` may not read `secret`, if there is one.
    pub(crate) async fn refusal_of_secret(
        &self,
        machine: &str,
        secret: &str,
    ) -> anyhow::Result<Option<String>> {
        Ok(refusal(self.snapshot().await?, machine, secret))
    }
}

/// Wraps the content of a secret or config in a response.
pub(crate) fn content(data: Bytes) -> Reply {
    with_body(StatusCode::OK, "application/octet-stream", Full::new(data).boxed())
}

fn refusal(snapshot: Snapshot, machine: &str, secret: &str) -> Option<String> {
    let users = snapshot.units.iter().filter(|(name, unit)| unit.options.names_secret(name, secret));
    let users: Vec<(UnitName, bool)> =
        users.map(|(name, unit)| (name.clone(), unit.options.is_confined())).collect();
    let cluster = View::new(snapshot).cluster;
    let id = MachineId(machine.to_owned());
    let is_there = |name: &UnitName| match cluster.unit(name) {
        Some(unit) if unit.placement.global => {
            unit.target != TargetState::Inactive && runs_global(&cluster, unit, &id).is_ok()
        }
        _ => cluster.machine_of(name) == Some(&id),
    };
    let mut reason = format!("machine {machine} has no unit with `Secret={secret}` in its section [X-Fleet]");
    for (name, is_confined) in users.iter().filter(|(name, _)| is_there(name)) {
        if !is_confined {
            return None;
        }
        reason = format!(
            "{name} gets no secret, because it is marked as a worker's unit: destroy it, and submit it as an \
             administrator, without `rmachine.role==worker`; `rmachine.role=worker` keeps it off the managers"
        );
    }
    Some(reason)
}
