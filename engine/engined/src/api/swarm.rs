//! The endpoints of swarm mode, all served by fleetd.

use std::sync::Arc;

use bytes::Bytes;
use engine_daemon::Daemon;
use engine_swarm::{Body, Error};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Request, Response, StatusCode};

use super::call::{ApiError, ApiResult, Call, encode_path};

const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect \
                        this node to swarm and try again.";

/// Forwards a call to fleetd and relays the response.
pub(super) async fn forward(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let mut request = request_of(call).await?;
    if let ("/swarm/init" | "/swarm/join", Some(address)) = (call.path, &d.config().swarm_advertise_addr) {
        request = request.map(|body| with_advertise_addr(&body, address).unwrap_or(body));
    }
    if request.method() == "POST" && ["/swarm/init", "/swarm/join", "/swarm/leave"].contains(&call.path) {
        let response = d.change_swarm_membership(request).await.map_err(unavailable)?;
        return Ok(call.ex.reply(response.status(), &content_type(&response), response.body()).await?);
    }
    match d.send_to_swarm(request).await {
        Ok(response) => relay(call, response).await,
        Err(Error::Inactive) => Err(unavailable(NO_SWARM)),
        Err(error) => Err(unavailable(error)),
    }
}

/// Returns whether this engine is a manager's, and an image of this name was pushed to its cluster. A swarm that does not
/// answer cannot create a service either, so its errors count as no.
pub(super) async fn has_pushed_image(d: &Daemon, name: &str) -> bool {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);
    let query = async {
        let request = Request::get(format!("/swarm/images?name={}", encode_path(name))).body(Bytes::new());
        let (head, body) = d.send_to_swarm(request.ok()?).await.ok()?.into_parts();
        let pushed: serde_json::Map<_, _> = serde_json::from_slice(&body.whole().await.ok()?).ok()?;
        Some(head.status.is_success() && !pushed.is_empty())
    };
    tokio::time::timeout(TIMEOUT, query).await == Ok(Some(true))
}

async fn request_of(call: &mut Call<'_>) -> Result<Request<Bytes>, ApiError> {
    let head = &call.ex.head;
    // Some users leave the quotes in a filter unescaped, which is not valid in a URI.
    let escape = |it: char| if it == '%' { it.to_string() } else { encode_path(&it.to_string()) };
    let target = format!("{}?{}", encode_path(call.path), head.query.chars().map(escape).collect::<String>());
    let mut request =
        Request::builder().method(&head.method).uri(target).header("api-minor", call.version.minor);
    if let Some(credentials) = head.header("x-registry-auth") {
        request = request.header("x-registry-auth", credentials);
    }
    // Docker's client declares an empty body as text.
    let is_empty = call.ex.body_length().unwrap_or(0) == 0 && head.header("transfer-encoding").is_none();
    let body = if is_empty { Vec::new() } else { call.json_bytes().await? };
    request.body(body.into()).map_err(|error| ApiError::bad(error.to_string()))
}

/// Adds the default advertise address to a request body. Returns `None` if the body already has an address or is
/// invalid. fleetd reports an invalid body itself.
fn with_advertise_addr(body: &[u8], address: &str) -> Option<Bytes> {
    const KEY: &str = "AdvertiseAddr";
    let mut fields: serde_json::Map<_, _> = serde_json::from_slice(body).ok()?;
    fields.retain(|key, value| !(key.eq_ignore_ascii_case(KEY) && (value.is_null() || *value == "")));
    if fields.keys().any(|key| key.eq_ignore_ascii_case(KEY)) {
        return None;
    }
    fields.insert(KEY.into(), address.into());
    serde_json::to_vec(&fields).ok().map(Bytes::from)
}

async fn relay(call: &mut Call<'_>, response: Response<Body>) -> ApiResult {
    let status = response.status();
    let content_type = content_type(&response);
    let is_whole = response.headers().contains_key(CONTENT_LENGTH) || status == StatusCode::NO_CONTENT;
    let mut body = response.into_body();
    if is_whole {
        return Ok(call.ex.reply(status, &content_type, &body.whole().await.map_err(unavailable)?).await?);
    }
    let mut reply = call.ex.stream(status, &content_type).await?;
    loop {
        tokio::select! {
            piece = body.next() => match piece.map_err(unavailable)? {
                Some(piece) => reply.send(&piece).await?,
                None => return Ok(reply.end().await?),
            },
            () = reply.closed() => return Ok(()),
        }
    }
}

fn content_type<B>(response: &Response<B>) -> String {
    response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

fn unavailable(reason: impl ToString) -> ApiError {
    ApiError::Status(StatusCode::SERVICE_UNAVAILABLE, reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_address_never_replaces_the_clients() {
        for body in ["{}", r#"{"AdvertiseAddr":""}"#, r#"{"advertiseaddr":null}"#] {
            assert_eq!(with_advertise_addr(body.as_bytes(), "eth1").unwrap(), r#"{"AdvertiseAddr":"eth1"}"#);
        }
        for body in [r#"{"advertiseAddr":"eth0"}"#, "[", ""] {
            assert_eq!(with_advertise_addr(body.as_bytes(), "eth1"), None);
        }
    }
}
