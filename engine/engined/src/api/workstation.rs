//! Handles `/_node/workstation`. The caller is the companion process, which runs on the workstation and opens a local
//! machine's ports there. `engine_daemon::workstation` describes the purpose of the calls.

use std::sync::Arc;

use engine_daemon::Daemon;
use http::StatusCode;

use super::call::{ApiResult, Call};
use super::node::body;

/// Streams the status to the companion process as JSON lines: one immediately, and one after each change.
pub(super) async fn attach(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let (mut status, mut work) = d.attach_workstation();
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    loop {
        let line = serde_json::to_string(&*status.borrow_and_update()).map_err(std::io::Error::from)? + "\n";
        reply.send(line.as_bytes()).await?;
        tokio::select! {
            _ = status.changed() => {}
            () = &mut work => return Ok(()),
            () = reply.closed() => return Ok(()),
        }
    }
}

pub(super) async fn answer(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let answers: Vec<_> = body(call).await?;
    answers.into_iter().for_each(|answer| d.answer_claim(answer));
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn review(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let stopped = d.await_review().await;
    call.ok_json(&stopped).await
}
