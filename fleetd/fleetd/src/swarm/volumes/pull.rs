//! Makes one pass of a move. `volume-copy` runs on a thread, and its requests become calls to the volume's machine.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt as _, Limited};
use tokio::sync::mpsc;
use tokio::time::timeout;
use volume_copy::{CopyError, Mirror, Response, Summary};

use super::source::{CHUNKS_AHEAD, COPY_PATH, HOPELESS, STALL_TIMEOUT};
use super::transfer::{AttemptError, Step};
use crate::api::peer::PeerRequest;

const LONGEST_ERROR: usize = 64 << 10;
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);

type Chunks = mpsc::Sender<Result<Bytes, CopyError>>;

impl Step {
    /// Brings the staging directory up to date with the volume, and syncs it.
    pub(super) async fn pull(&self) -> Result<Summary, AttemptError> {
        let mut staging = Arc::clone(&self.staging).lock_owned().await;
        let directory = self.staging_directory().await?;
        let progress = self.progress.clone();
        let (sender, mut calls) = mpsc::channel(1);
        let pass = tokio::task::spawn_blocking(move || {
            let call = |request| -> Response {
                let (chunks, mut response) = mpsc::channel(CHUNKS_AHEAD);
                // If the step has ended, the response is empty and the pass fails.
                let _ = sender.blocking_send((request, chunks));
                Box::new(std::iter::from_fn(move || response.blocking_recv()))
            };
            staging.get_or_insert_with(|| Mirror::new(&directory)).pull(call, &progress)
        });
        while let Some((request, chunks)) = calls.recv().await {
            let forwarded = tokio::select! {
                forwarded = self.forward(request, &chunks) => forwarded,
                () = chunks.closed() => Ok(()),
            };
            if let Err(error) = forwarded {
                let error = error.downcast().unwrap_or_else(|error| {
                    CopyError::Connection(io::Error::other(format!("{}: {error:#}", self.volume.hostname)))
                });
                // A pass that no longer reads has what it needs, or has an error of its own.
                let _ = chunks.send(Err(error)).await;
            }
        }
        let passed =
            pass.await.map_err(|error| AttemptError { message: error.to_string(), is_hopeless: true })?;
        let summary = passed?;
        tracing::debug!(volume = self.volume.name, ?summary, "copied a volume");
        Ok(summary)
    }

    /// Sends a request to the volume's machine, and passes on the chunks of its response.
    async fn forward(&self, request: Vec<u8>, chunks: &Chunks) -> anyhow::Result<()> {
        let api = &self.node.membership.api;
        let record = api.registry.machine(&self.volume.machine).await?.context("it is down")?;
        let path = format!("{COPY_PATH}{}/{}/{}", self.volume.id, self.transfer.id, self.transfer.step);
        let address = record.api.trim_start_matches("https://");
        let request =
            PeerRequest { method: Method::POST, body: request.into(), ..PeerRequest::get(address, &path) };
        let identity = api.identity().context("this node has no certificate")?;
        let (head, mut body) = request.open_within(STALL_TIMEOUT, identity).await?.into_parts();
        if !head.status.is_success() {
            let text = timeout(ERROR_TIMEOUT, Limited::new(body, LONGEST_ERROR).collect()).await?;
            let reply = text.ok().and_then(|text| serde_json::from_slice(&text.to_bytes()).ok());
            let message = reply.map_or_else(
                || format!("{} answers {}", self.volume.hostname, head.status),
                |reply: fleet_api::ErrorReply| reply.error.message,
            );
            return Err(CopyError::Source { message, is_permanent: head.status == HOPELESS }.into());
        }
        while let Some(frame) =
            timeout(STALL_TIMEOUT, body.frame()).await.context("it has stopped sending")?
        {
            if let Ok(chunk) = frame?.into_data() {
                chunks.send(Ok(chunk)).await.ok().context("the pass has ended")?;
            }
        }
        Ok(())
    }
}
