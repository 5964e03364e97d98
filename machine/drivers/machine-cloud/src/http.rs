//! Sends one blocking, cancellable HTTP request. Its timeout restarts whenever the upload makes progress. Retries are
//! in [`crate::Call`].

use std::io::Cursor;
use std::path::Path;
use std::time::{Duration, SystemTime};

use machine_core::driver::DriverError;
use net_tls::ServerCheck;
use serde::de::DeserializeOwned;
use stall_timeout::StallTimeout;
use tokio::runtime::{Builder, Runtime};
use tokio_util::io::ReaderStream;
use url::{Host, Url};

use crate::call::CANCEL_INTERVAL;
use crate::error::NotHere;
use crate::retry::requested_delay;
use crate::tls;
use crate::{ApiError, ApiResult, Call, Fingerprint};

const MAX_RESPONSE: usize = 64 << 20;
const UPLOAD_PIECE: usize = 64 << 10;

/// A client of one API.
pub struct Http {
    provider: &'static str,
    endpoint: String,
    client: reqwest::Client,
    runtime: Runtime,
    obeys_reset: bool,
}

/// An HTTP request.
pub struct Request<'a> {
    /// Names the request in error messages.
    pub operation: &'a str,
    /// The HTTP method, in upper case.
    pub method: &'a str,
    /// Path and query, below the endpoint.
    pub path: &'a str,
    /// The names and values of the headers.
    pub headers: &'a [(&'static str, String)],
    /// The request body, which may be empty.
    pub body: &'a [u8],
}

/// An HTTP response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The text of the status line.
    pub reason: String,
    /// The body.
    pub body: String,
    retry_after: Option<Duration>,
    headers: reqwest::header::HeaderMap,
    context: String,
}

impl Http {
    /// Creates a client. If a `fingerprint` is given, only that certificate is trusted.
    pub fn new(
        provider: &'static str,
        endpoint: &str,
        fingerprint: Option<Fingerprint>,
    ) -> Result<Self, DriverError> {
        Self::trusting(provider, endpoint, tls::for_endpoint(endpoint, fingerprint))
    }

    /// Trusts the CAs in this PEM file and no others.
    pub fn with_ca(provider: &'static str, endpoint: &str, bundle: &Path) -> Result<Self, DriverError> {
        Self::trusting(provider, endpoint, tls::from_bundle(bundle)?)
    }

    /// Ignores the `RateLimit-Reset` header. Use this for a provider whose header gives the time when the whole quota
    /// is restored, not the time when the next request is allowed.
    #[must_use]
    pub fn ignoring_rate_limit_reset(self) -> Self {
        Self { obeys_reset: false, ..self }
    }

    fn trusting(provider: &'static str, endpoint: &str, trust: ServerCheck) -> Result<Self, DriverError> {
        let failed = || DriverError::failed(format!("could not set up the client for {provider}"));
        Ok(Self {
            provider,
            endpoint: endpoint.trim_end_matches('/').to_owned(),
            obeys_reset: true,
            client: client(endpoint, trust).map_err(|error| failed().source(error))?,
            runtime: Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|error| failed().source(error))?,
        })
    }

    /// Sends a request once. A response with an error status is returned as `Ok` too.
    pub fn send(&self, call: &Call<'_>, request: &Request<'_>) -> ApiResult<Response> {
        call.cancel.check()?;
        tracing::debug!(provider = self.provider, operation = request.operation, "sending request");
        let cancelled = async {
            while !call.cancel.is_cancelled() {
                tokio::time::sleep(CANCEL_INTERVAL).await;
            }
        };
        let timeout = StallTimeout::new(call.timing.request);
        let timed_out = |_| {
            let Self { provider, endpoint, .. } = self;
            let operation = request.operation;
            ApiError::Lost(format!(
                "{provider}: {operation}: no response from {endpoint}: operation timed out"
            ))
        };
        self.runtime.block_on(async {
            tokio::select! {
                response = timeout.run(self.exchange(request, &timeout)) => response.map_err(timed_out)?,
                () = cancelled => Err(DriverError::cancelled().into()),
            }
        })
    }

    async fn exchange(&self, request: &Request<'_>, timeout: &StallTimeout) -> ApiResult<Response> {
        let context = format!("{}: {}", self.provider, request.operation);
        let method = request.method.parse().expect("methods are constants");
        let mut builder = self.client.request(method, format!("{}{}", self.endpoint, request.path));
        for (name, value) in request.headers {
            builder = builder.header(*name, value);
        }
        if ["PATCH", "POST", "PUT"].contains(&request.method) {
            let source = timeout.watch(Cursor::new(request.body.to_vec()));
            let body = reqwest::Body::wrap_stream(ReaderStream::with_capacity(source, UPLOAD_PIECE));
            builder = builder.header("content-length", request.body.len()).body(body);
        }
        let failed = |error| self.transport_error(&context, &error);
        let mut response = builder.send().await.map_err(failed)?;
        let header = |name: &str| {
            if name == "ratelimit-reset" && !self.obeys_reset {
                return None;
            }
            response.headers().get(name)?.to_str().ok()
        };
        let retry_after = requested_delay(header, SystemTime::now());
        let headers = response.headers().clone();
        let reason = match response.extensions().get::<hyper::ext::ReasonPhrase>() {
            Some(reason) => String::from_utf8_lossy(reason.as_bytes()).into_owned(),
            None => response.status().canonical_reason().unwrap_or_default().to_owned(),
        };
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE {
                return Err(ApiError::Lost(format!("{context}: the response is too large")));
            }
        }
        let body = String::from_utf8_lossy(&body).into_owned();
        Ok(Response { status: response.status().as_u16(), reason, body, retry_after, headers, context })
    }

    fn transport_error(&self, context: &str, error: &reqwest::Error) -> ApiError {
        let mut cause: &(dyn std::error::Error + 'static) = error;
        while let Some(next) = cause.source() {
            cause = next;
        }
        let message = format!("{context}: no response from {}: {cause}", self.endpoint);
        if error.is_builder() {
            DriverError::failed(format!("{context}: {cause}"))
                .hint("check the endpoint and the credentials")
                .into()
        } else if tls::is_certificate_error(cause) {
            let hint = match self.provider {
                "Proxmox" => {
                    "name its CA with SSL_CERT_FILE, or pin its certificate with `--proxmox-fingerprint`"
                }
                "Redfish" => {
                    "name its CA with SSL_CERT_FILE, or pin its certificate with `--metal-controller-fingerprint`"
                }
                "EBS" | "EC2" | "STS" => {
                    "check the endpoint, and name a private CA with AWS_CA_BUNDLE or SSL_CERT_FILE"
                }
                _ => "check the endpoint, and name a private CA with SSL_CERT_FILE",
            };
            DriverError::failed(format!("{} is not trusted: {cause}", self.endpoint)).hint(hint).into()
        } else if error.is_connect() {
            ApiError::Busy { message, retry_after: None }
        } else {
            ApiError::Lost(message)
        }
    }
}

