//! The engine's events, which are broadcast live and kept for a while for later subscribers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use engine_core::record::Record;
use engine_core::timestamp::Nanos;
use engine_host::clock;
use engine_image::ImageId;
use tokio::sync::broadcast;

use super::Daemon;
use super::container::Container;

/// The number of past events that clients can request, as in dockerd.
const KEPT: usize = 256;
/// The number of events by which a subscriber may lag before it loses some.
const LAG: usize = 1024;

/// One event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The event's scope: `local` or `swarm`.
    pub scope: &'static str,
    pub kind: &'static str,
    pub action: String,
    pub id: String,
    pub attributes: BTreeMap<String, String>,
    pub at: Nanos,
}

/// The engine's event channel and recent events.
pub(crate) struct Events {
    past: Mutex<VecDeque<Event>>,
    live: broadcast::Sender<Event>,
    reported: AtomicU64,
}

impl Default for Events {
    fn default() -> Events {
        Events { past: Mutex::default(), live: broadcast::channel(LAG).0, reported: AtomicU64::new(0) }
    }
}

impl Events {
    pub(crate) fn emit(
        &self,
        kind: &'static str,
        action: impl Into<String>,
        id: impl Into<String>,
        attributes: BTreeMap<String, String>,
    ) {
        self.emit_in("local", kind, action.into(), id.into(), attributes);
    }

    pub(crate) fn emit_in(
        &self,
        scope: &'static str,
        kind: &'static str,
        action: String,
        id: String,
        attributes: BTreeMap<String, String>,
    ) {
        self.reported.fetch_add(1, Ordering::Relaxed);
        let mut past = self.past.lock().expect("no code panics holding it");
        // The clock is read under the lock, so that events are in the order of their times.
        let event = Event { scope, kind, action, id, attributes, at: clock::now() };
        past.push_back(event.clone());
        if past.len() > KEPT {
            past.pop_front();
        }
        // There may be no subscriber.
        let _ = self.live.send(event);
    }

    fn listen(&self, since: Option<Nanos>) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let past = self.past.lock().expect("no code panics holding it");
        let old = match since {
            Some(since) => past.iter().filter(|e| e.at >= since).cloned().collect(),
            None => Vec::new(),
        };
        (old, self.live.subscribe())
    }

    /// Returns the number of events since the engine started.
    pub(crate) fn reported(&self) -> u64 {
        self.reported.load(Ordering::Relaxed)
    }

    pub(crate) fn listeners(&self) -> usize {
        self.live.receiver_count()
    }
}

/// Builds event attributes from key-value pairs.
pub(crate) fn attributes<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
}

impl Daemon {
    /// Returns the stored events from `since` on, and a receiver for later events. No event is lost or duplicated
    /// between the two. Without `since`, no stored events are returned.
    pub fn subscribe(&self, since: Option<Nanos>) -> (Vec<Event>, broadcast::Receiver<Event>) {
        self.events.listen(since)
    }

    /// Emits an image event that includes the image's labels.
    pub(crate) fn emit_image(&self, action: &str, id: &ImageId, name: &str) {
        if matches!(action, "pull" | "tag" | "load" | "import") {
            self.pod_images.set_collectable(id, false);
        }
        let image = self.store.image(id);
        let labels = image.and_then(|image| image.config.config.as_ref()?.labels.clone());
        let mut attributes = attributes([("name", name)]);
        attributes.extend(labels.unwrap_or_default());
        self.events.emit("image", action, id.to_string(), attributes);
    }

    /// Emits a container event. Front ends also call this for actions that only they see, such as an attach.
    pub fn emit_container(&self, container: &Container, action: &str) {
        self.events.emit("container", action, &container.id, container.record().event_attributes());
    }

    /// Emits a container event with additional attributes.
    pub fn emit_container_with(&self, container: &Container, action: &str, more: &[(&str, &str)]) {
        let mut attributes = container.record().event_attributes();
        attributes.extend(more.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())));
        self.events.emit("container", action, &container.id, attributes);
    }

    pub(super) fn emit_volumes(&self, record: &Record, action: &str) {
        for mount in record.mounts.iter().filter(|m| m.is_volume()) {
            let mut all = attributes([("container", record.id.as_str()), ("driver", "local")]);
            if action == "mount" {
                all.extend(attributes([
                    ("destination", mount.target.as_str()),
                    ("propagation", mount.propagation.as_str()),
                    ("read/write", if mount.rw { "true" } else { "false" }),
                ]));
            }
            self.events.emit("volume", action, &mount.name, all);
        }
    }

    /// Emits the event for a prune of `kind` that freed `bytes`.
    pub fn emit_pruned(&self, kind: &'static str, bytes: u64) {
        self.events.emit(kind, "prune", "", attributes([("reclaimed", &bytes.to_string())]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn past_and_live_join_without_a_gap() {
        let events = Events::default();
        events.emit("volume", "create", "a", attributes([("driver", "local")]));
        let (old, mut live) = events.listen(Some(0));
        events.emit("volume", "destroy", "a", attributes([]));
        assert_eq!(old.len(), 1);
        assert_eq!(live.recv().await.unwrap().action, "destroy");
        assert!(events.listen(None).0.is_empty());
    }
}
