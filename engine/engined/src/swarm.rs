//! What the rest of the engine needs of its swarm: its state, its networks, its events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine_swarm::Error;
use http::{Method, Request, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::daemon::Daemon;

/// `_ping` and `info` must answer also when fleetd does not.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The types of the swarm's events.
pub(crate) const EVENT_TYPES: [&str; 5] = ["node", "service", "secret", "config", "network"];

/// The header `Swarm` of `_ping`.
pub(crate) async fn state(d: &Daemon) -> String {
    match query(d, "/_ping").await {
        Ok(state) => String::from_utf8_lossy(&state).into_owned(),
        Err(Error::Inactive) => "inactive".into(),
        Err(_) => "error".into(),
    }
}

/// The member `Swarm` of `info`; `None` outside a swarm.
pub(crate) async fn info(d: &Daemon) -> Option<Value> {
    match query(d, "/_info").await {
        Ok(info) => serde_json::from_slice(&info).ok(),
        Err(Error::Inactive) => None,
        Err(error) => Some(json!({ "LocalNodeState": "error", "Error": error.to_string() })),
    }
}

async fn query(d: &Daemon, path: &'static str) -> Result<Bytes, Error> {
    let request = Request::get(path).body(Bytes::new()).expect("the path is a constant");
    let body = async { d.swarm.send(request).await?.into_body().whole().await };
    tokio::time::timeout(STATE_TIMEOUT, body).await.map_err(|_| Error::Timeout)?
}

/// Calls the swarm's control API; `None` unless this node is a manager whose fleetd answers.
pub(crate) async fn request(
    d: &Daemon,
    method: Method,
    target: &str,
    body: Bytes,
) -> Option<(StatusCode, Bytes)> {
    if state(d).await != "active/manager" {
        return None;
    }
    let response = d.swarm.send(Request::builder().method(method).uri(target).body(body).ok()?).await.ok()?;
    Some((response.status(), response.into_body().whole().await.ok()?))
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

/// Keeps fleetd running and emits the swarm's events among the engine's, until it is cancelled.
pub(crate) async fn supervise(d: Arc<Daemon>) {
    let emit = |line: &[u8]| {
        if let Ok(Event { r#type, action, actor }) = serde_json::from_slice(line)
            && let Some(kind) = EVENT_TYPES.into_iter().find(|kind| *kind == r#type)
        {
            d.events.emit_in("swarm", kind, action, actor.id, actor.attributes);
        }
    };
    d.swarm.supervise(emit).await;
}
