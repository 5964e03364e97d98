//! Converts HTTP request headers to gRPC metadata.

use std::time::Duration;

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request,
    header::{AUTHORIZATION, CONTENT_TYPE, COOKIE, SEC_WEBSOCKET_PROTOCOL, TE},
};
use kv_config::Restrictions;
use prost_reflect::MethodDescriptor;

pub(super) struct Metadata {
    headers: HeaderMap,
    user: Option<kv_member::audit::ClusterUser>,
    restrictions: Option<Restrictions>,
    pub(super) timeout: Option<Duration>,
}

impl Metadata {
    /// Extracts `Authorization` and each `Grpc-Metadata-NAME` header. The error names an invalid header.
    pub(super) fn of<B>(request: &Request<B>, is_websocket: bool) -> Result<Self, String> {
        let sent = request.headers();
        let mut headers = HeaderMap::new();
        for (name, value) in sent {
            let passed =
                name.as_str().strip_prefix("grpc-metadata-").filter(|name| !name.starts_with("grpc-"));
            if let Some(Ok(name)) = passed.map(HeaderName::try_from) {
                headers.append(name, value.clone());
            }
        }
        let token = sent.get(AUTHORIZATION).cloned();
        if let Some(token) = token.or_else(|| is_websocket.then(|| browser_token(sent)).flatten()) {
            headers.insert(AUTHORIZATION, token);
        }
        let timeout = sent.get("grpc-timeout").map(|value| {
            let text = String::from_utf8_lossy(value.as_bytes());
            timeout(&text).ok_or_else(|| format!("invalid grpc-timeout: {text}"))
        });
        Ok(Self {
            headers,
            user: request.extensions().get().cloned(),
            restrictions: request.extensions().get().cloned(),
            timeout: timeout.transpose()?,
        })
    }

    pub(super) fn request<B>(self, method: &MethodDescriptor, body: B) -> Request<B> {
        let uri = format!("http://kv/{}/{}", method.parent_service().full_name(), method.name());
        let mut request =
            Request::builder().method(Method::POST).uri(uri).body(body).expect("a path of our own table");
        *request.headers_mut() = self.headers;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        if let Some(user) = self.user {
            request.extensions_mut().insert(user);
        }
        if let Some(restrictions) = self.restrictions {
            request.extensions_mut().insert(restrictions);
        }
        request
    }
}

/// Reads a browser's token from the WebSocket protocol list (`Bearer, TOKEN`), or else from the cookie `token`. These
/// alternatives exist because a web page cannot set headers on a WebSocket.
fn browser_token(headers: &HeaderMap) -> Option<HeaderValue> {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let protocol = text(SEC_WEBSOCKET_PROTOCOL).and_then(|names| names.strip_prefix("Bearer,"));
    let cookie = || text(COOKIE)?.split(';').find_map(|cookie| cookie.trim().strip_prefix("token="));
    protocol.or_else(cookie)?.trim().parse().ok()
}

/// Parses a gRPC timeout, which is a number and a unit.
fn timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}
