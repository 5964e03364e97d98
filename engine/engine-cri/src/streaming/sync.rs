//! Implements ExecSync, which returns a command's output and exit code in one response. Probes and lifecycle hooks use
//! it.

use std::sync::Arc;
use std::time::Duration;

use engine_grpc::{Code, Status};
use engine_runtime::{Chunk, OutputStream, Streams};
use tokio::time::timeout;

use super::command;
use crate::proto::{ExecSyncRequest, ExecSyncResponse};
use crate::{Cri, Result};

/// The maximum combined size of stdout and stderr. The rest is discarded, because kubelet accepts messages of up to 16
/// MiB.
const MAX_OUTPUT: usize = (16 << 20) - 1024;
/// How long the response waits for a killed command to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a command to completion. Cancelling the call drops the stream, which makes the shim kill the command.
pub(crate) async fn exec_sync(cri: &Arc<Cri>, request: ExecSyncRequest) -> Result<ExecSyncResponse> {
    command::check(&request.cmd)?;
    let program = cri.container(&request.container_id)?.running()?;
    let seconds = u64::try_from(request.timeout).ok().filter(|seconds| *seconds > 0);
    let (id, mut stream) = command::start(&program, request.cmd, Streams::OUTPUT, false).await?;
    let mut collecting = std::pin::pin!(collect(&mut stream.output));
    let Some(seconds) = seconds else { return collecting.await };
    if let Ok(response) = timeout(Duration::from_secs(seconds), &mut collecting).await {
        return response;
    }
    // The command may have just exited by itself.
    let _ = program.signal(Some(&id), engine_core::signal::KILL).await;
    // If the command had already exited and only a background child was still running, return the command's result.
    if let Ok(Ok(response)) = timeout(KILL_TIMEOUT, collecting).await
        && response.exit_code != 128 + engine_core::signal::KILL
    {
        return Ok(response);
    }
    Err(Status::new(
        Code::DeadlineExceeded,
        format!("the command did not end within {seconds} s, and was killed"),
    ))
}

async fn collect(output: &mut OutputStream) -> Result<ExecSyncResponse> {
    let mut response = ExecSyncResponse::default();
    loop {
        let chunk = output
            .next()
            .await
            .map_err(|error| Status::failed(format!("lost the command's output: {error}")))?;
        let room = MAX_OUTPUT - response.stdout.len() - response.stderr.len();
        let (kept, bytes) = match chunk {
            Chunk::Stdout(bytes) => (&mut response.stdout, bytes),
            Chunk::Stderr(bytes) => (&mut response.stderr, bytes),
            Chunk::Exit(exit) => return Ok(ExecSyncResponse { exit_code: exit.code, ..response }),
        };
        kept.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
}
