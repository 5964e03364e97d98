//! Turns changes of autoscalers into events of the cluster's stream.

use fleet_api::ClusterEvent;
use fleet_api::autoscale::Autoscaler;
use fleet_registry::Registry;
use swarm_store::{Entry, Feed};

use crate::records::{self, Records};

/// A stream of autoscaler events, which starts at the first call to [`Events::next`].
pub struct Events {
    feed: Feed,
    /// The autoscalers' records, or `None` until they are loaded.
    records: Option<Records>,
}

impl Events {
    /// Creates the stream without reading from the store.
    pub fn new(registry: &Registry) -> Self {
        Self { feed: Feed::new(registry.client().clone(), records::key(registry, "")), records: None }
    }

    /// Waits for the next change of the autoscalers, and returns the resulting events. The list may be empty. Cancel
    /// safe.
    pub async fn next(&mut self) -> Vec<ClusterEvent> {
        let batch = self.feed.next().await;
        let is_first = self.records.is_none();
        let known = self.records.get_or_insert_default();
        let mut events = Vec::new();
        // A known key that is missing from a new snapshot has been deleted.
        let is_gone = |key: &&String| batch.is_snapshot && !batch.entries.iter().any(|it| it.key == **key);
        let deletion = |key: &String| Entry { key: key.clone(), value: None, revision: batch.revision };
        let deletions: Vec<Entry> = known.keys().filter(is_gone).map(deletion).collect();
        for entry in deletions.iter().chain(&batch.entries) {
            let old = records::apply(known, entry).unwrap_or_default().autoscaler;
            let new = known.get(&entry.key).map(|record| &record.autoscaler);
            events.extend(changes(&old, new).into_iter().map(|(action, detail)| ClusterEvent {
                revision: entry.revision,
                kind: "autoscale".to_owned(),
                action: action.to_owned(),
                unit: new.unwrap_or(&old).name.clone(),
                detail,
                ..ClusterEvent::default()
            }));
        }
        if is_first { Vec::new() } else { events }
    }
}

/// Returns the action and detail of each event that a change of an autoscaler causes.
fn changes(old: &Autoscaler, new: Option<&Autoscaler>) -> Vec<(&'static str, String)> {
    let Some(new) = new else { return vec![("removed", String::new())] };
    let mut changes = Vec::new();
    if new.policy != old.policy {
        changes.push(("set", new.settings()));
    }
    let steps = new.steps.iter().filter(|step| !old.steps.contains(step));
    changes.extend(steps.map(|step| ("scaled", step.to_string())));
    if new.problem != old.problem {
        changes.push((if new.problem.is_empty() { "recovered" } else { "problem" }, new.problem.clone()));
    }
    changes
}
