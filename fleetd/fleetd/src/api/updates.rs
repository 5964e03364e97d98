//! Serves the `updates` routes for the restart lock and the machines' update state. The logic is in `fleet-lock`.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use fleet_join::CertificateRole;
use fleet_lock::{Coordinator, PROTOCOL_HEADER, Slots};
use http::{HeaderValue, Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;

use super::api_error::{ApiError, body_of};
use super::peer::PASSED_ON;
use super::reply::{Reply, with_body};
use super::{Api, Role};

const LONGEST_BODY: usize = 16 * 1024;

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
        let body = body_of(request, LONGEST_BODY).await?;
        let request = fleet_lock::Request { method: &method, path, headers: &headers, body: &body, machine };
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let mut coordinator = Coordinator::new(&self.registry, now);
        if method == Method::POST
            && let Some(node) = self.node()
        {
            coordinator = coordinator.with_swarm(node.control.read(|state| Ok(Slots::of(state))).await.ok());
        }
        let (status, answer) = coordinator.answer(request).await;
        Ok(with_body(status, "application/json", Full::new(Bytes::from(answer)).boxed()))
    }
}
