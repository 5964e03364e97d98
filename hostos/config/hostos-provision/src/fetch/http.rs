//! Fetches a resource over HTTP or HTTPS. It follows redirects, and retries while the server does not respond.

use std::io;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use blocking_http::{Response, TcpConnection};
use hostos_config::{HttpHeader, NEWEST_VERSION};

use super::address::Address;
use super::settings::Settings;
use super::stream::Connection;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_REDIRECTS: u32 = 10;
/// The maximum number of attempts if the server's certificate is rejected. A retry can succeed if the machine's clock
/// has been set in the meantime.
const TRUST_TRIES: u32 = 4;

/// Why an HTTP download failed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// A URL without a host or with a broken port.
    #[error("the URL has no valid host")]
    Url,
    /// The server responded with an error status.
    #[error("the server answered {status}{}", meaning(*status))]
    Status {
        /// The server's HTTP status code.
        status: u16,
    },
    /// The redirects form a loop or have no valid target.
    #[error("the server redirects without end or to nowhere")]
    Redirects,
    /// The proxy refused the request.
    #[error("the proxy {proxy} answered {status}")]
    Proxy {
        /// The proxy's address.
        proxy: String,
        /// The proxy's HTTP status code.
        status: u16,
    },
    /// The server's certificate is not from a trusted CA, not for this host, or not valid now.
    #[error("the server's certificate is not accepted")]
    Trust(#[source] io::Error),
    /// The connection failed.
    #[error("no answer from {authority}")]
    Connection {
        /// The server's host and port.
        authority: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// No attempt succeeded before the timeout.
    #[error("gave up after {attempts} attempts in {seconds} s")]
    GaveUp {
        /// The number of attempts.
        attempts: u32,
        /// The time spent on all attempts.
        seconds: u64,
        /// Why the last attempt failed.
        #[source]
        last: Box<HttpError>,
    },
    /// The body could not be unpacked or stored.
    #[error(transparent)]
    Receive(super::unpack::UnpackError),
}

fn meaning(status: u16) -> &'static str {
    match status {
        401 => " (unauthorized)",
        403 => " (forbidden)",
        404 => " (not found)",
        410 => " (gone)",
        _ => "",
    }
}

impl HttpError {
    /// Returns whether a retry may succeed. Connection failures and server errors are worth retrying. A rejected
    /// certificate is retried only while `attempt` is below `TRUST_TRIES`.
    fn is_passing(&self, attempt: u32) -> bool {
        match self {
            Self::Connection { .. } => true,
            Self::Status { status } | Self::Proxy { status, .. } => *status >= 500,
            Self::Trust(_) => attempt < TRUST_TRIES,
            Self::Url | Self::Redirects | Self::GaveUp { .. } | Self::Receive(_) => false,
        }
    }
}

/// One resource to get.
pub(super) struct Request<'r> {
    pub(super) url: &'r str,
    pub(super) headers: &'r [HttpHeader],
    pub(super) settings: &'r Settings,
    /// How long to keep trying if the config sets no timeout.
    pub(super) timeout: Duration,
}

