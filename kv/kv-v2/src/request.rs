//! A fully buffered request, with the caller's identity from its connection.

use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use kv_config::Restrictions;
use kv_listener::{Body, too_large};
use kv_member::callers::CommonName;

/// A request whose body has been read completely.
pub struct BufferedRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
    /// Whether the request arrived over TLS.
    pub(crate) is_tls: bool,
    pub(crate) restrictions: Option<Restrictions>,
    /// The common name of the connection's certificate, if certificates identify users.
    pub(crate) name: Option<CommonName>,
}

impl BufferedRequest {
    /// Reads a request with a body of up to `max_bytes` bytes. If the body is larger, the error is the response to
    /// send.
    pub async fn read(
        request: Request<Incoming>,
        max_bytes: usize,
        is_tls: bool,
    ) -> Result<Self, Response<Body>> {
        let (parts, body) = request.into_parts();
        let body = Limited::new(body, max_bytes).collect().await.map_err(|_| too_large())?;
        Ok(Self {
            method: parts.method,
            path: parts.uri.path().to_owned(),
            query: parts.uri.query().unwrap_or_default().to_owned(),
            headers: parts.headers,
            body: String::from_utf8_lossy(&body.to_bytes()).into_owned(),
            is_tls,
            restrictions: parts.extensions.get().cloned(),
            name: parts.extensions.get().cloned(),
        })
    }
}