impl Response {
    /// Whether the status is 2xx.
    #[must_use]
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The version of the resource, if the server names one.
    #[must_use]
    pub fn etag(&self) -> Option<&str> {
        self.header("etag")
    }

    /// The delay that the server requests before the next attempt, which is zero if it names none.
    #[must_use]
    pub fn requested_delay(&self) -> Duration {
        self.retry_after.unwrap_or_default()
    }

    /// The value of a header.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Parses the body as JSON. A response that cannot be parsed is treated as lost.
    pub fn json<T: DeserializeOwned>(&self) -> ApiResult<T> {
        serde_json::from_str(if self.status == 204 { "null" } else { &self.body })
            .map_err(|error| ApiError::Lost(self.describe(&format!("invalid response: {error}"))))
    }

    /// One field of a JSON body.
    pub fn field<T: DeserializeOwned>(&self, name: &str) -> ApiResult<T> {
        T::deserialize(&self.json::<serde_json::Value>()?[name]).map_err(|error| {
            ApiError::Lost(self.describe(&format!("invalid `{name}` in the response: {error}")))
        })
    }

    /// An error message with the provider and the operation.
    #[must_use]
    pub fn describe(&self, reason: &str) -> String {
        format!("{}: {reason}", self.context)
    }

    /// The error for a request that may be repeated later.
    #[must_use]
    pub fn busy(&self, reason: &str) -> ApiError {
        ApiError::Busy { message: self.describe(reason), retry_after: self.retry_after }
    }

    /// The error for a request that had no effect, and that another location may accept. `hint` is shown if the
    /// request has no other location, as when a stopped server is started.
    #[must_use]
    pub fn not_here(&self, reason: &str, hint: &str) -> ApiError {
        DriverError::failed(self.context.as_str()).source(NotHere { reason: reason.into() }).hint(hint).into()
    }

    /// Builds an error from the status code alone. `reason` may be empty. `hint` is used if the rejection is permanent.
    #[must_use]
    pub fn error(&self, reason: &str, hint: &str) -> ApiError {
        let reason = format!("{} ({})", if reason.is_empty() { &self.reason } else { reason }, self.status);
        match self.status {
            429 => self.busy(&reason),
            408 | 500.. => ApiError::Lost(self.describe(&reason)),
            _ => DriverError::failed(self.describe(&reason)).hint(hint).into(),
        }
    }
}

/// Builds the asynchronous client that [`Http`] uses.
pub fn http_client(endpoint: &str, fingerprint: Option<Fingerprint>) -> reqwest::Result<reqwest::Client> {
    client(endpoint, tls::for_endpoint(endpoint, fingerprint))
}

fn client(endpoint: &str, trust: ServerCheck) -> reqwest::Result<reqwest::Client> {
    let builder = internet_client::builder(net_tls::client(trust).with_no_client_auth())
        .user_agent(concat!("rmachine/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        // An idle connection that the server closed would look like a lost response.
        .pool_max_idle_per_host(0);
    // Use no proxy for plain HTTP, because the proxy would see the credentials.
    let may_use_proxy = Url::parse(endpoint).is_ok_and(|url| url.scheme() == "https" && !is_loopback(&url));
    if may_use_proxy { builder.build() } else { builder.no_proxy().build() }
}

/// Rejects an endpoint to which credentials would travel unencrypted.
pub fn check_endpoint(endpoint: &str) -> Result<(), DriverError> {
    let problem = match Url::parse(endpoint) {
        Ok(url) if url.scheme() == "https" || url.scheme() == "http" && is_loopback(&url) => return Ok(()),
        Ok(url) if url.scheme() == "http" => "would receive the credentials unencrypted",
        _ => "is not a valid URL",
    };
    Err(DriverError::check(format!("`{endpoint}` {problem}"))
        .hint("use https://, or http:// on this workstation"))
}

fn is_loopback(url: &Url) -> bool {
    url.host().is_some_and(|host| match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    })
}

/// Encodes a query or a form.
pub fn form<K: AsRef<str>, V: AsRef<str>>(pairs: &[(K, V)]) -> String {
    url::form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}
