//! `/v2/stats`: reports what the member has counted.

use http::{Response, StatusCode};
use kv_listener::{Body, reply};
use kv_member::Core;
use serde_json::json;

/// Handles a request to `/v2/stats/...`, or returns `None` for an unknown name.
pub(super) fn answer(core: &Core, which: &str) -> Option<Response<Body>> {
    let value = match which {
        "self" => core.v2.own(core),
        "store" => core.v2.store(),
        "leader" => {
            let status = core.node.status();
            if status.leader != Some(status.id) {
                let text = json!({"message": "not current leader"}).to_string();
                return Some(reply(StatusCode::FORBIDDEN, "application/json", text));
            }
            json!({"leader": format!("{:x}", status.id), "followers": core.peers.followers()})
        }
        _ => return None,
    };
    Some(reply(StatusCode::OK, "application/json", value.to_string()))
}
