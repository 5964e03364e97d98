//! Sends a build's progress to its client, and attaches Dockerfile lines to errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine_build::StepStream;
use engine_build::solve::{self, Location, Progress, ProgressSink, SolveError};
use engine_image::{Digest, Event};
use prost::Message;
use serde_json::json;
use tokio::sync::mpsc;

use crate::messages::progress::{
    Position, Range, SourceInfo, StatusResponse, Vertex, VertexLog, VertexStatus, VertexWarning,
};
use engine_grpc::{Any, Status};

/// The number of unsent bytes above which the output of steps is dropped. Steps never wait for the client.
const MAX_BACKLOG: usize = 8 << 20;
const CLIPPED: &[u8] = b"\n[output clipped: the client is more than 8 MiB behind]\n";

pub(crate) fn channel() -> (Reporter, Updates) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let backlog = Arc::<Backlog>::default();
    (Reporter { sender, backlog: backlog.clone() }, Updates { receiver, backlog })
}

#[derive(Default)]
struct Backlog {
    bytes: AtomicUsize,
    clipping: AtomicBool,
}

/// The sending end of a build's progress channel.
#[derive(Clone)]
pub(crate) struct Reporter {
    /// The queue of updates. Sending `None` ends the stream even if clones of the sender remain.
    sender: mpsc::UnboundedSender<Option<StatusResponse>>,
    backlog: Arc<Backlog>,
}

impl Reporter {
    pub(crate) fn sink(&self) -> ProgressSink {
        let reporter = self.clone();
        Arc::new(move |progress| reporter.report(progress))
    }

    pub(crate) fn end(&self) {
        // The client may be gone.
        let _ = self.sender.send(None);
    }

    /// Starts reporting a step that runs outside the solver.
    pub(crate) fn step(&self, name: &str) -> Step<'_> {
        let vertex = solve::Vertex {
            digest: Digest::of(engine_host::random::id().as_bytes()),
            inputs: Vec::new(),
            name: name.to_owned(),
            cached: false,
            started: Some(SystemTime::now()),
            completed: None,
            error: None,
        };
        self.report(Progress::Vertex(vertex.clone()));
        Step { reporter: self, vertex }
    }

    fn report(&self, mut progress: Progress) {
        let bytes = self.backlog.bytes.load(Ordering::Relaxed);
        match &mut progress {
            Progress::Log { .. } if bytes < MAX_BACKLOG / 2 => {
                self.backlog.clipping.store(false, Ordering::Relaxed)
            }
            Progress::Log { .. } if self.backlog.clipping.load(Ordering::Relaxed) => return,
            Progress::Log { bytes: output, .. } if bytes > MAX_BACKLOG => {
                self.backlog.clipping.store(true, Ordering::Relaxed);
                *output = CLIPPED.to_vec();
            }
            Progress::Status(status) if bytes > MAX_BACKLOG && status.completed.is_none() => return,
            _ => {}
        }
        let update = to_message(progress);
        self.backlog.bytes.fetch_add(update.encoded_len(), Ordering::Relaxed);
        // The client may be gone.
        let _ = self.sender.send(Some(update));
    }
}

/// A build step that is shown as one line in the client's progress display.
pub(crate) struct Step<'a> {
    reporter: &'a Reporter,
    vertex: solve::Vertex,
}

impl Step<'_> {
    /// Reports a finished part of the step, with the number of bytes that it transferred.
    pub(crate) fn done(&self, text: impl Into<String>, bytes: u64) {
        let now = SystemTime::now();
        self.reporter.report(Progress::Status(solve::Status {
            vertex: self.vertex.digest,
            id: text.into(),
            current: bytes,
            total: 0,
            started: now,
            completed: Some(now),
        }));
    }

    /// Returns a callback that reports the upload progress of each layer during a push.
    pub(crate) fn uploads(&self) -> impl Fn(&Event) + Send + Sync + use<> {
        let reporter = self.reporter.clone();
        let vertex = self.vertex.digest;
        let started = SystemTime::now();
        move |event: &Event| {
            if let Some(layer) = event.retried_layer() {
                let id = format!("waiting to retry {layer}");
                let completed = Some(SystemTime::now());
                reporter.report(Progress::Status(solve::Status {
                    vertex,
                    id,
                    current: 0,
                    total: 0,
                    started,
                    completed,
                }));
            }
            let Event::Progress { id: Some(id), current, total, .. } = event else { return };
            reporter.report(Progress::Status(solve::Status {
                vertex,
                id: format!("pushing layer {id}"),
                current: *current,
                total: *total,
                started,
                completed: (current == total).then(SystemTime::now),
            }));
        }
    }

    pub(crate) fn warn(&self, message: String) {
        self.reporter.report(Progress::Warning { vertex: self.vertex.digest, message, location: None });
    }

    pub(crate) fn finish<T>(mut self, result: Result<T, Status>) -> Result<T, Status> {
        self.vertex.completed = Some(SystemTime::now());
        self.vertex.error = result.as_ref().err().map(|status| status.message.clone());
        self.reporter.report(Progress::Vertex(self.vertex));
        result
    }
}

