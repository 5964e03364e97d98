//! Plain HTTP responses that several listeners share.

use http::{Response, StatusCode};

use crate::{Body, full};

/// The content type of text.
pub const PLAIN: &str = "text/plain; charset=utf-8";

/// Returns a reply with a body of this type.
pub fn reply(status: StatusCode, kind: &'static str, body: impl Into<bytes::Bytes>) -> Response<Body> {
    let mut response = Response::new(full(body));
    *response.status_mut() = status;
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(kind));
    response
}

/// Returns the same response for an unknown path as Go's HTTP server.
pub fn not_found() -> Response<Body> {
    reply(StatusCode::NOT_FOUND, PLAIN, "404 page not found\n")
}

/// Returns the response for a request body that exceeds the limit.
pub fn too_large() -> Response<Body> {
    reply(
        StatusCode::PAYLOAD_TOO_LARGE,
        "text/plain",
        "the request is larger than --max-request-bytes allows\n",
    )
}

/// Returns the response for a wrong method on a path that accepts only `GET`.
pub fn method_not_allowed() -> Response<Body> {
    let mut response = reply(StatusCode::METHOD_NOT_ALLOWED, PLAIN, "Method Not Allowed\n");
    response.headers_mut().insert(http::header::ALLOW, http::HeaderValue::from_static("GET"));
    response
}
