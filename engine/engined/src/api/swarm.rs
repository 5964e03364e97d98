//! The endpoints of swarm mode.

use std::sync::Arc;

use http::StatusCode;

use super::call::{ApiError, ApiResult, Call};
use crate::daemon::Daemon;

/// Docker's words on an engine that is in no swarm. Making or joining one is not served.
pub(super) async fn forward(_: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let text = match (call.ex.head.method.as_str(), call.path) {
        ("POST", "/swarm/leave") => "This node is not part of a swarm",
        ("POST", "/swarm/init" | "/swarm/join") => {
            "This engine does not serve swarm mode. Use fleet units to run containers across machines."
        }
        _ => {
            "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again."
        }
    };
    Err(ApiError::Status(StatusCode::SERVICE_UNAVAILABLE, text.into()))
}