/// The receiving end of a build's progress channel.
pub(crate) struct Updates {
    receiver: mpsc::UnboundedReceiver<Option<StatusResponse>>,
    backlog: Arc<Backlog>,
}

impl Updates {
    /// Returns the next update, or `None` at the end of the build.
    pub(crate) async fn next(&mut self) -> Option<StatusResponse> {
        let update = self.receiver.recv().await??;
        self.backlog.bytes.fetch_sub(update.encoded_len(), Ordering::Relaxed);
        Some(update)
    }
}

fn to_message(progress: Progress) -> StatusResponse {
    let now = Some(SystemTime::now().into());
    let mut update = StatusResponse::default();
    match progress {
        Progress::Vertex(vertex) => update.vertexes.push(Vertex {
            digest: vertex.digest.to_string(),
            inputs: vertex.inputs.iter().map(Digest::to_string).collect(),
            name: vertex.name,
            cached: vertex.cached,
            started: vertex.started.map(Into::into),
            completed: vertex.completed.map(Into::into),
            error: vertex.error.unwrap_or_default(),
        }),
        Progress::Status(status) => update.statuses.push(VertexStatus {
            name: status.id.split(' ').next().unwrap_or_default().to_owned(),
            id: status.id,
            vertex: status.vertex.to_string(),
            current: status.current as i64,
            total: status.total as i64,
            timestamp: now,
            started: Some(status.started.into()),
            completed: status.completed.map(Into::into),
        }),
        Progress::Log { vertex, stream, bytes } => update.logs.push(VertexLog {
            vertex: vertex.to_string(),
            timestamp: now,
            stream: if stream == StepStream::Stdout { 1 } else { 2 },
            bytes,
        }),
        Progress::Warning { vertex, message, location } => {
            let line = |line: &usize| Some(Position { line: *line as i32 });
            let range = |at: &Location| Range { start: line(at.lines.start()), end: line(at.lines.end()) };
            update.warnings.push(VertexWarning {
                vertex: vertex.to_string(),
                level: 1,
                short: message.into_bytes(),
                ranges: location.iter().map(range).collect(),
                source: location
                    .map(|at| SourceInfo { filename: at.filename, data: at.text.as_bytes().to_vec() }),
            });
        }
    }
    update
}

/// Converts an error to a gRPC status, and attaches the error detail that clients use to print the Dockerfile lines.
/// The detail is JSON, although it is wrapped in an `Any`.
pub(crate) fn status_of(error: SolveError) -> Status {
    /// The maximum size of the Dockerfile excerpt, which must fit into the trailers.
    const MAX_SOURCE: usize = 1 << 20;
    let source = |at: Location| {
        let ranges: Vec<_> =
            at.lines.map(|line| json!({ "start": { "line": line }, "end": { "line": line } })).collect();
        let info =
            json!({ "filename": at.filename, "language": "Dockerfile", "data": STANDARD.encode(&*at.text) });
        Any {
            type_url: "github.com/moby/buildkit/errdefs.Source+json".into(),
            value: json!({ "info": info, "ranges": ranges }).to_string().into_bytes(),
        }
    };
    let details = error.location.filter(|at| at.text.len() <= MAX_SOURCE).map(source).into_iter().collect();
    Status { details, ..Status::failed(error.message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_client_loses_output_but_no_step() {
        let (reporter, mut updates) = channel();
        let step = reporter.step("loud");
        for _ in 0..100 {
            reporter.report(Progress::Log {
                vertex: step.vertex.digest,
                stream: StepStream::Stdout,
                bytes: vec![b'x'; 1 << 20],
            });
        }
        step.finish(Ok(())).unwrap();
        reporter.end();
        let mut all = StatusResponse::default();
        while let Some(update) = updates.next().await {
            all.logs.extend(update.logs);
            all.vertexes.extend(update.vertexes);
        }
        assert_eq!((all.logs.len(), &*all.logs[8].bytes), (9, CLIPPED));
        assert!(all.vertexes[1].completed.is_some());
    }
}
