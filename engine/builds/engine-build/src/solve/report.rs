//! Reports the progress of a vertex, which is BuildKit's term for a build step.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use engine_image::{Digest, Event, Sink};

use super::{Progress, ProgressSink, Status, Vertex};
use crate::StepOutput;

/// How often a transfer is reported.
const INTERVAL: Duration = Duration::from_millis(100);

/// A running vertex. If it is dropped before it finishes, it is reported as cancelled.
pub(super) struct Running {
    sink: ProgressSink,
    vertex: Vertex,
}

impl Running {
    pub(super) fn start(sink: &ProgressSink, name: impl Into<String>) -> Self {
        let running = Self { sink: sink.clone(), vertex: vertex(name.into()) };
        sink(Progress::Vertex(running.vertex.clone()));
        running
    }

    /// Reports a step that was found in the cache.
    pub(super) fn cached(sink: &ProgressSink, name: &str) {
        let vertex = vertex(name.to_owned());
        sink(Progress::Vertex(Vertex { cached: true, completed: vertex.started, ..vertex }));
    }

    pub(super) fn digest(&self) -> Digest {
        self.vertex.digest
    }

    /// Ends the vertex with this outcome.
    pub(super) fn finish<T, E: ToString>(mut self, outcome: Result<T, E>) -> Result<T, E> {
        self.complete(outcome.as_ref().err().map(ToString::to_string));
        outcome
    }

    fn complete(&mut self, error: Option<String>) {
        self.vertex.completed = Some(SystemTime::now());
        self.vertex.error = error;
        (self.sink)(Progress::Vertex(self.vertex.clone()));
    }

    pub(super) fn output(&self) -> StepOutput {
        let sink = self.sink.clone();
        let vertex = self.vertex.digest;
        Arc::new(move |stream, bytes| sink(Progress::Log { vertex, stream, bytes: bytes.to_vec() }))
    }

    /// Starts a progress line with a byte count below the vertex.
    pub(super) fn transfer(&self, text: &str) -> Transfer {
        Transfer::start(&self.sink, self.vertex.digest, text)
    }

    /// Shows the progress of a pull or a download, layer by layer.
    pub(super) fn events(&self) -> Arc<dyn Sink> {
        let sink = self.sink.clone();
        let vertex = self.vertex.digest;
        let transfers: Mutex<HashMap<String, Transfer>> = Mutex::default();
        let show = move |event: Event| {
            let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(id) = event.retried_layer() {
                drop(Transfer::start(&sink, vertex, &format!("waiting to retry {id}")));
            }
            match event {
                Event::Progress { id, current, total, .. } => {
                    let id = id.unwrap_or_default();
                    let start = || Transfer::start(&sink, vertex, format!("downloading {id}").trim_end());
                    transfers.entry(id.clone()).or_insert_with(start).advance(current, total);
                }
                Event::Layer { id, status: "Pull complete" } => drop(transfers.remove(&id)),
                _ => {}
            }
        };
        Arc::new(Events { show, sink: self.sink.clone(), vertex })
    }
}

/// Passes a pull's events to `show`, and its warnings to the client.
struct Events<F> {
    show: F,
    sink: ProgressSink,
    vertex: Digest,
}

impl<F: Sink> Sink for Events<F> {
    fn event(&self, event: Event) {
        self.show.event(event);
    }

    fn warning(&self, message: String) {
        (self.sink)(Progress::Warning { vertex: self.vertex, message, location: None });
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.vertex.completed.is_none() {
            // Clients show CANCELED for this text.
            self.complete(Some("context canceled".into()));
        }
    }
}

fn vertex(name: String) -> Vertex {
    let digest = crate::builder::random_id();
    let started = Some(SystemTime::now());
    Vertex { digest, inputs: Vec::new(), name, cached: false, started, completed: None, error: None }
}

/// The progress line of a transfer. Dropping it marks the transfer as complete.
pub(super) struct Transfer {
    sink: ProgressSink,
    /// The transfer's status and the time when it was last reported.
    status: Mutex<(Status, SystemTime)>,
}

impl Transfer {
    fn start(sink: &ProgressSink, vertex: Digest, text: &str) -> Self {
        let started = SystemTime::now();
        let status = Status { vertex, id: text.to_owned(), current: 0, total: 0, started, completed: None };
        sink(Progress::Status(status.clone()));
        Self { sink: sink.clone(), status: Mutex::new((status, started)) }
    }

    pub(super) fn advance(&self, current: u64, total: u64) {
        let (status, reported) = &mut *self.status.lock().unwrap_or_else(PoisonError::into_inner);
        status.current = current;
        status.total = total;
        if reported.elapsed().is_ok_and(|time| time >= INTERVAL) {
            *reported = SystemTime::now();
            (self.sink)(Progress::Status(status.clone()));
        }
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let (status, _) = self.status.get_mut().unwrap_or_else(PoisonError::into_inner);
        (self.sink)(Progress::Status(Status { completed: Some(SystemTime::now()), ..status.clone() }));
    }
}
