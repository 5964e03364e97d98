//! The API writes that the add-ons plan, and the code that performs them.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant, SystemTime};

use kube_client::objects::Metadata;
use kube_client::{Client, Error};
use serde_json::{Value, json};

const RETRY: Duration = Duration::from_secs(2);
/// How often an event is sent again while its cause persists. The API server keeps events for an hour.
const REPEAT: Duration = Duration::from_secs(600);

/// One request, with its path.
#[derive(Debug, PartialEq)]
pub(crate) enum Write {
    /// Creates an object. Also succeeds if the object exists.
    Create(String, Value),
    Apply(String, Value),
    Patch(String, Value),
    /// A strategic merge patch, which can remove one element of a list.
    Strategic(String, Value),
    Delete(String),
    /// Several writes in order, stopping at the first failure.
    Sequence(Vec<Write>),
    /// An event that `kubectl describe` shows with the object.
    Warn {
        object: Value,
        reason: &'static str,
        message: String,
    },
}

impl Write {
    /// Creates a warning event about a namespaced object of the core API.
    pub(crate) fn warn(kind: &str, about: &Metadata, reason: &'static str, message: String) -> Self {
        let namespace = &about.namespace;
        let name = &about.name;
        let uid = &about.uid;
        let object =
            json!({"apiVersion": "v1", "kind": kind, "namespace": namespace, "name": name, "uid": uid});
        Self::Warn { object, reason, message }
    }
}

#[derive(Default)]
pub(crate) struct Writer {
    /// When each event was sent and each error logged.
    reported: BTreeMap<String, Instant>,
}

impl Writer {
    /// Performs a plan's writes, and returns how soon to plan again if nothing changes.
    pub(crate) async fn perform(&mut self, client: &Client, plan: Vec<Write>) -> Duration {
        self.reported.retain(|_, when| when.elapsed() < REPEAT);
        let mut again = REPEAT;
        for write in plan {
            let Err(error) = self.write(client, write).await else { continue };
            again = RETRY;
            let text = error_causes::with_causes(&error);
            // "Not found" and "conflict" are not logged, because they result from a stale cache.
            if !error.is_not_found() && !error.is_conflict() && !self.reported.contains_key(&text) {
                tracing::warn!(error = %text, "could not write; trying again");
                self.reported.insert(text, Instant::now());
            }
            // The rest of the plan would be stale by the time that it is sent.
            if error.code().is_none() {
                break;
            }
        }
        again
    }

    async fn write(&mut self, client: &Client, write: Write) -> Result<(), Error> {
        match write {
            Write::Create(path, object) => create(client, &path, &object).await,
            Write::Apply(path, object) => client.apply(&path, &object).await.map(drop),
            Write::Patch(path, patch) => client.patch(&path, &patch).await.map(drop),
            Write::Strategic(path, patch) => client
                .json("PATCH", &path, "application/strategic-merge-patch+json", Some(&patch))
                .await
                .map(drop),
            Write::Delete(path) => client.delete(&path).await,
            Write::Sequence(writes) => {
                for write in writes {
                    Box::pin(self.write(client, write)).await?;
                }
                Ok(())
            }
            Write::Warn { object, reason, message } => {
                // All managers choose the same name, so there is one event.
                let mut hasher = DefaultHasher::new();
                message.hash(&mut hasher);
                let name = format!("{}.{:x}", object["uid"].as_str().unwrap_or_default(), hasher.finish());
                if self.reported.contains_key(&name) {
                    return Ok(());
                }
                let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
                let path =
                    format!("/api/v1/namespaces/{}/events", object["namespace"].as_str().unwrap_or_default());
                let event = json!({
                    "metadata": {"name": name}, "involvedObject": object, "source": {"component": "kubed"},
                    "type": "Warning", "reason": reason, "message": message,
                    "count": 1, "firstTimestamp": now, "lastTimestamp": now,
                });
                create(client, &path, &event).await?;
                self.reported.insert(name, Instant::now());
                Ok(())
            }
        }
    }
}

async fn create(client: &Client, path: &str, object: &Value) -> Result<(), Error> {
    match client.create(path, object).await {
        Err(error) if !error.is_conflict() => Err(error),
        _ => Ok(()),
    }
}
