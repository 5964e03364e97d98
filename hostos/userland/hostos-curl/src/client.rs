//! Sends one HTTP request on a connection and receives the response.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderName, HeaderValue, PROXY_AUTHORIZATION};
use hyper::{Method, Response};
use net_transport::body::{Body as Sent, full};
use net_transport::client::Connection;
use rustls::ClientConfig;
use tokio_util::io::ReaderStream;
use url::Url;

use crate::connect::connect;
use crate::error::{CurlError, TransferError};
use crate::options::Options;
use crate::proxy::{Mode, Proxy};
use crate::request::{Body, Request};
use crate::write_out::Stats;

/// Sends `request` and returns the response, whose body has not been read yet.
pub(crate) async fn send_request(
    options: &Options,
    config: &Arc<ClientConfig>,
    url: &Url,
    request: &Request,
    stats: &mut Stats,
) -> Result<Response<Incoming>, TransferError> {
    let proxy = if options.connection.unix_socket.is_some() {
        None
    } else {
        options.connection.proxy.for_url(url)?
    };
    let message = message(url, request, proxy.as_ref().filter(|proxy| proxy.mode == Mode::Forward)).await?;
    stats.request_headers.clone_from(message.headers());
    if options.output.verbose {
        show_request(&message);
    }
    let stream = connect(&options.connection, url, proxy.as_ref(), config, stats).await?;
    let mut connection = Connection::open_title_case(stream).await.map_err(|error| failed(&error))?;
    let response = within(options.connection.read_timeout, connection.send(message))
        .await?
        .map_err(|error| failed(&error))?;
    stats.started = Some(stats.start.elapsed());
    Ok(response)
}

/// Waits for the server's `reply`, and fails with a timeout if that takes longer than `limit`.
pub(crate) async fn within<T>(
    limit: Option<Duration>,
    reply: impl Future<Output = T>,
) -> Result<T, CurlError> {
    let Some(limit) = limit else { return Ok(reply.await) };
    let late = |_| CurlError::Timeout(format!("Nothing received for {} milliseconds", limit.as_millis()));
    tokio::time::timeout(limit, reply).await.map_err(late)
}

/// Builds the HTTP request. `proxy` is set if the request is sent to a forwarding proxy instead of directly to the
/// server.
async fn message(
    url: &Url,
    request: &Request,
    proxy: Option<&Proxy>,
) -> Result<hyper::Request<Sent>, CurlError> {
    let target = match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    };
    let target = request.target.clone().unwrap_or(target);
    let target = if proxy.is_some() { url.origin().ascii_serialization() + &target } else { target };
    let method = Method::from_bytes(request.method.as_bytes()).map_err(|_| CurlError::Url)?;
    let mut message = hyper::Request::builder()
        .method(method)
        .uri(target)
        .body(Empty::new().map_err(|never| match never {}).boxed_unsync())
        .map_err(|_| CurlError::Url)?;
    let headers = message.headers_mut();
    let host = match url.port() {
        Some(port) => format!("{}:{port}", url.host_str().unwrap_or_default()),
        None => url.host_str().unwrap_or_default().to_owned(),
    };
    if !request.has("host") && !request.without.iter().any(|name| name.eq_ignore_ascii_case("host")) {
        headers.insert(HOST, HeaderValue::from_str(&host).map_err(|_| CurlError::Url)?);
    }
    if let Some(value) = proxy.and_then(Proxy::authorization) {
        headers.insert(PROXY_AUTHORIZATION, HeaderValue::from_str(&value).map_err(|_| CurlError::Url)?);
    }
    for (name, value) in &request.headers {
        let bad = || CurlError::Send(format!("`{name}: {value}` cannot be a header"));
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| bad())?;
        headers.append(name, HeaderValue::from_str(value).map_err(|_| bad())?);
    }
    match &request.body {
        None => {}
        Some(Body::Bytes(bytes)) => {
            headers.insert(CONTENT_LENGTH, HeaderValue::from(bytes.len()));
            *message.body_mut() = full(bytes.clone());
        }
        Some(Body::File(path)) => {
            let (length, body) = file(path).await?;
            headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
            *message.body_mut() = body;
        }
    }
    Ok(message)
}

async fn file(path: &Path) -> Result<(u64, Sent), CurlError> {
    let failed = |source| CurlError::Read { path: path.to_owned(), source };
    let file = tokio::fs::File::open(path).await.map_err(failed)?;
    let length = file.metadata().await.map_err(failed)?.len();
    let body = StreamBody::new(ReaderStream::new(file).map_ok(Frame::data));
    Ok((length, body.boxed_unsync()))
}

fn show_request(message: &hyper::Request<Sent>) {
    eprintln!("> {} {} HTTP/1.1", message.method(), message.uri());
    for (name, value) in message.headers() {
        let secret = name.as_str().ends_with("authorization") || name == "cookie";
        let value = if secret { "(not shown)".into() } else { String::from_utf8_lossy(value.as_bytes()) };
        eprintln!("> {}: {value}", title(name.as_str()));
    }
    eprintln!(">");
}

/// Converts an HTTP error to the corresponding curl error.
pub(crate) fn failed(error: &hyper::Error) -> CurlError {
    if error.is_incomplete_message() {
        return CurlError::Empty;
    }
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        // A server may only check our certificate after the handshake looked done.
        if let Some(error) = inner.downcast_ref::<std::io::Error>()
            && error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
        {
            return CurlError::Receive(error.to_string());
        }
        text = format!("{text}: {inner}");
        cause = inner.source();
    }
    if error.is_user() { CurlError::Send(text) } else { CurlError::Receive(text) }
}

/// Capitalizes a header name as most servers do: `content-type` becomes `Content-Type`.
pub(crate) fn title(name: &str) -> String {
    let mut title = String::with_capacity(name.len());
    let mut upper = true;
    for c in name.chars() {
        title.push(if upper { c.to_ascii_uppercase() } else { c });
        upper = c == '-';
    }
    title
}
