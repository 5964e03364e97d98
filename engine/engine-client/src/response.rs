//! Parses engine responses: error bodies, message streams, and the JSON documents that several callers need.

use std::collections::BTreeMap;

use hyper::body::Incoming;
use net_transport::body::Lines;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Error;

/// The message in the body of an error response, if it has Docker's format.
pub fn error_message(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Body {
        message: String,
    }
    serde_json::from_slice(body).ok().map(|body: Body| body.message)
}

/// A body with one JSON value on each line, such as events or the progress of a pull.
pub struct Messages {
    lines: Lines,
}

impl Messages {
    /// Wraps a response body. A line longer than `limit` bytes is an error.
    pub fn new(body: Incoming, limit: usize) -> Self {
        Self { lines: Lines::new(body, limit) }
    }

    /// Returns the next message, or `None` at the end of the stream. Cancel safe.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        let Some(line) = self.lines.next().await? else { return Ok(None) };
        Ok(serde_json::from_slice(&line)?)
    }

    /// Returns the next message that decodes as a `T`, skipping other lines.
    pub async fn next_valid<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        while let Some(line) = self.lines.next().await? {
            if let Ok(message) = serde_json::from_slice(&line) {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }
}

/// A message of `GET /events`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Event {
    /// The type of the object, such as `container`, `network` or `service`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The action, such as `start`, `die` or `health_status: healthy`.
    pub action: String,
    actor: Actor,
}

#[derive(Deserialize)]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Attributes")]
    attributes: Option<BTreeMap<String, String>>,
}

impl Event {
    /// The id of the object that changed.
    pub fn id(&self) -> &str {
        &self.actor.id
    }

    /// One of the object's labels, or a detail such as `exitCode`.
    pub fn attribute(&self, key: &str) -> Option<&str> {
        Some(self.actor.attributes.as_ref()?.get(key)?)
    }
}

/// An item of `GET /containers/json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ContainerSummary {
    pub id: String,
    /// The container's names, each beginning with `/`. Links add names of the form `/parent/alias`.
    pub names: Vec<String>,
    pub labels: Option<BTreeMap<String, String>>,
}
