//! Serves a provider's mock over HTTP, and injects a fault at a chosen request.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;

use crate::server::{Listener, acceptor};

/// A mock of a provider's API. Its simulated time advances with each request.
pub trait Service: Default + Send + 'static {
    /// Returns the flags that make this provider's driver send its requests to `url`.
    fn flags(url: &str) -> Vec<String>;
    /// Handles a request.
    fn handle(&mut self, request: &Request) -> Response;
    /// The kind of each resource that exists and belongs to a machine.
    fn resources(&self) -> Vec<&'static str>;
}

/// A fault that can be injected into a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The request has no effect, and a proxy returns an HTML page.
    Unavailable,
    /// The request is rejected by a rate limit that ends after these seconds.
    RateLimit(u32),
    /// The request takes effect, but the status is 500.
    ErrorAfter,
    /// The request takes effect, but the connection closes.
    ResetAfter,
    /// The request takes effect, but no response comes.
    HangAfter,
    /// The request takes effect, but the response is cut short.
    Truncated,
    /// The request takes effect, but the response is an empty object.
    Garbage,
    /// The request takes effect, but the client gets an error. All later requests fail permanently, as if the client
    /// had been killed.
    Abort,
}

/// An HTTP request to a mock.
pub struct Request {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) headers: BTreeMap<String, String>,
    /// The parameters from the query or the form.
    pub(crate) fields: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

/// The status line without the version, and the body.
pub struct Response {
    pub(crate) status: String,
    pub(crate) body: String,
}

/// The state of a mock.
#[derive(Default)]
pub struct World<S> {
    /// The simulated provider.
    pub service: S,
    /// The fault to inject, and the zero-based index of the request that gets it.
    pub fault: Option<(Fault, usize)>,
    /// One entry for each request so far: whether that request may change the provider's state.
    pub requests: Vec<bool>,
}

/// A running mock.
pub struct Mock<S> {
    /// The mock's endpoint.
    pub url: String,
    world: Arc<Mutex<World<S>>>,
    _listener: Listener,
}

impl<S: Service> Mock<S> {
    /// Serves plain HTTP.
    #[must_use]
    pub fn start() -> Self {
        Self::listen(None)
    }

    /// Serves HTTPS with a private CA, and also returns the fingerprint of the server's certificate.
    #[must_use]
    pub fn start_with_tls() -> (Self, String) {
        let (_, pair) = certificates();
        let der = CertificateDer::from_pem_slice(pair.cert.as_bytes()).expect("PEM");
        (Self::start_with_certificate(&pair.cert, &pair.key), sha256(&der))
    }

    /// Serves HTTPS with a private CA, and returns that CA's certificate too.
    #[must_use]
    pub fn start_with_ca() -> (Self, String) {
        let (ca, pair) = certificates();
        (Self::start_with_certificate(&pair.cert, &pair.key), ca.cert)
    }

    /// Serves HTTPS with this certificate and key, in PEM.
    #[must_use]
    pub fn start_with_certificate(cert: &str, key: &str) -> Self {
        Self::listen(Some(
            acceptor(cert.as_bytes(), key.as_bytes(), None).expect("a certificate with its key"),
        ))
    }

    /// Returns the flags that point the driver to this mock.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        S::flags(&self.url)
    }

    /// Locks and returns the mock's state.
    pub fn world(&self) -> MutexGuard<'_, World<S>> {
        self.world.lock().expect("the mock has not panicked")
    }

    /// See [`Service::resources`].
    #[must_use]
    pub fn resources(&self) -> Vec<&'static str> {
        self.world().service.resources()
    }

    fn listen(tls: Option<TlsAcceptor>) -> Self {
        let world = Arc::<Mutex<World<S>>>::default();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let shared = Arc::clone(&world);
        let listener = Listener::start(([127, 0, 0, 1], 0).into(), move |stream| {
            let world = Arc::clone(&shared);
            let tls = tls.clone();
            async move {
                match tls {
                    Some(tls) => serve(tls.accept(stream).await.ok()?, &world).await,
                    None => serve(stream, &world).await,
                }
            }
        });
        let listener = listener.expect("a port");
        Self { url: format!("{scheme}://{}", listener.address), world, _listener: listener }
    }
}

