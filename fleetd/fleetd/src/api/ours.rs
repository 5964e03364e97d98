//! Extensions to fleet's API: placement explanations and the event stream.

use std::convert::Infallible;
use std::time::SystemTime;

use bytes::Bytes;
use fleet_api::{ClusterEvent, Unit, UnitReport, Why};
use fleet_registry::{Change, ChangeWatch, Changes, Registry, RegistryError, Snapshot};
use fleet_unit::{Placement, TargetState, UnitName};
use http::StatusCode;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use super::Api;
use super::api_error::{ApiError, api_error};
use super::machines::called;
use super::outcome::Seen;
use super::reply::{Reply, json, with_body, with_causes};
use crate::view::View;

/// The number of events by which a reader may lag before its stream is closed.
const BEHIND: usize = 1024;

impl Api {
    /// Explains a unit's placement from the store's current data, so that any machine can answer.
    pub(super) async fn why(&self, name: &str) -> Result<Reply, ApiError> {
        let snapshot = self.snapshot().await?;
        let none = || api_error(StatusCode::NOT_FOUND, "unit does not exist");
        let name: UnitName = super::percent_decoded(name).parse().map_err(|_| none())?;
        let facts = Facts::of(&snapshot, &name);
        let view = self.view(snapshot);
        if let Some(node) = self.node()
            && !self.signer().is_worker()
            && view.cluster.unit(&name).is_none()
        {
            return why_service(&node.control, &name, &view).await.ok_or_else(none);
        }
        Ok(json(&facts.explain(&view, &name).ok_or_else(none)?))
    }

    /// Builds the view from which placements are explained. On a manager, the view includes the resources that swarm
    /// tasks reserve.
    pub(super) fn view(&self, snapshot: Snapshot) -> View {
        let mut view = View::new(snapshot);
        if let Some(node) = self.node()
            && !self.signer().is_worker()
        {
            view.set_reserved_by_tasks(&node.control.reserved());
        }
        view
    }

    /// The content that a unit had before it was replaced.
    pub(super) async fn previous(&self, name: &str, caller: &super::Role) -> Result<Reply, ApiError> {
        let none = || api_error(StatusCode::NOT_FOUND, "no earlier content of this unit is known");
        let name: UnitName = super::percent_decoded(name).parse().map_err(|_| none())?;
        let options = self.registry.previous(&name).await?.ok_or_else(none)?;
        let unit = Unit { name: name.to_string(), options: options.0, ..Unit::default() };
        Ok(json(&super::units::as_seen_by(caller, unit)))
    }

    /// Streams events as one JSON object per line, until the client disconnects.
    pub(super) fn events(&self) -> Reply {
        let (send, receive) = mpsc::channel::<Bytes>(BEHIND);
        tokio::spawn(send_events(self.registry.clone(), send));
        let frames = ReceiverStream::new(receive).map(|line| Ok::<_, Infallible>(Frame::data(line)));
        with_body(StatusCode::OK, "application/x-ndjson", BodyExt::boxed(StreamBody::new(frames)))
    }
}

/// The facts that a unit's explanation needs from a snapshot, saved before the view consumes the snapshot.
pub(super) struct Facts {
    placement: Option<String>,
    reports: Vec<UnitReport>,
}

impl Facts {
    pub(super) fn of(snapshot: &Snapshot, name: &UnitName) -> Self {
        Self { placement: placement(snapshot, name), reports: reports(snapshot, name) }
    }

    pub(super) fn explain(self, view: &View, name: &UnitName) -> Option<Why> {
        let why = view.cluster.explain(name)?;
        Some(Why {
            name: name.to_string(),
            explanation: match self.placement {
                Some(placement) => format!("{placement}: {}", why.counts()),
                None => why.to_string(),
            },
            reports: Some(self.reports),
            machine_id: why.machine.map(|id| id.0).unwrap_or_default(),
            machines: why.machines,
            eligible: why.eligible,
        })
    }
}

/// Explains the placement of a swarm service or task. The suffix `.service` is removed from `name` first, because
/// clients append it to every name that has no unit type.
async fn why_service(control: &swarm_control::Control, name: &UnitName, view: &View) -> Option<Reply> {
    let why = control.why(name.as_str().strip_suffix(".service")?, &view.for_swarm().reserved).await.ok()?;
    let machines = view.cluster.machines().count();
    Some(json(&Why { name: why.name, explanation: why.lines.join("\n"), machines, ..Why::default() }))
}

