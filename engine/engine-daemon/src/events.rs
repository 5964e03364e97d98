//! What happens in the engine, reported as it happens and kept for a while for those who subscribe later.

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

/// Past events that can be requested, as in dockerd.
const KEPT: usize = 256;
/// Events a slow listener may lag behind before it loses some.
const LAG: usize = 1024;

/// One event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// `local` or `swarm`.
    pub scope: &'static str,
    pub kind: &'static str,
    pub action: String,
    pub id: String,
    pub attributes: BTreeMap<String, String>,
    pub at: Nanos,
}

/// Where events are emitted and received.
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

    /// How many since the engine runs.
    pub(crate) fn reported(&self) -> u64 {
        self.reported.load(Ordering::Relaxed)
    }

    pub(crate) fn listeners(&self) -> usize {
        self.live.receiver_count()
    }
}

/// Attributes from pairs.
pub(crate) fn attributes<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
}

impl Daemon {
    /// The kept events from `since` on, and what comes after them: none lost, none twice.
    pub fn subscribe(&self, since: Option<Nanos>) -> (Vec<Event>, broadcast::Receiver<Event>) {
        self.events.listen(since)
    }

    /// An event about an image, with its labels.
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

    /// Also for what only a front end knows of, such as a client that attaches.
    pub fn emit_container(&self, container: &Container, action: &str) {
        self.events.emit("container", action, &container.id, container.record().event_attributes());
    }

    /// The same, with attributes of its own.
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

    /// Unused objects of a kind were removed, which freed this many bytes.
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
