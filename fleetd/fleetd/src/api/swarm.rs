//! Implements the parts of fleet's API that involve swarm mode. They handle calls between nodes, choose each
//! certificate's role and lifetime, and deal with units that workers submit.

use std::sync::Arc;

use fleet_join::{CertificateRole, MemberRole};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::api_error::{ApiError, api_error, body_of};
use super::membership::LONGEST_BODY;
use super::reply::{self, Reply};
use super::{Api, Role};
use crate::swarm::{BACKUP_PATH, COPY_PATH, Node, PEER_PATH};

impl Api {
    /// Attaches the machine's swarm node to the API, until the node is dropped.
    pub(crate) fn attach(&self, node: &Arc<Node>) {
        let _ = self.node.set(Arc::downgrade(node));
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.get()?.upgrade()
    }

    pub(super) async fn answer_node(
        &self,
        caller: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let Role::Known(CertificateRole::Machine { id, role }) = caller else {
            return Err(api_error(StatusCode::FORBIDDEN, "this needs the certificate of a machine"));
        };
        let node = self.node().ok_or_else(|| {
            api_error(StatusCode::SERVICE_UNAVAILABLE, "this machine does not serve swarm mode")
        })?;
        if request.method() == Method::POST && request.uri().path() == BACKUP_PATH {
            return Ok(node.answer_backup_call(id, *role, request).await);
        }
        let (head, body) = request.into_parts();
        let longest =
            if head.uri.path().starts_with(COPY_PATH) { volume_copy::LONGEST_REQUEST } else { LONGEST_BODY };
        let body = body_of(Request::new(body), longest).await?;
        Ok(node.answer_peer(id, *role, Request::from_parts(head, body)).await)
    }

    /// Serves `GET tasks/MACHINE`. Returns the names of the swarm tasks that must still stop before the machine is
    /// drained.
    pub(super) async fn tasks_on(&self, machine: &str) -> Result<Reply, ApiError> {
        let node = match self.node() {
            Some(node) if !self.signer().is_worker() => node,
            _ => return Err(api_error(StatusCode::NOT_FOUND, "this machine is not a manager of a swarm")),
        };
        let slots = node.control.read(|state| Ok(fleet_lock::Slots::of(state))).await;
        let slots = slots.map_err(|error| api_error(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()))?;
        Ok(reply::json(&slots.occupying(machine)))
    }

    /// Authorizes another machine's request. Returns `None` if swarm mode has no rule for it.
    pub(super) async fn permit_node(&self, method: &Method, inside: &str) -> Option<Result<(), String>> {
        if changes_unit(method, inside) && self.signer().signs() {
            return Some(self.node()?.permit_worker_units().await.map_err(|error| error.to_string()));
        }
        inside.starts_with(PEER_PATH).then_some(Ok(()))
    }

    /// Returns whether a request must go through a manager, because it changes a unit and this machine is a worker.
    /// Returns false in older clusters, whose stores let workers write units directly.
    pub(super) async fn must_submit_by_manager(&self, method: &Method, inside: &str) -> bool {
        changes_unit(method, inside) && self.signer().is_worker() && self.registry.units_are_closed().await
    }

    /// Resets the swarm role of a removed or readmitted machine, if this machine is a swarm node. See
    /// [`Node::reset_role`].
    pub(super) async fn reset_role(&self, id: &str) -> Result<(), ApiError> {
        let Some(node) = self.node() else { return Ok(()) };
        node.reset_role(id)
            .await
            .map_err(|error| api_error(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}")))
    }

    /// The role that the swarm has assigned to a machine, and how long its next certificate is valid.
    pub(super) async fn certificate_terms(
        &self,
        id: &str,
    ) -> Result<(Option<MemberRole>, time::Duration), ApiError> {
        let Some(node) = self.node() else { return Ok((None, self.member_life)) };
        let terms = node.certificate_terms(id).await;
        let (role, life) =
            terms.map_err(|error| api_error(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}")))?;
        Ok((role, life.unwrap_or(self.member_life)))
    }
}

fn changes_unit(method: &Method, inside: &str) -> bool {
    matches!(*method, Method::PUT | Method::DELETE)
        && ["/units/", "/rollouts/"].iter().any(|it| inside.starts_with(it))
}