impl Request<'_> {
    /// Downloads the resource, passing the body of each attempt to `receive`.
    pub(super) fn get<T>(
        &self,
        mut receive: impl FnMut(Response<Connection>) -> Result<T, super::unpack::UnpackError>,
    ) -> Result<T, HttpError> {
        let start = Instant::now();
        let end = start + self.settings.total.unwrap_or(self.timeout);
        let mut pause = FIRST_RETRY_DELAY;
        for attempt in 1.. {
            let error = match self.attempt(end) {
                Ok(body) => match receive(body) {
                    Ok(received) => return Ok(received),
                    Err(error) if error.is_of_the_connection() => self.broken(error),
                    Err(error) => return Err(HttpError::Receive(error)),
                },
                Err(error) => error,
            };
            if !error.is_passing(attempt) {
                return Err(error);
            }
            if Instant::now() + pause >= end {
                let seconds = start.elapsed().as_secs();
                return Err(HttpError::GaveUp { attempts: attempt, seconds, last: Box::new(error) });
            }
            let reason = error_causes::with_causes(&error);
            tracing::warn!(url = self.url, attempt, error = %reason, "fetch failed, trying again");
            std::thread::sleep(pause);
            pause = (pause * 2).min(MAX_RETRY_DELAY);
        }
        Err(HttpError::Redirects)
    }

    fn broken(&self, error: super::unpack::UnpackError) -> HttpError {
        let authority = Address::parse(self.url).map_or_else(String::new, |address| address.authority());
        HttpError::Connection { authority, source: io::Error::other(error) }
    }

    /// Makes one attempt, and returns the first response that is not a redirect.
    fn attempt(&self, end: Instant) -> Result<Response<Connection>, HttpError> {
        let mut address = Address::parse(self.url).ok_or(HttpError::Url)?;
        let mut headers = self.headers;
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send(&address, headers, end)?;
            match response.status {
                200 | 204 => return Ok(response),
                301 | 302 | 303 | 307 | 308 => {
                    let location = response.header("Location").ok_or(HttpError::Redirects)?;
                    address = address.join(location).ok_or(HttpError::Redirects)?;
                    // The config's headers are meant for the original server, so they are not sent after a redirect.
                    headers = &[];
                }
                status => return Err(HttpError::Status { status }),
            }
        }
        Err(HttpError::Redirects)
    }

    fn send(
        &self,
        address: &Address,
        headers: &[HttpHeader],
        end: Instant,
    ) -> Result<Response<Connection>, HttpError> {
        let deadline = self.settings.headers.map_or(end, |headers| end.min(Instant::now() + headers));
        let proxy = self.settings.proxy_for(address);
        let stream = match (&proxy, address.scheme.as_str()) {
            (None, _) => self.connect(address, address, deadline)?,
            (Some(proxy), "https") => self.tunnel(proxy, address, deadline)?,
            (Some(proxy), _) => self.connect(proxy, proxy, deadline)?,
        };
        let through = if address.scheme == "http" { proxy.as_ref() } else { None };
        let mut response = get_request(address, through, headers)
            .send(stream, &[])
            .map_err(|source| failed(address, source))?;
        response.stream_mut().set_deadline(end);
        Ok(response)
    }

    /// Connects to `to`, using TLS if the scheme of `server` requires it.
    fn connect(&self, to: &Address, server: &Address, deadline: Instant) -> Result<Connection, HttpError> {
        let stream =
            TcpConnection::connect(&to.host, to.port, deadline).map_err(|source| failed(to, source))?;
        self.secure(stream, server)
    }

    fn secure(&self, stream: TcpConnection, server: &Address) -> Result<Connection, HttpError> {
        if server.scheme != "https" {
            return Ok(Connection::Plain(stream));
        }
        Connection::tls(stream, &server.host, self.settings.tls.clone())
            .map_err(|source| failed(server, source))
    }

    /// Opens a tunnel to `address` through a proxy.
    fn tunnel(&self, proxy: &Address, address: &Address, deadline: Instant) -> Result<Connection, HttpError> {
        let stream = TcpConnection::connect(&proxy.host, proxy.port, deadline)
            .map_err(|source| failed(proxy, source))?;
        let target = format!("{}:{}", bracketed(&address.host), address.port);
        let request =
            authorize(blocking_http::Request::new("CONNECT", &target, &target), "Proxy-Authorization", proxy);
        let response = request.send(stream, &[]).map_err(|source| failed(proxy, source))?;
        match response.status {
            // Discarding the read buffer loses no data, because a TLS server sends nothing before the client's hello.
            200..=299 => self.secure(response.into_stream().into_inner(), address),
            status => Err(HttpError::Proxy { proxy: proxy.authority(), status }),
        }
    }
}

fn get_request(address: &Address, proxy: Option<&Address>, headers: &[HttpHeader]) -> blocking_http::Request {
    let target = if proxy.is_some() { address.to_string() } else { address.path.clone() };
    let mut request = blocking_http::Request::new("GET", &address.authority(), &target)
        .header("User-Agent", &format!("Ignition/{NEWEST_VERSION} rmachine/{}", env!("CARGO_PKG_VERSION")))
        .header(
            "Accept",
            &format!("application/vnd.coreos.ignition+json;version={NEWEST_VERSION}, */*;q=0.1"),
        )
        .header("Accept-Encoding", "identity");
    request = authorize(request, "Authorization", address);
    if let Some(proxy) = proxy {
        request = authorize(request, "Proxy-Authorization", proxy);
    }
    for header in headers {
        let Some(value) = &header.value else { continue };
        request = request.header(&header.name, value);
    }
    request
}

fn authorize(request: blocking_http::Request, header: &str, address: &Address) -> blocking_http::Request {
    match &address.user {
        Some(user) => request.header(header, &format!("Basic {}", STANDARD.encode(user))),
        None => request,
    }
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.into() }
}

fn failed(address: &Address, source: io::Error) -> HttpError {
    let of_trust = source
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>())
        .is_some_and(|error| matches!(error, rustls::Error::InvalidCertificate(_)));
    if of_trust {
        HttpError::Trust(source)
    } else {
        HttpError::Connection { authority: address.authority(), source }
    }
}