/// Returns a new CA, and a server certificate that it has issued for the loopback address.
fn certificates() -> (machine_pki::Pair, machine_pki::Pair) {
    let now = time::OffsetDateTime::now_utc();
    let ca = machine_pki::authority("mock", now).expect("a CA");
    let server = machine_pki::server(&ca, "mock", &["127.0.0.1".into()], now).expect("a certificate");
    (ca, server)
}

impl<S: Service> World<S> {
    /// Returns the encoded response, or `None` to leave the client waiting.
    fn respond(&mut self, request: &Request) -> Option<String> {
        request.log();
        let number = self.requests.len();
        self.requests.push(request.method != "GET" && !request.field("Action").starts_with("Describe"));
        let page =
            |status: &str| Some(Response { status: status.into(), body: "<html></html>".into() }.encode());
        let fault = self.fault.filter(|(_, at)| *at == number).map(|(fault, _)| fault);
        let response = match (fault, self.fault) {
            (Some(Fault::Unavailable), _) => return page("503 Service Unavailable"),
            (Some(Fault::RateLimit(seconds)), _) => {
                return page(&format!("429 Too Many\r\nRetry-After: {seconds}"));
            }
            (_, Some((Fault::Abort, at))) if at < number => return page("403 Forbidden"),
            _ => self.service.handle(request).encode(),
        };
        match fault {
            Some(Fault::ErrorAfter | Fault::Abort) => page("500 Internal Server Error"),
            Some(Fault::ResetAfter) => Some(String::new()),
            Some(Fault::HangAfter) => None,
            Some(Fault::Truncated) => Some(response[..response.len() - 3].into()),
            Some(Fault::Garbage) => Some(Response::ok("{}").encode()),
            _ => Some(response),
        }
    }
}

async fn serve<S: Service>(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    world: &Mutex<World<S>>,
) -> Option<()> {
    let request = Request::read(&mut stream).await?;
    let response = world.lock().ok()?.respond(&request);
    match response {
        Some(response) => stream.write_all(response.as_bytes()).await.ok()?,
        None => drop(stream.read_u8().await),
    }
    stream.shutdown().await.ok()
}

impl Request {
    pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Option<Self> {
        let mut bytes = Vec::with_capacity(8192);
        loop {
            stream.read_buf(&mut bytes).await.ok().filter(|count| *count > 0)?;
            if let Some(request) = Self::parse(&bytes) {
                return Some(request);
            }
        }
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut headers = [httparse::EMPTY_HEADER; 32];
        let mut head = httparse::Request::new(&mut headers);
        let httparse::Status::Complete(start) = head.parse(bytes).ok()? else { return None };
        let headers =
            head.headers.iter().map(|it| (it.name.to_lowercase(), String::from_utf8_lossy(it.value).into()));
        let headers: BTreeMap<String, String> = headers.collect();
        let length = headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?;
        let body = bytes.get(start..start + length)?.to_vec();
        let (path, query) = head.path?.split_once('?').unwrap_or((head.path?, ""));
        let is_form = length > 0 && headers.get("content-type")?.ends_with("urlencoded");
        let fields = url::form_urlencoded::parse(if is_form { &body } else { query.as_bytes() })
            .into_owned()
            .collect();
        Some(Self { method: head.method?.into(), path: path.into(), headers, fields, body })
    }

    /// Appends the request to the file named by `MOCK_REQUESTS`, for `check_requests.py`.
    fn log(&self) {
        let Some(file) = std::env::var_os("MOCK_REQUESTS") else { return };
        let Self { method, path, headers, fields, body } = self;
        let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let line = serde_json::json!({ "method": method, "path": path, "headers": headers, "fields": fields, "body": body });
        let file = File::options().append(true).create(true).open(file);
        file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes()))
            .expect("MOCK_REQUESTS is writable");
    }

    pub(crate) fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// Returns the name and the first value of each of EC2's filters.
    pub(crate) fn filters(&self) -> Vec<(&String, &String)> {
        let part = |index: u32, part| self.fields.get(&format!("Filter.{index}.{part}"));
        (1..).map_while(|index| part(index, "Name").zip(part(index, "Value.1"))).collect()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

impl Response {
    pub(crate) fn ok(body: impl ToString) -> Self {
        Self { status: "200 OK".into(), body: body.to_string() }
    }

    pub(crate) fn encode(&self) -> String {
        format!(
            "HTTP/1.1 {}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{}",
            self.status,
            self.body.len(),
            self.body
        )
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}
