//! Streams JSON progress messages for pull, push, load, import and build.
//!
//! Each JSON object ends with CRLF and is sent immediately. An error that occurs after the response headers were sent
//! becomes the last object.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use engine_core::Error;
use engine_image::{Event, Sink};
use http::StatusCode;
use tokio::sync::mpsc;

use super::call::{ApiResult, Call};

/// The queue limit for progress bars, in bytes. If more than this is queued for a slow client, progress bar updates are
/// dropped. Build output is dropped only at a higher limit.
const MAX_BEFORE_BARS: usize = 64 << 10;
const MAX_BEFORE_OUTPUT: usize = 64 << 20;

/// A failure that can be reported in two ways: as an HTTP status if the stream has not begun, or else as the stream's
/// last object.
pub(super) struct StreamError {
    pub(super) error: Error,
    pub(super) event: Event,
}

impl<E: Into<Error>> From<E> for StreamError {
    fn from(error: E) -> StreamError {
        let error: Error = error.into();
        StreamError { event: Event::Error { message: error.message.clone(), code: None }, error }
    }
}

/// Queues events for the client in order, without waiting for the client.
pub(super) struct Reporter {
    lines: mpsc::UnboundedSender<Queued>,
    waiting: Arc<AtomicUsize>,
    is_clipping: AtomicBool,
}

/// A progress line that waits to be sent. Its length counts toward the queued bytes until this value is dropped.
struct Queued {
    line: Vec<u8>,
    waiting: Arc<AtomicUsize>,
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.waiting.fetch_sub(self.line.len(), Relaxed);
    }
}

impl Reporter {
    fn new() -> (Reporter, mpsc::UnboundedReceiver<Queued>) {
        let (lines, receiver) = mpsc::unbounded_channel();
        (Reporter { lines, waiting: Arc::default(), is_clipping: AtomicBool::new(false) }, receiver)
    }
}

impl Sink for Reporter {
    fn event(&self, event: Event) {
        let waiting = self.waiting.load(Relaxed);
        let event = match event {
            Event::Progress { .. } if waiting > MAX_BEFORE_BARS => return,
            Event::Stream(text) => {
                let clips = waiting > MAX_BEFORE_OUTPUT;
                match (self.is_clipping.swap(clips, Relaxed), clips) {
                    (true, true) => return,
                    (false, true) => Event::stream("\n[output clipped: the client is 64 MiB behind]\n"),
                    (_, false) => Event::Stream(text),
                }
            }
            other => other,
        };
        let line = line(&event);
        self.waiting.fetch_add(line.len(), Relaxed);
        // The client may be gone.
        let _ = self.lines.send(Queued { line, waiting: self.waiting.clone() });
    }
}

/// Runs `work` on a task and streams its progress events. An error before the first event is returned as an HTTP error
/// status. If `cancel` is set, the work is cancelled when the client disconnects.
pub(super) async fn stream<F>(
    call: &mut Call<'_>,
    cancel: bool,
    work: impl FnOnce(Arc<Reporter>) -> F,
) -> ApiResult
where
    F: Future<Output = Result<(), StreamError>> + Send + 'static,
{
    let (reporter, mut events) = Reporter::new();
    let mut task = tokio::spawn(work(Arc::new(reporter)));
    let first = tokio::select! {
        event = events.recv() => event,
        () = call.ex.closed(), if cancel => {
            task.abort();
            return Ok(());
        }
    };
    let Some(first) = first else {
        finish(&mut task).await.map_err(|failed| failed.error)?;
        return Ok(call.ex.reply(StatusCode::OK, "application/json", b"").await?);
    };
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    let mut next = Some(first);
    while let Some(event) = next {
        let mut piece = event.line.clone();
        let mut offsets = Vec::new();
        // Send the lines that are already queued in one chunk.
        while piece.len() < 32 * 1024
            && let Ok(more) = events.try_recv()
        {
            offsets.push(piece.len());
            piece.extend(&more.line);
        }
        reply.send_messages(&piece, &offsets).await?;
        next = tokio::select! {
            event = events.recv() => event,
            () = reply.closed(), if cancel => {
                task.abort();
                return Ok(());
            }
        };
    }
    if let Err(StreamError { event, .. }) = finish(&mut task).await {
        reply.send(&line(&event)).await?;
    }
    Ok(reply.end().await?)
}

async fn finish(task: &mut tokio::task::JoinHandle<Result<(), StreamError>>) -> Result<(), StreamError> {
    match task.await {
        Ok(done) => done,
        Err(error) => Err(Error::internal(format!("the work failed: {error}")).into()),
    }
}

fn line(event: &Event) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(event).unwrap_or_default();
    bytes.extend_from_slice(b"\r\n");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_does_not_read_keeps_the_order_and_a_bounded_backlog() {
        let (reporter, mut lines) = Reporter::new();
        let words = (0..5000).map(|number| Event::stream(format!("{number}\n")));
        words.clone().for_each(|event| reporter.event(event));
        reporter.event(Event::Progress { id: None, status: "Downloading", current: 1, total: 2 });
        assert!(
            std::iter::from_fn(|| lines.try_recv().ok())
                .map(|it| it.line.clone())
                .eq(words.map(|it| line(&it)))
        );

        reporter.waiting.store(MAX_BEFORE_OUTPUT + 1, Relaxed);
        (0..3).for_each(|_| reporter.event(Event::stream("lost")));
        assert!(String::from_utf8_lossy(&lines.try_recv().unwrap().line).contains("output clipped"));
        assert!(lines.is_empty());
    }
}
