//! Derives Docker's events of scope `swarm` from changes to the state, and keeps the most recent events.

use std::collections::VecDeque;

use bytes::Bytes;
use serde_json::json;
use swarm_api::mesh::Network;
use swarm_api::{Labels, SECOND, Timestamp, node_id};
use swarm_core::{Change, Mode, NodeHealth, NodeRecord, ServiceRecord, State, render};

const KEPT: usize = 1024;

/// One line of `GET /events`.
#[derive(Clone)]
pub(crate) struct Event {
    pub(crate) time: Timestamp,
    pub(crate) line: Bytes,
}

#[derive(Default)]
pub(crate) struct Log {
    latest: VecDeque<Event>,
    /// How many events there have been.
    pub(crate) end: usize,
}

impl Log {
    pub(crate) fn push(&mut self, event: Event) {
        if self.latest.len() == KEPT {
            self.latest.pop_front();
        }
        self.latest.push_back(event);
        self.end += 1;
    }

    /// Returns the retained events from `position` on, and advances `position` to the end.
    pub(crate) fn read(&self, position: &mut usize) -> Vec<Event> {
        let unread = self.end - std::mem::replace(position, self.end);
        self.latest.iter().skip(self.latest.len().saturating_sub(unread)).cloned().collect()
    }
}

/// An object's name, and the attributes that an event reports when they change.
type Facts = (String, Vec<(&'static str, String)>);

/// The event for a change that is about to be applied.
pub(crate) fn of(state: &State, change: &Change) -> Option<Event> {
    let hostname = |machine| {
        state.presence(machine).map(|presence| presence.description.hostname.clone()).unwrap_or_default()
    };
    match change {
        Change::Service(id, new) => event(
            "service",
            id,
            [state.services.get(id), new.as_ref()].map(|it| Some(service_facts(state, it?))),
        ),
        Change::Progress(id, Some(progress)) => {
            let service = state.services.get(id)?;
            let old = update_state(state, service);
            let facts = |value| Some((service.spec.name.clone(), vec![("updatestate", value)]));
            event("service", id, [old, progress.status.state.to_string()].map(facts))
        }
        Change::File(kind, id, new) => event(
            kind.name(),
            id,
            [state.files(*kind).get(id), new.as_ref()].map(|it| Some((it?.spec.name.clone(), Vec::new()))),
        ),
        Change::Network(id, new) => {
            let facts =
                |network: &Network| (!network.predefined).then(|| (network.spec.name.clone(), Vec::new()));
            event("network", id, [state.networks.get(id), new.as_ref()].map(|it| it.and_then(facts)))
        }
        Change::Node(machine, new) => {
            let facts = |node: &NodeRecord| {
                vec![
                    ("availability", node.spec.availability.to_string()),
                    ("role", node.spec.role.to_string()),
                ]
            };
            event(
                "node",
                &node_id(machine),
                [state.nodes.get(machine), new.as_ref()].map(|it| Some((hostname(machine), facts(it?)))),
            )
        }
        Change::Health(machine, Some(new)) => {
            let word = |health: Option<&NodeHealth>| {
                health.map_or("unknown", |health| if health.down { "down" } else { "ready" })
            };
            let facts = |health| Some((hostname(machine), vec![("state", word(health).to_owned())]));
            event("node", &node_id(machine), [state.health.get(machine), Some(new)].map(facts))
        }
        _ => None,
    }
}

fn service_facts(state: &State, service: &ServiceRecord) -> Facts {
    let mut facts = vec![("updatestate", update_state(state, service))];
    facts.extend(
        service.spec.task_template.container_spec.iter().map(|container| ("image", container.image.clone())),
    );
    if let Mode::Replicated(replicas) = service.mode() {
        facts.push(("replicas", replicas.to_string()));
    }
    (service.spec.name.clone(), facts)
}

fn update_state(state: &State, service: &ServiceRecord) -> String {
    render::update_status(state, service).map(|status| status.state.to_string()).unwrap_or_default()
}

fn event(kind: &str, id: &str, before_and_after: [Option<Facts>; 2]) -> Option<Event> {
    let mut attributes = Labels::new();
    let (action, name) = match before_and_after {
        [None, None] => return None,
        [None, Some((name, _))] => ("create", name),
        [Some((name, _)), None] => ("remove", name),
        [Some((_, old)), Some((name, new))] => {
            for ((key, old), (_, new)) in
                old.into_iter().zip(new).filter(|(old, new)| old != new && !new.1.is_empty())
            {
                attributes.extend((!old.is_empty()).then(|| (format!("{key}.old"), old)));
                attributes.insert(format!("{key}.new"), new);
            }
            ("update", name)
        }
    };
    attributes.insert("name".to_owned(), name);
    let time = crate::now();
    let actor = json!({ "ID": id, "Attributes": attributes });
    let event = json!({
        "Type": kind, "Action": action, "Actor": actor, "scope": "swarm",
        "time": time.0 / SECOND, "timeNano": time.0,
    });
    Some(Event { time, line: format!("{event}\n").into() })
}
