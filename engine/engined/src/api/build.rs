//! Handles `POST /build`, and applies the Dockerfile instructions in the `changes` parameter of import and commit.

use std::sync::Arc;

use engine_api::query::Query;
use engine_build::BuildOptions;
use engine_core::Error;
use engine_daemon::Daemon;
use engine_image::RunConfig;
use engine_image::registry::AuthConfigs;
use http::StatusCode;
use serde::de::IgnoredAny;

use super::call::{ApiError, ApiResult, Call};
use super::{golang, progress};

/// Applies Dockerfile instructions such as `CMD` and `ENV` to `config`.
pub(super) fn apply_changes(mut config: RunConfig, changes: &[String]) -> Result<RunConfig, ApiError> {
    engine_build::apply_changes(&mut config, changes).map_err(|e| ApiError::bad(e.to_string()))?;
    Ok(config)
}

/// The parameters that contain JSON, each with the prefix of its error message.
const JSON: [(&str, &str); 4] = [
    ("buildargs", "error reading build args: "),
    ("labels", "error reading labels: "),
    ("ulimits", "error reading ulimit settings: "),
    ("cachefrom", ""),
];

fn check_json(query: &Query) -> Result<(), ApiError> {
    for (name, before) in JSON {
        let text = query.text(name);
        if let Err(error) = serde_json::from_str::<IgnoredAny>(text)
            && !text.is_empty()
        {
            return Err(ApiError::bad(format!("{before}{}", golang::problem(text.as_bytes(), &error))));
        }
    }
    Ok(())
}

pub(super) async fn build(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    check_json(&call.query)?;
    if call.query.text("version") == "2" {
        return super::buildkit::build(call).await;
    }
    let mut options =
        BuildOptions::from_query(call.query.pairs()).map_err(|e| ApiError::bad(e.to_string()))?;
    if options.squash && !d.config().experimental {
        return Err(ApiError::bad("squash is only supported with experimental mode"));
    }
    let auths = call.ex.head.header("x-registry-config").unwrap_or_default().to_owned();
    let is_http = options.remote.starts_with("http://") || options.remote.starts_with("https://");
    let context = match is_http && !engine_build::is_git_context(&options.remote) {
        true => d.download(&std::mem::take(&mut options.remote)).await?,
        false => super::transfer::body_pipe(call).await?,
    };
    let host = d.build_host(AuthConfigs::from_header(&auths));
    let lease = d.image_store().lease();
    let metrics = call.api.metrics.clone();
    // A client that leaves cancels its build.
    progress::stream(call, true, |sink| async move {
        metrics.note_build_started();
        let built = engine_build::build(lease.clone(), host, options, context, sink).await;
        metrics.note_build_ended(built.is_ok());
        match built {
            Ok(_) => Ok(()),
            Err(error) => Err(progress::StreamError {
                event: error.event(),
                error: Error::with_code(error.status(), error.to_string()),
            }),
        }
    })
    .await
}

/// Handles `POST /build/cancel`. Only BuildKit (version 2) builds have an ID to cancel them by. Any build is also
/// cancelled when its client disconnects.
pub(super) async fn cancel(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    match call.query.text("id") {
        "" => return Err(ApiError::bad("build ID not provided")),
        id => call.api.buildkit.cancel(id),
    }
    call.empty(StatusCode::OK).await
}
