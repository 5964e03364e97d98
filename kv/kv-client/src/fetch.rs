//! Sends single HTTP/1 requests to discovery services and members' health endpoints, without using getaddrinfo.

use std::{io, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, Uri,
    header::{CONTENT_TYPE, HOST},
};
use hyper::body::Incoming;
use net_transport::{
    Stream, body,
    client::{exchange, upgrade},
    dial,
};

use crate::{Config, ConfigError, Tls, client::add_causes, connect};

/// Why an HTTP request failed.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("`{0}` is not a URL that can be asked")]
    Url(String),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("could not connect to {url}: {source}")]
    Connect {
        url: String,
        #[source]
        source: io::Error,
    },
    #[error("{url} broke off: {reason}")]
    Broken { url: String, reason: String },
    #[error("{url} did not answer in time")]
    Timeout { url: String },
}

const MAX_ANSWER: usize = 16 << 20;

/// Sends a request and returns the response's status, headers and body text. A request body is sent as a form.
///
/// # Errors
/// Fails if there is no answer within `limit`.
pub async fn fetch(
    method: Method,
    url: &str,
    body: Option<String>,
    tls: Option<&Tls>,
    limit: Duration,
) -> Result<(u16, HeaderMap, String), FetchError> {
    let mut request = Request::new(body.unwrap_or_default());
    *request.method_mut() = method;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(FORM));
    send(url, request, tls, limit).await
}

/// The type of a form's body.
pub const FORM: &str = "application/x-www-form-urlencoded";

/// Sends a request with the caller's headers and reads the whole response. `url` determines the destination, not the
/// request's URI.
///
/// # Errors
/// Fails if there is no answer within `limit`.
pub async fn send(
    url: &str,
    request: Request<String>,
    tls: Option<&Tls>,
    limit: Duration,
) -> Result<(u16, HeaderMap, String), FetchError> {
    let config = Config { tls: tls.cloned(), ..Config::new([url]) };
    let response = async { read(url, open(url, request.map(Bytes::from), &config, None).await?).await };
    tokio::time::timeout(limit, response).await.map_err(|_| FetchError::Timeout { url: url.to_owned() })?
}

/// Sends a request and returns when the response begins. The caller sets the deadline, and dropping the body closes the
/// connection. Only the TLS settings and connect timeout of `config` are used. `proxy` is the URL of an HTTP proxy.
///
/// # Errors
/// [`FetchError::Connect`] means that nothing was sent.
pub async fn open(
    url: &str,
    mut request: Request<Bytes>,
    config: &Config,
    proxy: Option<&str>,
) -> Result<Response<Incoming>, FetchError> {
    let bad = || FetchError::Url(url.to_owned());
    let uri: Uri = url.parse().map_err(|_| bad())?;
    let unreachable = |source| FetchError::Connect { url: proxy.unwrap_or(url).to_owned(), source };
    let mut stream = connect::stream(&endpoint(proxy.unwrap_or(url))?, config).await?.map_err(unreachable)?;
    let mut target = uri.path_and_query().map_or("/", |path| path.as_str());
    if proxy.is_some() && uri.scheme_str() == Some("https") {
        let tls = config.tls.as_ref().ok_or_else(|| ConfigError::TlsMissing(url.to_owned()))?;
        stream = tunnel(stream, &uri, tls).await.map_err(unreachable)?;
    } else if proxy.is_some() {
        target = url;
    }
    *request.uri_mut() = target.parse().map_err(|_| bad())?;
    request.headers_mut().insert(HOST, uri.authority().ok_or_else(bad)?.as_str().parse().map_err(|_| bad())?);
    exchange(stream, request).await.map_err(|error| broken(url, &error))
}

/// Reads a complete response and returns its status, headers and body text. `url` is used only in error messages.
///
/// # Errors
/// Fails if the body is truncated or too large.
pub async fn read(url: &str, response: Response<Incoming>) -> Result<(u16, HeaderMap, String), FetchError> {
    let (parts, body) = response.into_parts();
    let body = body::read(body, MAX_ANSWER).await.map_err(|error| broken(url, &error))?;
    Ok((parts.status.as_u16(), parts.headers, String::from_utf8_lossy(&body).into_owned()))
}

fn broken(url: &str, error: &dyn std::error::Error) -> FetchError {
    FetchError::Broken { url: url.to_owned(), reason: add_causes(error.to_string(), error) }
}

/// Returns the `scheme://host:port` part of a URL.
fn endpoint(url: &str) -> Result<String, FetchError> {
    let bad = || FetchError::Url(url.to_owned());
    let uri: Uri = url.parse().map_err(|_| bad())?;
    let scheme = uri.scheme_str().unwrap_or("http");
    let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    Ok(format!("{scheme}://{}:{port}", uri.host().ok_or_else(bad)?))
}

/// Opens a TLS connection to the host of `uri` through a proxy's CONNECT tunnel.
async fn tunnel(proxy: Stream, uri: &Uri, tls: &Tls) -> io::Result<Stream> {
    let host = uri.host().unwrap_or_default();
    let address = format!("{host}:{}", uri.port_u16().unwrap_or(443));
    let request = Request::connect(&address).header(HOST, &address).body(Bytes::new());
    let response = exchange(proxy, request.map_err(io::Error::other)?).await.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("CONNECT {address}: {}", response.status())));
    }
    let stream = upgrade(response).await?;
    let name = host.trim_matches(['[', ']']).to_owned().try_into().map_err(io::Error::other)?;
    dial::tls(stream, tls.for_protocol(dial::HTTP1), name).await
}
