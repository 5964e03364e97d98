//! What a container uses: `docker stats` and `docker top`.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;

use super::call::{ApiError, ApiResult, Call, blocking};
use crate::daemon::{Daemon, stats};

pub(super) async fn stats(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let (streaming, one_shot) = (call.query.flag_or("stream", true), call.query.flag("one-shot"));
    if streaming && one_shot {
        return Err(ApiError::bad("cannot have stream=true and one-shot=true"));
    }
    let container = d.containers.find(id)?;
    let every = Duration::from_secs(1);
    if !streaming {
        let Some(first) = d.sample(&container)? else { return call.ok_json(&stats::empty(&container)).await };
        if one_shot {
            return call.ok_json(&first.json(None)).await;
        }
        tokio::time::sleep(every).await;
        let second = d.sample(&container)?;
        let body = second.map_or_else(|| stats::empty(&container), |s| s.json(Some(&first)));
        return call.ok_json(&body).await;
    }
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    let mut before: Option<stats::Sample> = None;
    loop {
        let sample =
            if container.record().state.is_removed() { break } else { d.sample(&container).unwrap_or(None) };
        let body = sample.as_ref().map_or_else(|| stats::empty(&container), |s| s.json(before.as_ref()));
        reply.send(format!("{body}\n").as_bytes()).await?;
        before = sample;
        tokio::select! {
            () = tokio::time::sleep(every) => {}
            () = reply.closed() => return Ok(()),
        }
    }
    Ok(reply.end().await?)
}

pub(super) async fn top(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let args = call.query.text("ps_args").to_owned();
    let container = d.containers.find(id)?;
    let daemon = d.clone();
    let own = container.clone();
    let body = blocking(move || daemon.top(&own, &args)).await?;
    d.emit_container(&container, "top");
    call.ok_json(&body).await
}
