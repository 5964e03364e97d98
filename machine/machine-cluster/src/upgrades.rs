//! The client of a cluster's stored upgrade, which [`fleet_lock::upgrade`] describes.

use fleet_client::Request;
pub use fleet_lock::upgrade::{Action, IMAGE_UPLOAD, Outcome, Phase, Step, Upgrade};
use http::Method;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::ports::FLEET_PORT;

use crate::cluster;
use crate::kv::{Kv, READ_TIMEOUT};
use crate::members::RequestError;

const PATH: &str = "/updates/upgrade";

impl Kv {
    /// Returns the newest upgrade. Managers up to 0.5.0 have none.
    pub fn upgrade(&self) -> Result<Option<Upgrade>, Failure> {
        match self.call_fleet(Request::get(PATH)) {
            Err(RequestError::Unknown { .. }) => Ok(None),
            answer => serde_json::from_value(answer?).map_err(|error| {
                Failure::because("the cluster's upgrade cannot be read", &error)
                    .hint("a newer rmachine may have begun it; use that one")
            }),
        }
    }

    /// Returns whether a machine's own fleetd runs, reaches the store, and can take part in a stored upgrade.
    pub fn can_follow_upgrade(&self, machine: &Machine) -> bool {
        let endpoints = Vec::from_iter(cluster::endpoint(machine, FLEET_PORT));
        let answer = self.call_fleet_at(&endpoints, Request::get(PATH), READ_TIMEOUT);
        answer.inspect_err(|error| tracing::debug!(%error, "the machine follows no stored upgrade")).is_ok()
    }

    /// Stores an upgrade, which the cluster then performs. Repeating the request changes nothing.
    pub fn begin_upgrade(&self, upgrade: &Upgrade) -> Result<(), Failure> {
        let body = serde_json::to_string(upgrade).expect("an upgrade is plain JSON");
        self.call_fleet(Request::new(Method::PUT, PATH).with_body(body))?;
        tracing::debug!(target: "step", "upgrade stored");
        Ok(())
    }

    /// Lets an upgrade that a failure has stopped continue with the next machine.
    pub fn continue_upgrade(&self) -> Result<(), Failure> {
        self.post_to_fleet(&format!("{PATH}/continue")).map(drop)
    }

    /// Cancels a running upgrade, or forgets one that does not run.
    pub fn cancel_upgrade(&self) -> Result<(), Failure> {
        Ok(self.call_fleet(Request::new(Method::DELETE, PATH)).map(drop)?)
    }
}
