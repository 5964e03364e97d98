//! What the engine of a machine says of its containers, as it happens.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use engine_client::{Client, Error, Event, Messages, Request};
use machine_control::engine::client_config;
use machine_control::failure::Failure;
use machine_core::published::{Bindings, bindings_of_ingress, bindings_of_list, bindings_of_request};
use net_transport::Remote;
use net_transport::tls::Tls;
use serde_json::Value;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

/// For one answer of the engine.
const LIMIT: Duration = Duration::from_secs(10);
/// Between tries to reach an engine that is gone.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// A container that starts has its network before its program runs: time to open its ports.
const EVENTS: &[(&str, &[&str])] = &[
    ("type", &["container", "network"]),
    ("event", &["start", "die", "rename", "connect", "disconnect", "update"]),
];
/// An event is some hundred bytes.
const MAX_EVENT: usize = 1 << 20;
/// An emulated machine takes long for a new connection.
const KEPT_CONNECTIONS: usize = 4;

/// Something that may have changed which ports are published.
#[derive(Debug)]
pub(super) enum Change {
    /// The engine answers: nothing from before counts.
    Connected(Engine),
    /// A container gets a network; perhaps it starts.
    Starting(String),
    /// A container started, ended or is called otherwise.
    Other(String),
}

/// Connections to an engine.
#[derive(Clone, Debug)]
pub(super) struct Engine(Client);

impl Engine {
    fn new(url: &str, keys: &Path) -> Result<Self, Failure> {
        let tls = Tls::from_rustls(Arc::new(client_config(keys)?));
        let remote =
            Remote::at(url.replacen("tcp://", "https://", 1), Some(tls), None, KEPT_CONNECTIONS, LIMIT);
        Ok(Self(Client::new(remote, LIMIT, usize::MAX)))
    }

    /// What running containers and swarm services publish.
    pub(super) async fn published(&self) -> Result<Bindings, Error> {
        let mut ports = bindings_of_list(&self.json(Request::get("/containers/json")).await?);
        match self.json(Request::get("/_node/ports")).await {
            // An engine of an earlier release.
            Err(Error::Status(..)) => {}
            ingress => ports.extend(bindings_of_ingress(&ingress?)),
        }
        Ok(ports)
    }

    /// What a container will publish that does not run yet.
    pub(super) async fn requested(&self, id: &str) -> Result<Bindings, Error> {
        let container = self.json(Request::inspect(id)).await?;
        let runs = container["State"]["Running"] == true;
        Ok(if runs { Bindings::new() } else { bindings_of_request(&container) })
    }

    async fn json(&self, request: Request) -> Result<Value, Error> {
        Ok(serde_json::from_slice(&self.0.call(&request).await?).unwrap_or_default())
    }
}

/// Reports changes until the machine ends. An engine that is gone is waited for; `starts` signals that it is back.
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

/// Passes on what the engine says until it stops; says whether it was there at all.
async fn listen(url: &str, keys: &Path, changes: &Sender<Change>) -> bool {
    // Created again each time, since keys are renewed.
    let engine = match Engine::new(url, keys) {
        Ok(engine) => engine,
        Err(failure) => {
            eprintln!("{}", failure.message);
            return false;
        }
    };
    let request = Request::get("/events").with_filters(EVENTS);
    let Ok(body) = engine.0.stream(&request).await else { return false };
    let mut events = Messages::new(body, MAX_EVENT);
    if changes.send(Change::Connected(engine)).await.is_err() {
        return true;
    }
    while let Ok(Some(event)) = events.next_valid().await {
        if let Some(change) = change(&event)
            && changes.send(change).await.is_err()
        {
            break;
        }
    }
    true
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
