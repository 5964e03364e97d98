//! Tracks the state and events of the engine's swarm, and forwards swarm requests to fleetd.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine_swarm::{Body, Error};
use http::{Request, Response};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{BoxFuture, Daemon};

/// The timeout for querying fleetd, so that `_ping` and `info` answer even if fleetd does not.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The types of the swarm's events.
pub const SWARM_EVENT_TYPES: [&str; 5] = ["node", "service", "secret", "config", "network"];

impl Daemon {
    /// Returns the swarm state: `inactive`, `error`, or what fleetd reports, such as `active/manager`.
    pub fn swarm_state(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            match self.query_swarm("/_ping").await {
                Ok(state) => {
                    self.was_swarm_manager.store(state == "active/manager", Ordering::Relaxed);
                    String::from_utf8_lossy(&state).into_owned()
                }
                Err(Error::Inactive) => "inactive".into(),
                Err(_) => "error".into(),
            }
        })
    }

    /// Returns whether this node is a manager. If fleetd is too slow to say, the last known role counts.
    pub fn is_swarm_manager(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.query_swarm("/_ping").await {
                Ok(state) => self.was_swarm_manager.store(state == "active/manager", Ordering::Relaxed),
                Err(Error::Timeout) => {}
                Err(_) => return false,
            }
            self.was_swarm_manager.load(Ordering::Relaxed)
        })
    }

    /// What fleetd reports about this node; `None` outside a swarm.
    pub fn swarm_info(&self) -> BoxFuture<'_, Option<Value>> {
        Box::pin(async move {
            match self.query_swarm("/_info").await {
                Ok(info) => serde_json::from_slice(&info).ok(),
                Err(Error::Inactive) => None,
                // Include the last known role. Otherwise, if a manager is merely slow, Docker's client would suggest
                // `docker swarm init`.
                Err(error @ Error::Timeout) => Some(json!({
                    "LocalNodeState": "error",
                    "ControlAvailable": self.was_swarm_manager.load(Ordering::Relaxed),
                    "Error": error.to_string(),
                })),
                Err(error) => Some(json!({ "LocalNodeState": "error", "Error": error.to_string() })),
            }
        })
    }

    async fn query_swarm(&self, path: &'static str) -> Result<Bytes, Error> {
        let request = Request::get(path).body(Bytes::new()).expect("the path is a constant");
        let body = async { self.send_to_swarm(request).await?.into_body().whole().await };
        tokio::time::timeout(STATE_TIMEOUT, body).await.map_err(|_| Error::Timeout)?
    }

    /// Passes a request on to fleetd.
    pub fn send_to_swarm(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(self.swarm.send(request))
    }

    /// Forwards a swarm `init`, `join` or `leave` request to fleetd, starting or stopping fleetd as needed.
    pub fn change_swarm_membership(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<Response<Bytes>, Error>> {
        Box::pin(self.swarm.change_membership(request))
    }

    /// Keeps fleetd running and merges the swarm's events into the engine's events, until the future is dropped.
    pub fn supervise_swarm(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let emit = |line: &[u8]| {
                if let Ok(Event { r#type, action, actor }) = serde_json::from_slice(line)
                    && let Some(kind) = SWARM_EVENT_TYPES.into_iter().find(|kind| *kind == r#type)
                {
                    self.events.emit_in("swarm", kind, action, actor.id, actor.attributes);
                }
            };
            self.swarm.supervise(emit).await;
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    r#type: String,
    action: String,
    actor: Actor,
}

#[derive(Deserialize)]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Attributes")]
    attributes: BTreeMap<String, String>,
}
