//! What the engine of a machine says of its containers, as it happens.

use std::path::Path;
use std::time::Duration;

use machine_core::published::{Bindings, bindings_of_ingress, bindings_of_list, bindings_of_request};
use reqwest::{Client, Response};
use serde_json::Value;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use crate::engine::client_config;
use crate::failure::Failure;

/// For one answer of the engine.
const LIMIT: Duration = Duration::from_secs(10);
/// Between tries to reach an engine that is gone.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// A container that starts has its network before its program runs: time to open its ports.
const EVENTS: &str =
    r#"{"type":["container","network"],"event":["start","die","rename","connect","disconnect","update"]}"#;
/// An event is some hundred bytes.
const MAX_EVENT: usize = 1 << 20;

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
pub(super) struct Engine {
    client: Client,
    url: String,
}

impl Engine {
    fn new(url: &str, keys: &Path) -> Result<Self, Failure> {
        let builder = Client::builder()
            .tls_backend_preconfigured(client_config(keys)?)
            .http1_only()
            .no_proxy()
            // An emulated machine takes long for a new one.
            .pool_idle_timeout(None)
            .connect_timeout(LIMIT);
        let client = builder
            .build()
            .map_err(|error| Failure::because("could not set up calls to the engine", &error))?;
        Ok(Self { client, url: url.replacen("tcp://", "https://", 1) })
    }

    /// What running containers and swarm services publish.
    pub(super) async fn published(&self) -> reqwest::Result<Bindings> {
        let mut ports = bindings_of_list(&self.get_json("/containers/json").await?);
        match self.get_json("/_node/ports").await {
            // An engine of an earlier release.
            Err(error) if error.is_status() => {}
            ingress => ports.extend(bindings_of_ingress(&ingress?)),
        }
        Ok(ports)
    }

    /// What a container will publish that does not run yet.
    pub(super) async fn requested(&self, id: &str) -> reqwest::Result<Bindings> {
        let container = self.get_json(&format!("/containers/{id}/json")).await?;
        let runs = container["State"]["Running"] == true;
        Ok(if runs { Bindings::new() } else { bindings_of_request(&container) })
    }

    async fn get_json(&self, path: &str) -> reqwest::Result<Value> {
        let request = self.client.get(format!("{}{path}", self.url)).timeout(LIMIT);
        let body = request.send().await?.error_for_status()?.bytes().await?;
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    async fn events(&self) -> Option<Response> {
        let request = self.client.get(format!("{}/events?filters={EVENTS}", self.url));
        timeout(LIMIT, request.send()).await.ok()?.ok()?.error_for_status().ok()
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
    // Made anew each time, since keys are renewed.
    let engine = match Engine::new(url, keys) {
        Ok(engine) => engine,
        Err(failure) => {
            eprintln!("{}", failure.message);
            return false;
        }
    };
    let Some(mut events) = engine.events().await else { return false };
    if changes.send(Change::Connected(engine)).await.is_err() {
        return true;
    }
    let mut buffer = Vec::new();
    while let Ok(Some(bytes)) = events.chunk().await {
        buffer.extend_from_slice(&bytes);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = buffer.drain(..=end).collect();
            let Some(change) = serde_json::from_slice(&line).ok().as_ref().and_then(change) else { continue };
            if changes.send(change).await.is_err() {
                return true;
            }
        }
        if buffer.len() > MAX_EVENT {
            return true;
        }
    }
    true
}

fn change(event: &Value) -> Option<Change> {
    let actor = &event["Actor"];
    let container = match event["Type"].as_str()? {
        "network" => &actor["Attributes"]["container"],
        _ => &actor["ID"],
    };
    let container = container.as_str()?.to_owned();
    Some(if event["Action"] == "connect" { Change::Starting(container) } else { Change::Other(container) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_name_the_container_they_are_about() {
        let start = json!({ "Type": "container", "Action": "start", "Actor": { "ID": "abc" } });
        assert!(matches!(change(&start), Some(Change::Other(id)) if id == "abc"));
        let network = |action: &str| json!({ "Type": "network", "Action": action, "Actor": { "ID": "n", "Attributes": { "container": "abc" } } });
        assert!(matches!(change(&network("connect")), Some(Change::Starting(id)) if id == "abc"));
        assert!(matches!(change(&network("disconnect")), Some(Change::Other(id)) if id == "abc"));
        assert!(change(&json!({ "Type": "network", "Action": "connect" })).is_none());
    }
}
