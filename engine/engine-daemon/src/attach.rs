//! Attaches clients to the streams of a container's current or next run.

use std::sync::Mutex;

use engine_core::{Error, Result};
use engine_runtime::{SessionStream, Streams};
use tokio::sync::oneshot;

use super::BoxFuture;
use super::container::Container;

/// The clients that wait for the container to start. They are attached before the container's program begins to
/// execute.
#[derive(Default)]
pub(crate) struct Attachers {
    waiting: Mutex<Vec<(Streams, oneshot::Sender<SessionStream>)>>,
}

/// The result of an attach: the streams, either immediately or once the program exists.
pub enum Attached {
    Now(SessionStream),
    Later(oneshot::Receiver<SessionStream>),
}

impl Container {
    /// Connects to the streams of the running program, or waits for the next run.
    pub fn attach(&self, streams: Streams) -> BoxFuture<'_, Result<Attached>> {
        Box::pin(async move {
            let program = {
                // Check for a running program under this lock, so that a concurrent start cannot miss the client.
                let mut waiting = self.attachers.waiting.lock().expect("no code panics holding it");
                let Some(program) = self.program() else {
                    let (send, receive) = oneshot::channel();
                    waiting.retain(|(_, other)| !other.is_closed());
                    waiting.push((streams, send));
                    return Ok(Attached::Later(receive));
                };
                program
            };
            Ok(Attached::Now(program.attach(streams).await?))
        })
    }

    /// Resizes the terminal of the program, or of one of its exec sessions.
    pub fn resize<'a>(&'a self, exec: Option<&'a str>, rows: u16, columns: u16) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let program = self.running_program()?;
            program.resize(exec, rows, columns).await.map_err(|error| Error::internal(error.to_string()))
        })
    }

    /// Connects the waiting clients.
    pub(crate) async fn serve_attachers(&self, program: &engine_runtime::Container) {
        let waiting = std::mem::take(&mut *self.attachers.waiting.lock().expect("no code panics holding it"));
        for (streams, client) in waiting {
            if client.is_closed() {
                continue;
            }
            match program.attach(streams).await {
                // The client may have left meanwhile.
                Ok(session) => drop(client.send(session)),
                Err(error) => {
                    tracing::warn!(container = %self.id, %error, "could not attach a waiting client")
                }
            }
        }
    }

    /// Disconnects the waiting clients after a failed start.
    pub(crate) fn drop_attachers(&self) {
        self.attachers.waiting.lock().expect("no code panics holding it").clear();
    }
}
