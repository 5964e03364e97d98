//! HTTP requests and responses that time out only when they stop making progress.
//!
//! Redirects are followed here and in `session`, not by reqwest, because credentials are decided at each hop.

use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{self, AsHeaderName, HeaderMap};
use reqwest::{Method, Request, RequestBuilder, StatusCode, Url};
use stall_timeout::StallTimeout;

use super::auth::{Challenge, challenge};
use super::proxy::Routes;
use super::transport::IDLE_CONNECTIONS;
use super::{Timing, loopback, network_error, origin, registry_error, rejection};
use crate::error::{ImageError, Result};

pub(super) const MAX_REDIRECTS: usize = 10;
pub(super) const LARGEST_REJECTION: usize = 64 << 10;

/// A client with its timeouts.
pub(super) struct Http {
    pub client: reqwest::Client,
    pub routes: Routes,
    pub may_be_on_workstation: bool,
    pub timing: Timing,
}

/// A response whose body is still to come.
pub(super) struct Response {
    inner: reqwest::Response,
    url: Url,
    method: Method,
    stall: Duration,
}

/// Why a request got no response.
pub(super) struct SendError {
    pub error: ImageError,
    /// Whether the server speaks TLS, and the handshake failed.
    pub is_handshake_failure: bool,
}

impl From<ImageError> for SendError {
    fn from(error: ImageError) -> Self {
        Self { error, is_handshake_failure: false }
    }
}

impl From<SendError> for ImageError {
    fn from(failure: SendError) -> Self {
        failure.error
    }
}

impl Http {
    /// Sends a request and follows redirects. Credentials and the body are sent only to the original origin.
    pub(super) async fn send(&self, request: RequestBuilder) -> std::result::Result<Response, SendError> {
        let mut request = build(request)?;
        for _ in 0..=MAX_REDIRECTS {
            let copy = request.try_clone().expect("only sessions send streams");
            let response = self.hop(copy, &self.timeout()).await?;
            let Some(next) = response.redirect()? else { return Ok(response) };
            if next.origin() != request.url().origin() {
                if request.body().is_some() {
                    return Err(response.refused_redirect(&next).into());
                }
                request.headers_mut().remove(header::AUTHORIZATION);
            }
            *request.url_mut() = next;
        }
        Err(too_many_redirects(request.method(), request.url()).into())
    }

    /// Returns the timeout for receiving the response headers.
    pub(super) fn timeout(&self) -> StallTimeout {
        StallTimeout::new(self.timing.response)
    }

    /// Sends a request without following redirects.
    pub(super) async fn hop(
        &self,
        mut request: Request,
        timeout: &StallTimeout,
    ) -> std::result::Result<Response, SendError> {
        let method = request.method().clone();
        let url = request.url().clone();
        let proxy =
            self.routes.proxy_for(&url).map_err(|reason| request_error(&method, &url, &reason, 500))?;
        if self.may_be_on_workstation {
            loopback::connect_by_name(&mut request);
        }
        let cause = match timeout.run(self.execute(request)).await {
            Ok(Ok(inner)) => return Ok(Response { inner, url, method, stall: self.timing.stall }),
            Ok(Err(cause)) => cause,
            Err(_) => return Err(request_error(&method, &url, &stalled(self.timing.response), 500).into()),
        };
        let reason = match proxy {
            Some(proxy) => network_error::describe_proxied(&cause, proxy),
            None => network_error::describe(&cause),
        };
        Err(SendError {
            error: request_error(&method, &url, &reason, 500),
            is_handshake_failure: network_error::is_handshake_failure(&cause),
        })
    }

    /// Executes a request. A NAT or proxy may have silently dropped an idle connection, which shows only when the
    /// connection is used. If the request fails for that reason and has a safe HTTP method, it is retried.
    async fn execute(&self, request: Request) -> reqwest::Result<reqwest::Response> {
        let is_dropped =
            |error: &reqwest::Error| error.is_request() && !error.is_connect() && !error.is_timeout();
        for _ in 0..IDLE_CONNECTIONS {
            let Some(copy) = request.try_clone().filter(|copy| copy.method().is_safe()) else { break };
            match self.client.execute(copy).await {
                Err(error) if is_dropped(&error) => {}
                result => return result,
            }
        }
        self.client.execute(request).await
    }
}

