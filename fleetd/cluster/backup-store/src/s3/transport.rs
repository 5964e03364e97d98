//! Signs and sends a request, and repeats it as [`Attempts`] decides. All of our requests are idempotent.

use std::io::{self, Write};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use aws_signature::{PAYLOAD_HEADER, Signed, authorization};
use backup_core::{Bucket, names};
use internet_client::refusal::{Attempts, Next, Verdict};
use reqwest::{ClientBuilder, Method, RequestBuilder, Response, StatusCode};
use sha2::{Digest as _, Sha256};
use stall_timeout::StallTimeout;
use time::OffsetDateTime;
use tokio::time::timeout;

use super::content::Content;
use super::refusal::Refusal;
use super::route::Route;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The largest listing or error response, in bytes.
const MAX_DOCUMENT: u64 = 8 << 20;
/// The first pause. Each further one is twice as long.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_RETRIES: u32 = 5;
/// An attempt to reach a mistyped endpoint may take long.
const MAX_RETRIES_IF_UNREACHABLE: u32 = 2;
/// The limit for all pauses of a request together. fleetd waits 15 s for a bucket, and should still get the reason.
const MAX_PAUSED: Duration = Duration::from_secs(10);
/// One change each for the region and the form of the address.
const MAX_REROUTES: u32 = 2;

pub(super) struct Request<'a> {
    pub(super) method: Method,
    /// The object's key, or an empty text for the bucket.
    pub(super) key: String,
    /// The encoded parameters, sorted by name.
    pub(super) query: Option<String>,
    pub(super) range: Option<Range<u64>>,
    pub(super) content: Option<&'a Content>,
    /// The largest response, in bytes.
    pub(super) limit: u64,
}

impl Request<'_> {
    pub(super) fn new(method: Method, key: String) -> Self {
        Self { method, key, query: None, range: None, content: None, limit: MAX_DOCUMENT }
    }
}

/// Receives the body of a response. A repeated request delivers the body from its start.
pub(super) trait Sink {
    fn put(&mut self, offset: u64, chunk: &[u8]) -> io::Result<()>;
}

impl Sink for Vec<u8> {
    fn put(&mut self, offset: u64, chunk: &[u8]) -> io::Result<()> {
        self.truncate(offset as usize);
        self.write_all(chunk)
    }
}

/// Skips what an earlier attempt has written, so it suits only objects that never change.
pub(super) struct Appender<W> {
    pub(super) output: W,
    pub(super) written: u64,
}

impl<W: Write> Sink for Appender<W> {
    fn put(&mut self, offset: u64, chunk: &[u8]) -> io::Result<()> {
        let new = chunk.get((self.written - offset) as usize..).unwrap_or_default();
        self.written += new.len() as u64;
        self.output.write_all(new)
    }
}

/// A failed attempt.
struct Failed(Verdict<Route>, Error);

impl From<reqwest::Error> for Failed {
    fn from(error: reqwest::Error) -> Self {
        let verdict = if error.is_connect() { Verdict::Unreachable } else { Verdict::NotYet(Duration::ZERO) };
        Self(verdict, error.into())
    }
}

impl From<tokio::time::error::Elapsed> for Failed {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self(Verdict::Unreachable, anyhow!("the server has stopped responding"))
    }
}

pub(super) struct Transport {
    http: reqwest::Client,
    pub(super) bucket: Bucket,
    first_pause: Duration,
}

impl Transport {
    pub(super) fn new(bucket: &Bucket, builder: ClientBuilder, first_pause: Duration) -> Result<Self> {
        let http = builder
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            // An idle connection that the server closed would look like a failure.
            .pool_max_idle_per_host(0)
            .build()?;
        Ok(Self { http, bucket: bucket.clone(), first_pause })
    }

    /// Returns the status of a successful response, whose body is in `sink`. An error response is a [`Refusal`].
    pub(super) async fn send(&self, request: &Request<'_>, sink: &mut impl Sink) -> Result<StatusCode> {
        let mut route = Route::remembered(&self.bucket).unwrap_or_else(|| Route::configured(&self.bucket));
        let mut attempts = Attempts::new(self.first_pause, MAX_PAUSED)
            .with_retries(MAX_RETRIES, MAX_RETRIES_IF_UNREACHABLE)
            .with_moves(MAX_REROUTES);
        loop {
            let Failed(verdict, error) = match self.attempt(request, &route, sink).await {
                Ok(status) => {
                    route.remember(&self.bucket);
                    return Ok(status);
                }
                Err(failed) => failed,
            };
            let next = attempts.next(verdict, attempts.paused(), rand::random());
            match next {
                Next::Retry(pause) => tokio::time::sleep(pause).await,
                Next::Move(other) => route = other,
                _ => return Err(error),
            }
        }
    }

    async fn attempt(
        &self,
        request: &Request<'_>,
        route: &Route,
        sink: &mut impl Sink,
    ) -> Result<StatusCode, Failed> {
        let stall = StallTimeout::new(STALL_TIMEOUT);
        let signed = self.sign(request, route, &stall).map_err(|error| Failed(Verdict::Never, error))?;
        let mut response = stall.run(signed.send()).await??;
        let status = response.status();
        if status.is_success() {
            return receive(&mut response, sink, request.limit).await.map(|()| status);
        }
        let mut body = Vec::new();
        // Without the body, the status still says enough.
        let _ = receive(&mut response, &mut body, MAX_DOCUMENT).await;
        let refusal = Refusal::read(status, response.headers(), &String::from_utf8_lossy(&body));
        Err(Failed(refusal.verdict(route), refusal.into()))
    }

    fn sign(&self, request: &Request<'_>, route: &Route, stall: &StallTimeout) -> Result<RequestBuilder> {
        let mut url = route.url(&self.bucket, &request.key)?;
        url.set_query(request.query.as_deref());
        let path =
            &url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
        let time = &names::stamp(OffsetDateTime::now_utc().unix_timestamp());
        let digest = request.content.map_or_else(|| hex::encode(Sha256::digest(b"")), |it| it.sha256.clone());
        let mut headers = Vec::from_iter(request.content.map(|content| ("content-md5", content.md5.clone())));
        headers.extend([
            ("host", url.authority().to_owned()),
            (PAYLOAD_HEADER, digest),
            ("x-amz-date", time.clone()),
        ]);
        let method = request.method.as_str();
        let signed =
            Signed { method, path, headers: &headers, body: b"", time, region: &route.region, service: "s3" };
        let signature = authorization(&signed, &self.bucket.access_key_id, &self.bucket.secret_access_key);
        headers.push(("authorization", signature));
        if let Some(Range { start, end }) = request.range {
            headers.push(("range", format!("bytes={start}-{}", end.saturating_sub(1))));
        }
        let mut builder = self.http.request(request.method.clone(), url);
        if let Some(Content { source, .. }) = request.content {
            builder = builder.header("content-length", source.size()).body(source.body(stall.clone()));
        }
        Ok(headers.into_iter().fold(builder, |builder, (name, value)| builder.header(name, value)))
    }
}

async fn receive(response: &mut Response, sink: &mut impl Sink, limit: u64) -> Result<(), Failed> {
    let mut offset = 0;
    while let Some(chunk) = timeout(STALL_TIMEOUT, response.chunk()).await?? {
        let end = offset + chunk.len() as u64;
        if end > limit {
            return Err(Failed(Verdict::Never, anyhow!("the response is too large")));
        }
        sink.put(offset, &chunk).map_err(|error| Failed(Verdict::Never, error.into()))?;
        offset = end;
    }
    Ok(())
}
