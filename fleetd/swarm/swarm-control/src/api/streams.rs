//! Streaming responses: logs and events. The task that feeds a stream ends when its client disconnects.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use swarm_api::agent::LogSource;
use swarm_api::{TaskSpec, TaskState, Timestamp, node_id};
use swarm_core::State;
use swarm_core::admit::find;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use super::call::parse_time;
use super::{Call, Response, with_json_body};
use crate::events::Log;
use crate::mirror::Mirror;
use crate::{Control, Result, now};

/// The minimum interval between two listings of a followed service's tasks.
const RESCAN: Duration = Duration::from_millis(100);

pub(super) async fn service_logs(control: &Control, call: &Call, term: &str) -> Result<Response> {
    let look = |state: &State| {
        find::service(state, term).map(|service| (service.id.clone(), has_tty(&service.spec.task_template)))
    };
    control.read(look).await.map(|(id, tty)| logs(control, call, id, tty))
}

pub(super) async fn task_logs(control: &Control, call: &Call, term: &str) -> Result<Response> {
    let look = |state: &State| find::task(state, term).map(|task| (task.id.clone(), has_tty(&task.spec)));
    control.read(look).await.map(|(id, tty)| logs(control, call, id, tty))
}

fn has_tty(spec: &TaskSpec) -> bool {
    spec.container_spec.as_ref().is_some_and(|container| container.tty)
}

fn logs(control: &Control, call: &Call, id: String, tty: bool) -> Response {
    let mirror = control.mirror.subscribe();
    let (sender, receiver) = watch::channel(sources(&mirror.borrow().state, &id).unwrap_or_default());
    tokio::spawn(follow_sources(mirror, id, sender));
    control.host.logs(call.request.uri().query().unwrap_or_default(), tty, receiver)
}

async fn follow_sources(
    mut mirror: watch::Receiver<Mirror>,
    id: String,
    sender: watch::Sender<Vec<LogSource>>,
) {
    while tokio::select! { changed = mirror.changed() => changed.is_ok(), () = sender.closed() => false } {
        let Some(latest) = sources(&mirror.borrow().state, &id) else { return };
        sender.send_if_modified(|known| std::mem::replace(known, latest) != *known);
        tokio::time::sleep(RESCAN).await;
    }
}

/// Returns the log sources of the service or task `id`. A task is included only if its container has been started.
/// Returns `None` once `id` no longer exists.
fn sources(state: &State, id: &str) -> Option<Vec<LogSource>> {
    let tasks = state.tasks.values().filter(|task| task.id == id || task.service_id == id);
    let sources = tasks.filter_map(|task| {
        let status = state.status(task);
        if status.container_status.is_none() || status.state < TaskState::Starting {
            return None;
        }
        let machine = task.machine.clone().filter(|machine| state.nodes.contains_key(machine))?;
        Some(LogSource {
            task: task.id.clone(),
            service: task.service_id.clone(),
            node: node_id(&machine),
            machine,
        })
    });
    (state.services.contains_key(id) || state.tasks.contains_key(id)).then(|| sources.collect())
}

/// Streams the swarm's events. Filtering is left to the engine.
pub(super) fn events(control: &Control, call: &Call) -> Result<Response> {
    let time = |name| Some(call.query.text(name)).filter(|text| !text.is_empty()).map(parse_time).transpose();
    let since = time("since")?;
    let until = time("until")?;
    let log = control.events.subscribe();
    let position = if since.or(until).is_some() { 0 } else { log.borrow().end };
    let (sender, receiver) = mpsc::channel(16);
    tokio::spawn(send_events(
        log,
        position,
        since.unwrap_or_default()..until.unwrap_or(Timestamp(i64::MAX)),
        sender,
    ));
    let frames = ReceiverStream::new(receiver).map(|line| Ok(Frame::data(line)));
    Ok(with_json_body(StatusCode::OK, StreamBody::new(frames).boxed()))
}

async fn send_events(
    mut log: watch::Receiver<Log>,
    mut position: usize,
    period: std::ops::Range<Timestamp>,
    sender: mpsc::Sender<Bytes>,
) -> Option<()> {
    loop {
        let remaining = u64::try_from(period.end.0.saturating_sub(now().0)).ok();
        let events = log.borrow_and_update().read(&mut position);
        for event in events.into_iter().filter(|event| period.contains(&event.time)) {
            sender.send(event.line).await.ok()?;
        }
        let remaining = Duration::from_nanos(remaining?);
        tokio::select! {
            changed = log.changed() => changed.ok()?,
            () = tokio::time::sleep(remaining) => {}
            () = sender.closed() => return None,
        }
    }
}
