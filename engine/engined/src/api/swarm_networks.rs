//! The swarm's side of `/networks`: a manager passes calls on to its control API and merges the responses.
//!
//! On a worker and outside a swarm, the functions in this module return nothing, so only the engine's local networks
//! are used.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use engine_daemon::Daemon;
use http::{Method, Request, StatusCode};
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::call::{ApiError, Call, encode_path};

/// The timeout for reading the swarm's networks. It is longer than fleetd's own timeout, so that fleetd reports the
/// failure first: only fleetd can distinguish a slow store from a store without a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(130);

type Response = Option<Result<Value, ApiError>>;

/// The names of the networks that are being created. The engine and the swarm each check only their own networks for
/// duplicate names. Serialising requests by name prevents the same name from being created in both at once.
#[derive(Default)]
pub(super) struct PendingNames {
    locks: Mutex<BTreeMap<String, Weak<Mutex<()>>>>,
}

impl PendingNames {
    /// Waits until earlier requests for this name have finished, and returns a guard that blocks later requests for it.
    pub(super) async fn take_turn(&self, name: &str) -> OwnedMutexGuard<()> {
        let mut all = self.locks.lock().await;
        all.retain(|_, queue| queue.strong_count() > 0);
        let queue = all.get(name).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(name.to_owned(), Arc::downgrade(&queue));
        drop(all);
        queue.lock_owned().await
    }
}

/// Forwards the client's request to the swarm.
pub(super) async fn forward(d: &Arc<Daemon>, call: &mut Call<'_>, body: Vec<u8>) -> Response {
    if call.ex.head.method != Method::GET {
        d.wait_for_releases().await;
    }
    let target = format!("{}?{}", encode_path(call.path.trim_end_matches('/')), call.ex.head.query);
    request(d, call.ex.head.method.clone(), &target, body.into()).await
}

/// Whether the swarm has a network of exactly this name.
pub(super) async fn has_name(d: &Arc<Daemon>, name: &str) -> bool {
    let found = request(d, Method::GET, &format!("/networks/{}", encode_path(name)), Bytes::new()).await;
    matches!(found, Some(Ok(network)) if network["Name"] == name)
}

async fn request(d: &Arc<Daemon>, method: Method, target: &str, body: Bytes) -> Response {
    let is_read = method == Method::GET;
    let response = send(d, method, target, body);
    let (status, body) = if is_read {
        let Ok(response) = tokio::time::timeout(READ_TIMEOUT, response).await else {
            let message = "the swarm's networks are not known, because fleetd does not answer";
            return Some(Err(ApiError::Status(StatusCode::SERVICE_UNAVAILABLE, message.to_owned())));
        };
        response?
    } else {
        response.await?
    };
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    match status {
        // As with dockerd, local networks stay usable while the managers have no quorum.
        StatusCode::SERVICE_UNAVAILABLE if is_read => None,
        _ if status.is_success() => Some(Ok(body)),
        _ => Some(Err(ApiError::Status(status, body["message"].as_str().unwrap_or_default().to_owned()))),
    }
}

/// Sends a request to fleetd. Returns `None` unless this node is a manager and fleetd answers.
async fn send(d: &Daemon, method: Method, target: &str, body: Bytes) -> Option<(StatusCode, Bytes)> {
    if !d.is_swarm_manager().await {
        return None;
    }
    let response =
        d.send_to_swarm(Request::builder().method(method).uri(target).body(body).ok()?).await.ok()?;
    Some((response.status(), response.into_body().whole().await.ok()?))
}
