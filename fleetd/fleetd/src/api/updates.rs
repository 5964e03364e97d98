//! Serves the `updates` routes for the restart lock and the machines' update state. The logic is in `fleet-lock`.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use cluster_core::members::{Change, Member};
use fleet_join::CertificateRole;
use fleet_lock::removal::Leaving;
use fleet_lock::upgrade::{self, Report, Upgrade};
use fleet_lock::{Coordinator, PROTOCOL_HEADER, Slots};
use http::{HeaderMap, HeaderValue, Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;

use super::api_error::{ApiError, body_of};
use super::peer::PASSED_ON;
use super::reply::{Reply, with_body};
use super::{Api, Role};

const LONGEST_BODY: usize = 16 * 1024;
/// The limit for an upgrade or a removal, which has up to 300 bytes for each machine.
const LONGEST_UPGRADE: usize = 1024 * 1024;

impl Api {
    pub(super) async fn updates(
        &self,
        path: &str,
        role: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let method = request.method().clone();
        let mut headers = request.headers().clone();
        // Workers may not write these keys.
        if self.signer().is_worker() && (method != Method::GET || path.is_empty()) {
            return self.by_manager(request).await;
        }
        if headers.contains_key(PASSED_ON) {
            // Restore the protocol header, because a worker forwards only the body of a request.
            headers.insert(PROTOCOL_HEADER, HeaderValue::from_static("true"));
        }
        let machine = match role {
            Role::Known(CertificateRole::Machine { id, .. }) => Some(id.as_str()),
            _ => None,
        };
        let limit = if matches!(path, "upgrade" | "removal") { LONGEST_UPGRADE } else { LONGEST_BODY };
        let body = body_of(request, limit).await?;
        let request = fleet_lock::Request { method: &method, path, headers: &headers, body: &body, machine };
        let coordinator =
            if method == Method::POST { self.coordinator().await } else { self.without_swarm() };
        let (status, answer) = coordinator.answer(request).await;
        Ok(with_body(status, "application/json", Full::new(Bytes::from(answer)).boxed()))
    }

    /// Returns a coordinator that can take and release the restart lock.
    pub(crate) async fn coordinator(&self) -> Coordinator<'_> {
        let Some(node) = self.node() else { return self.without_swarm() };
        let slots = async {
            let slots = node.control.read(|state| Ok(Slots::of(state))).await.ok()?;
            Some(slots.with_last_copies(node.control.last_copies().await.ok()?))
        };
        self.without_swarm().with_swarm(slots.await)
    }

    fn without_swarm(&self) -> Coordinator<'_> {
        Coordinator::new(&self.registry, UNIX_EPOCH.elapsed().unwrap_or_default().as_secs())
    }

    /// Takes a machine out of the store, and then out of the fleet, after which the other members stop talking to it.
    pub(crate) async fn expel(&self, machine: Leaving) -> Result<(), String> {
        let expel = async {
            let plan = |all: &[Member]| {
                all.iter()
                    .filter(|it| machine.members.contains(&it.id))
                    .map(|it| Change::Remove(it.id))
                    .collect()
            };
            swarm_node::voters::change(self.registry.client(), plan).await?;
            anyhow::Ok(self.revoke_machine(&machine.id).await?)
        };
        expel.await.map_err(|error| format!("`{}` is not removed: {error:#}", machine.name))
    }

    /// Reads the stored upgrade.
    pub(crate) async fn stored_upgrade(&self) -> anyhow::Result<Option<Upgrade>> {
        let Some(stored) = self.registry.client().get(upgrade::key(&self.registry)).await? else {
            return Ok(None);
        };
        Ok(serde_json::from_slice(&stored.value)?)
    }

    /// Records this machine's progress in the stored upgrade, through a manager if this machine is a worker.
    pub(crate) async fn report_upgrade(&self, machine: &str, report: &Report) -> anyhow::Result<()> {
        let path = format!("upgrade-report/{machine}");
        let body = serde_json::to_vec(report)?;
        let status = if self.signer().is_worker() {
            let passed =
                self.pass_to_signer(&Method::PUT, &format!("/fleet/v1/updates/{path}"), body.into()).await;
            passed.unwrap_or_else(ApiError::into_reply).status()
        } else {
            let request = fleet_lock::Request {
                method: &Method::PUT,
                path: &path,
                headers: &HeaderMap::new(),
                body: &body,
                machine: Some(machine),
            };
            self.without_swarm().answer(request).await.0
        };
        anyhow::ensure!(status.is_success(), "the report was answered with {status}");
        Ok(())
    }
}
