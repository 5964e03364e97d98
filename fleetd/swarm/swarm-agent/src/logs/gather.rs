//! Runs on a manager, where it merges the task logs from all machines into one response.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use swarm_api::agent::LogSource;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use super::lines::{Format, SYSTEM_ERROR};
use super::{Body, NOT_STARTED, PATH};
use crate::{BoxFuture, RETRY};

/// How many logs are opened at a time. Without `follow`, this also limits how many are read at a time.
const PARALLEL_READS: usize = 32;

/// A function that takes a machine id and a path, and sends a GET to that machine's [`serve`](super::serve).
pub type Fetch = Arc<dyn Fn(String, String) -> BoxFuture<Result<(StatusCode, Body), String>> + Send + Sync>;

struct Collector {
    format: Format,
    follow: bool,
    /// The query string of the log requests that are sent to the machines, without the `tail` parameter.
    query: String,
    fetch: Fetch,
    reads: Semaphore,
    client: mpsc::Sender<Bytes>,
}

/// Builds the response to `GET /services/{id}/logs` or `/tasks/{id}/logs`. With `follow`, it includes tasks that appear
/// later, and ends after the sender of `tasks` is dropped.
pub fn gather(
    query: &str,
    tty: bool,
    tasks: watch::Receiver<Vec<LogSource>>,
    fetch: Fetch,
) -> Response<Body> {
    let query = engine_api::query::Query::parse(query);
    if !query.flag("stdout") && !query.flag("stderr") {
        return super::error(StatusCode::BAD_REQUEST, "Bad parameters: you must choose at least one stream");
    }
    if !matches!(query.text("tail"), "" | "all") && query.text("tail").parse::<i64>().is_err() {
        return super::error(StatusCode::BAD_REQUEST, "tail value must be a positive integer or \"all\"");
    }
    let escape = |text: &str| url::form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let passed = ["stdout", "stderr", "follow", "since", "timestamps", "details"];
    let (client, body) = super::channel();
    let collector = Arc::new(Collector {
        format: Format { tty, timestamps: query.flag("timestamps"), details: query.flag("details") },
        follow: query.flag("follow"),
        query: passed.map(|key| format!("{key}={}", escape(query.text(key)))).join("&"),
        fetch,
        reads: Semaphore::new(PARALLEL_READS),
        client,
    });
    let tail = escape(query.text("tail"));
    tokio::spawn(async move {
        tokio::select! {
            () = collector.client.closed() => {}
            () = collector.run(tasks, tail) => {}
        }
    });
    let kind =
        if tty { "application/vnd.docker.raw-stream" } else { "application/vnd.docker.multiplexed-stream" };
    super::response(StatusCode::OK, kind, body)
}

impl Collector {
    async fn run(self: &Arc<Self>, mut tasks: watch::Receiver<Vec<LogSource>>, mut tail: String) {
        let mut seen = BTreeSet::new();
        let mut readers = JoinSet::new();
        loop {
            for source in tasks.borrow_and_update().iter().filter(|source| seen.insert(source.task.clone())) {
                readers.spawn(self.clone().copy(source.clone(), tail.clone()));
            }
            if !self.follow || tasks.changed().await.is_err() {
                break;
            }
            // `tail` does not apply to tasks that appear later, because all their output is new.
            tail.clear();
        }
        let errors: BTreeSet<String> = readers.join_all().await.into_iter().filter_map(Result::err).collect();
        if !errors.is_empty() {
            let text = format!(
                "Error grabbing logs: rpc error: code = Unknown desc = warning: incomplete log stream. some logs could \
                 not be retrieved for the following reasons: {}\n",
                Vec::from_iter(errors).join(", ")
            );
            let _ = self.client.send(self.format.frame(SYSTEM_ERROR, text.as_bytes()).into()).await;
        }
    }

    /// Copies one task's log to the client, in whole lines.
    async fn copy(self: Arc<Self>, source: LogSource, mut tail: String) -> Result<(), String> {
        let mut pause = RETRY;
        let (mut log, _permit) = loop {
            let permit = self.reads.acquire().await;
            match self.open(&source, &tail).await {
                Ok(Some(log)) if self.follow => break (log, None),
                Ok(Some(log)) => break (log, permit.ok()),
                Ok(None) if self.follow => tail.clear(),
                other => return other.map(drop),
            }
            drop(permit);
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(8 * RETRY);
        };
        let mut buffer = BytesMut::new();
        loop {
            let chunk = log.frame().await.and_then(|frame| frame.ok()?.into_data().ok());
            buffer.extend_from_slice(chunk.as_deref().unwrap_or_default());
            let lines = self.format.take_lines(&mut buffer, &source, chunk.is_none());
            if (!lines.is_empty() && self.client.send(lines.into()).await.is_err()) || chunk.is_none() {
                return Ok(());
            }
        }
    }

    /// Opens a task's log, or returns `None` if the task has not started.
    async fn open(&self, source: &LogSource, tail: &str) -> Result<Option<Body>, String> {
        let path = format!("{PATH}{}?{}&tail={tail}", source.task, self.query);
        match (self.fetch)(source.machine.clone(), path).await {
            Ok((StatusCode::OK, log)) => Ok(Some(log)),
            Ok((NOT_STARTED, _)) => Ok(None),
            Ok((_, body)) => {
                let Ok(body) = body.collect().await;
                let body = body.to_bytes();
                let message = engine_client::error_message(&body);
                let message = message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
                Err(format!("node {}: {message}", source.node))
            }
            Err(error) => Err(format!("node {} is not available: {error}", source.node)),
        }
    }
}