/// Describes where a unit is, or why it has no single machine. Returns `None` if the scheduler has yet to place it.
fn placement(snapshot: &Snapshot, name: &UnitName) -> Option<String> {
    if let Some(id) = snapshot.machine_of(name) {
        return Some(format!("scheduled on {}", called(snapshot, id)));
    }
    let unit = snapshot.units.get(name)?;
    if unit.target == TargetState::Inactive {
        return Some("inactive, so it has no machine".to_owned());
    }
    let is_global = Placement::of(name, &unit.options).is_ok_and(|placement| placement.global);
    is_global.then(|| "global, on each machine that is eligible".to_owned())
}

/// Returns a report for each machine that has the unit.
fn reports(snapshot: &Snapshot, name: &UnitName) -> Vec<UnitReport> {
    let Some(unit) = snapshot.units.get(name) else { return Vec::new() };
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
    let report = |((_, machine_id), state): (&(UnitName, String), &_)| {
        let machine = called(snapshot, machine_id);
        Seen { unit: name, options: &unit.options, machine_id, machine, state }.report(now)
    };
    snapshot.states.iter().filter(|((unit, _), _)| unit == name).map(report).collect()
}

async fn send_events(registry: Registry, send: mpsc::Sender<Bytes>) {
    let Ok((_, mut watch)) = watch_from_now(&registry).await else { return };
    let mut autoscalers = fleet_autoscale::Events::new(&registry);
    loop {
        let batch = tokio::select! {
            changes = watch.next() => changes.map(|changes| events(changes).collect()),
            batch = autoscalers.next() => Ok(batch),
            () = send.closed() => return,
        };
        let batch = match batch {
            Ok(batch) => batch,
            Err(error) => {
                let Ok((revision, next)) = watch_from_now(&registry).await else { return };
                watch = next;
                let kind = "events".to_owned();
                let action = "missed".to_owned();
                vec![ClusterEvent {
                    revision,
                    kind,
                    action,
                    detail: with_causes(&error),
                    ..ClusterEvent::default()
                }]
            }
        };
        for event in batch {
            let mut line = serde_json::to_vec(&event).expect("an event holds only strings and a number");
            line.push(b'\n');
            if send.try_send(line.into()).is_err() {
                return;
            }
        }
    }
}

async fn watch_from_now(registry: &Registry) -> Result<(i64, ChangeWatch), RegistryError> {
    let revision = registry.snapshot_of_machines().await?.revision;
    Ok((revision, registry.watch_all(revision).await?))
}

fn events(changes: Changes) -> impl Iterator<Item = ClusterEvent> {
    let revision = changes.revision;
    changes.changes.into_iter().filter_map(move |change| {
        let event = |kind: &str, set: bool| ClusterEvent {
            revision,
            kind: kind.to_owned(),
            action: if set { "set" } else { "removed" }.to_owned(),
            ..ClusterEvent::default()
        };
        Some(match change {
            Change::Unit(name, unit) => ClusterEvent {
                unit: name.to_string(),
                detail: unit.as_ref().map(|unit| unit.target.to_string()).unwrap_or_default(),
                ..event("unit", unit.is_some())
            },
            Change::Schedule(machine_id, name, it) => ClusterEvent {
                unit: name.to_string(),
                machine_id,
                detail: it.as_ref().map(|it| it.target.to_string()).unwrap_or_default(),
                ..event("schedule", it.is_some())
            },
            Change::State(machine_id, name, state) => ClusterEvent {
                unit: name.to_string(),
                machine_id,
                detail: state.as_ref().map(|it| format!("{} {}", it.active, it.sub)).unwrap_or_default(),
                ..event("state", state.is_some())
            },
            Change::Machine(machine_id, record) => {
                ClusterEvent { machine_id, ..event("machine", record.is_some()) }
            }
            Change::Drain(machine_id, draining) => ClusterEvent { machine_id, ..event("drain", draining) },
            Change::Metadata(machine_id, key, value) => ClusterEvent {
                machine_id,
                detail: format!("{key}={}", value.clone().unwrap_or_default()),
                ..event("metadata", value.is_some())
            },
            Change::Removed(machine_id, removed) => ClusterEvent { machine_id, ..event("removal", removed) },
            Change::Global(..) => return None,
        })
    })
}