impl Response {
    pub(super) fn status(&self) -> StatusCode {
        self.inner.status()
    }

    /// Returns the final URL after redirects.
    pub(super) fn url(&self) -> &Url {
        &self.url
    }

    pub(super) fn headers(&self) -> &HeaderMap {
        self.inner.headers()
    }

    pub(super) fn header(&self, name: impl AsHeaderName) -> Option<&str> {
        std::str::from_utf8(self.headers().get(name)?.as_bytes()).ok()
    }

    pub(super) fn content_length(&self) -> Option<u64> {
        self.inner.content_length()
    }

    pub(super) fn location(&self) -> Option<Url> {
        self.url().join(self.header(header::LOCATION)?).ok()
    }

    pub(super) fn challenge(&self) -> Option<Challenge> {
        let headers = self.headers().get_all(header::WWW_AUTHENTICATE);
        headers.iter().find_map(|value| challenge(value.to_str().ok()?))
    }

    /// Returns the URL that this response redirects to, if any.
    pub(super) fn redirect(&self) -> Result<Option<Url>> {
        if !origin::is_redirect(&self.method, self.status()) {
            return Ok(None);
        }
        match self.location() {
            Some(next) if !origin::may_follow(&next) => Err(self.refused_redirect(&next)),
            next => Ok(next),
        }
    }

    /// The next piece of the body.
    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>> {
        match tokio::time::timeout(self.stall, self.inner.chunk()).await {
            Ok(chunk) => chunk.map_err(|error| self.error(&network_error::describe(&error), 500)),
            Err(_) => Err(self.error(&stalled(self.stall), 500)),
        }
    }

    /// The whole body, up to a limit.
    pub(super) async fn bytes(mut self, max_bytes: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > max_bytes {
                return Err(self.error(&format!("the response is larger than {max_bytes} bytes"), 400));
            }
        }
        Ok(bytes)
    }

    /// Converts a registry's rejection to an error such as `manifest unknown: manifest unknown`.
    pub(super) async fn into_error(self) -> ImageError {
        let status = self.status();
        let lacks_scope = matches!(self.challenge(), Some(Challenge::Bearer { error, .. }) if error == "insufficient_scope");
        let body = self.bytes(LARGEST_REJECTION).await.unwrap_or_default();
        let message = if lacks_scope { rejection::denial(&body) } else { rejection::describe(status, &body) };
        registry_error(message, if status.is_client_error() { status.as_u16() } else { 500 })
    }

    pub(super) fn error(&self, reason: &str, status: u16) -> ImageError {
        request_error(&self.method, self.url(), reason, status)
    }

    fn refused_redirect(&self, to: &Url) -> ImageError {
        self.error(&format!("refused redirect to {}", without_secrets(to)), 400)
    }
}

pub(super) fn build(request: RequestBuilder) -> Result<Request> {
    request
        .build()
        .map_err(|error| registry_error(format!("invalid request: {}", network_error::describe(&error)), 400))
}

pub(super) fn parse_url(text: &str) -> Result<Url> {
    Url::parse(text).map_err(|error| registry_error(format!("invalid URL {text:?}: {error}"), 400))
}

pub(super) fn too_many_redirects(method: &Method, url: &Url) -> ImageError {
    request_error(method, url, &format!("stopped after {MAX_REDIRECTS} redirects"), 400)
}

fn stalled(limit: Duration) -> String {
    format!("timed out after {limit:?} without progress")
}

/// Builds an error in Go's format: `Get "URL": reason`.
fn request_error(method: &Method, url: &Url, reason: &str, status: u16) -> ImageError {
    let (first, rest) = method.as_str().split_at(1);
    registry_error(format!("{first}{} \"{}\": {reason}", rest.to_lowercase(), without_secrets(url)), status)
}

/// Formats a URL for messages. The query is omitted, because in a signed storage URL it contains the signature.
fn without_secrets(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

/// Appends form-encoded parameters to a URL.
pub(super) fn with_query(url: &str, pairs: &[(&str, &str)]) -> String {
    let encode = |text: &str| {
        let byte = |byte: u8| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => (byte as char).to_string(),
            other => format!("%{other:02X}"),
        };
        text.bytes().map(byte).collect::<String>()
    };
    let query: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, query.join("&"))
}
