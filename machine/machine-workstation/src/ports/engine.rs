//! Follows the container events of a machine's engine.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use engine_client::{Client, Error, Event, Messages, Request};
use machine_control::engine::client_config;
use machine_control::failure::Failure;
use machine_core::published::{Bindings, bindings_of_ingress, bindings_of_list, bindings_of_request};
use net_transport::Remote;
use net_transport::tls::Tls;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

/// The timeout for one answer of the engine.
pub(super) const LIMIT: Duration = Duration::from_secs(10);
/// The initial pause between attempts to reconnect to an engine.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The engine events to follow. Network events are included because they come early: a container gets its network
/// before its program runs, which leaves time to open the container's ports.
const EVENTS: &[(&str, &[&str])] = &[
    ("type", &["container", "network"]),
    ("event", &["start", "die", "rename", "connect", "disconnect", "update"]),
];
/// The maximum size of an event, which is usually a few hundred bytes.
const MAX_EVENT: usize = 1 << 20;
/// The maximum size of a status message. A container may claim every port.
const MAX_STATUS: usize = 16 << 20;
/// The number of connections to the engine that are kept open. They are reused because an emulated machine is slow to
/// accept new connections.
const KEPT_CONNECTIONS: usize = 4;

/// Something that may have changed which ports are published.
#[derive(Debug)]
pub(super) enum Change {
    /// The engine is connected, and all earlier state is stale.
    Connected(Engine),
    /// A container has got a network, and may be starting.
    Starting(String),
    /// A container started, ended or was renamed.
    Other(String),
    /// Either containers are waiting for an answer before they start, or the listening ports of host-network containers
    /// have changed.
    Status(Status),
}

/// A message of `/_node/workstation`. Its containers have the format of `GET /containers/json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Status {
    /// The containers that are about to publish ports, keyed by the claim number that their [`Answer`] must carry.
    pub(super) claims: BTreeMap<u64, Value>,
    /// The list of containers in the host's network.
    pub(super) listeners: Value,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Answer {
    pub(super) claim: u64,
    /// Why the container must not start.
    pub(super) conflict: Option<String>,
    /// The TCP ports that the engine should not choose.
    pub(super) taken: Vec<u16>,
}

/// The ports that a machine publishes.
pub(super) struct Published {
    pub(super) containers: Bindings,
    pub(super) mesh: Bindings,
}

/// Connections to an engine.
#[derive(Clone, Debug)]
pub(super) struct Engine {
    client: Client,
}

impl Engine {
    fn new(url: &str, keys: &Path) -> Result<Self, Failure> {
        let tls = Tls::from_rustls(Arc::new(client_config(keys)?));
        let remote =
            Remote::at(url.replacen("tcp://", "https://", 1), Some(tls), None, KEPT_CONNECTIONS, LIMIT);
        Ok(Self { client: Client::new(remote, LIMIT, usize::MAX) })
    }

    /// Returns the ports that running containers and swarm services publish.
    pub(super) async fn published(&self) -> Result<Published, Error> {
        let containers = bindings_of_list(&self.json(Request::get("/containers/json")).await?);
        let mesh = match self.json(Request::get("/_node/ports")).await {
            // An engine of an earlier release lacks this endpoint.
            Err(Error::Status(..)) => Bindings::new(),
            ingress => bindings_of_ingress(&ingress?),
        };
        Ok(Published { containers, mesh })
    }

    /// Returns the ports that a container will publish once it runs.
    pub(super) async fn requested(&self, id: &str) -> Result<Bindings, Error> {
        let container = self.json(Request::inspect(id)).await?;
        let runs = container["State"]["Running"] == true;
        Ok(if runs { Bindings::new() } else { bindings_of_request(&container) })
    }

    /// Returns the ports that a container publishes under port numbers chosen by the user.
    pub(super) async fn fixed(&self, name: &str) -> Result<Bindings, Error> {
        Ok(bindings_of_request(&self.json(Request::inspect(name)).await?))
    }

    pub(super) async fn answer(&self, answers: &[Answer]) -> Result<(), Error> {
        let mut request = Request::post("/_node/workstation/answers");
        request.set_json(serde_json::to_vec(answers)?);
        self.client.call(&request).await.map(drop)
    }

    async fn json(&self, request: Request) -> Result<Value, Error> {
        Ok(serde_json::from_slice(&self.client.call(&request).await?).unwrap_or_default())
    }
}

/// Reports changes until the machine stops, and reconnects if the engine goes away. `starts` signals that the engine
/// has started again.
pub(super) async fn follow(url: String, keys: &Path, mut starts: Receiver<usize>, changes: Sender<Change>) {
    let mut pause = FIRST_PAUSE;
    loop {
        let again = tokio::select! {
            was_there = listen(&url, keys, &changes) => {
                pause = if was_there { FIRST_PAUSE } else { (pause * 2).min(MAX_PAUSE) };
                timeout(pause, starts.changed()).await.unwrap_or(Ok(()))
            }
            again = starts.changed() => again,
        };
        if again.is_err() {
            return;
        }
    }
}

/// Forwards the engine's events until the stream ends. Returns whether the engine was reachable.
async fn listen(url: &str, keys: &Path, changes: &Sender<Change>) -> bool {
    // Create a new client each time, because the keys may have been renewed.
    let engine = match Engine::new(url, keys) {
        Ok(engine) => engine,
        Err(failure) => {
            eprintln!("{}", failure.message);
            return false;
        }
    };
    let request = Request::get("/events").with_filters(EVENTS);
    let Ok(body) = engine.client.stream(&request).await else { return false };
    let events = Messages::new(body, MAX_EVENT);
    if changes.send(Change::Connected(engine.clone())).await.is_err() {
        return true;
    }
    tokio::select! {
        () = pass_events(events, changes) => {}
        () = pass_status(&engine, changes) => {}
    }
    true
}

async fn pass_status(engine: &Engine, changes: &Sender<Change>) {
    let mut messages = match engine.client.stream(&Request::post("/_node/workstation")).await {
        Ok(body) => Messages::new(body, MAX_STATUS),
        // An engine of an earlier release lacks this endpoint.
        Err(Error::Status(..)) => return std::future::pending().await,
        Err(_) => return,
    };
    while let Ok(Some(status)) = messages.next_valid().await {
        if changes.send(Change::Status(status)).await.is_err() {
            break;
        }
    }
}

async fn pass_events(mut events: Messages, changes: &Sender<Change>) {
    while let Ok(Some(event)) = events.next_valid().await {
        if let Some(change) = change(&event)
            && changes.send(change).await.is_err()
        {
            break;
        }
    }
}

fn change(event: &Event) -> Option<Change> {
    let container = if event.kind == "network" { event.attribute("container")? } else { event.id() };
    let container = container.to_owned();
    Some(if event.action == "connect" { Change::Starting(container) } else { Change::Other(container) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_name_the_container_they_are_about() {
        let change = |event: &Value| super::change(&serde_json::from_value(event.clone()).unwrap());
        let start = json!({ "Type": "container", "Action": "start", "Actor": { "ID": "abc" } });
        assert!(matches!(change(&start), Some(Change::Other(id)) if id == "abc"));
        let network = |action: &str| json!({ "Type": "network", "Action": action, "Actor": { "ID": "n", "Attributes": { "container": "abc" } } });
        assert!(matches!(change(&network("connect")), Some(Change::Starting(id)) if id == "abc"));
        assert!(matches!(change(&network("disconnect")), Some(Change::Other(id)) if id == "abc"));
        assert!(change(&json!({ "Type": "network", "Action": "connect", "Actor": { "ID": "n" } })).is_none());
    }
}
