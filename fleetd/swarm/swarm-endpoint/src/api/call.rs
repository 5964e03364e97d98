//! Wraps a client's request, which can be answered with a document or with the response of one engine.

use std::io;
use std::path::Path;
use std::time::Duration;

use engine_http::Exchange;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body as _, Frame};
use net_transport::client::Connection;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_api::ApiError;
use tokio::net::UnixStream;
use tokio_stream::StreamExt as _;
use tokio_util::io::ReaderStream;

use super::guarded::Transcript;
use crate::client::{Request, Response, broken, full, read_json};
use crate::engine::Engine;
use crate::engines::Engines;
use crate::{Endpoint, Filter, Guard, Result, port};

pub(super) const JSON: &str = "application/json";
const LONGEST_BODY: usize = 4 << 20;
const UPLOAD_CHUNK: usize = 64 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Call<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) engines: &'a Engines,
    pub(super) exchange: &'a mut Exchange,
    /// The request as it will be forwarded.
    pub(super) request: Request,
    pub(super) filter: Option<(&'a dyn Guard, Filter)>,
    /// Where the answer is noted for a guard.
    pub(super) transcript: Option<&'a mut Transcript>,
}

impl<'a> Call<'a> {
    /// Reads a request, including its body unless that is an archive.
    pub(super) async fn read(endpoint: &'a Endpoint, exchange: &'a mut Exchange) -> Result<Self> {
        let head = &exchange.head;
        // A browser presents its user's certificate on behalf of any web page.
        if ["origin", "sec-fetch-site"].iter().any(|name| head.headers.contains_key(*name)) {
            return Err(ApiError::new(403, "this endpoint does not serve browsers: send no Origin header"));
        }
        let (version, path) = super::split_version(&head.path);
        let path = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        let mut request = Request::new(head.method.clone(), path).with_query(&head.query);
        request.version = version.to_owned();
        request.headers = end_to_end(head.headers.clone());
        if !carries_archive(&request) {
            request.body = exchange.body(LONGEST_BODY).await.map_err(client_error)?.into();
        }
        Ok(Self { endpoint, engines: &endpoint.engines, exchange, request, filter: None, transcript: None })
    }

    /// Returns the whole JSON body, and the fields that the caller needs decoded as `T`.
    pub(super) fn document<T: DeserializeOwned>(&self) -> Result<(Value, T)> {
        let object = serde_json::from_slice(&self.request.body);
        let document =
            Value::Object(object.map_err(|error| ApiError::bad_request(format!("invalid JSON: {error}")))?);
        let fields = engine_api::lenient::from_value(&document).map_err(ApiError::bad_request)?;
        Ok((document, fields))
    }

    /// Returns the archive that the client is sending, if any.
    pub(super) async fn archive(&mut self) -> Result<Option<ReaderStream<engine_http::Body>>> {
        if !carries_archive(&self.request) {
            return Ok(None);
        }
        let body = self.exchange.take_body().await.map_err(client_error)?;
        Ok(body.map(|body| ReaderStream::with_capacity(body, UPLOAD_CHUNK)))
    }

    /// Reads and discards the archive in the request's body. Otherwise a client that is still uploading would see a
    /// broken connection instead of our error response.
    pub(super) async fn discard_archive(&mut self) {
        if let Ok(Some(mut archive)) = self.archive().await {
            let discard = async { while let Some(Ok(_)) = archive.next().await {} };
            let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
        }
    }

    pub(super) async fn reply(&mut self, status: StatusCode, document: impl Into<Value>) -> Result {
        let mut document = document.into();
        if let Some((guard, filter)) = self.filter {
            guard.filter(&self.request, filter, &mut document);
        }
        let body = if document.is_null() { Vec::new() } else { line(&document) };
        note(&mut self.transcript, status, &body, true);
        self.exchange.reply(status, JSON, &body).await.map_err(client_error)
    }

    /// Forwards the request to one engine, and streams the response back.
    pub(super) async fn forward(&mut self, engine: &Engine) -> Result {
        let response = match self.archive().await? {
            Some(archive) => {
                let body = StreamBody::new(archive.map(|chunk| chunk.map(Frame::data))).boxed_unsync();
                engine.while_up(engine.upload(&self.request, body)).await?
            }
            None => engine.while_up(engine.send(&self.request)).await?,
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return engine.while_streaming(self.splice(response)).await;
        }
        engine.while_streaming(self.relay(response)).await
    }

    /// Forwards an attach or exec request to one engine. It always requests an upgrade, because hyper does not release
    /// the connection otherwise.
    pub(super) async fn forward_hijacking(&mut self, engine: &Engine) -> Result {
        self.request_upgrade();
        self.forward(engine).await
    }

    /// Forwards the request to the engine at `socket`, and relays the response.
    pub(super) async fn forward_to_socket(&mut self, socket: &Path) -> Result {
        if is_hijacking(&self.request) {
            self.request_upgrade();
        }
        let stream = UnixStream::connect(socket).await;
        let stream = stream.map_err(|error| broken(format!("its engine is down: {error}")))?;
        let mut connection = Connection::open(Box::new(stream)).await.map_err(broken)?;
        let mut request = self.request.encode().map_err(broken)?.map(full);
        if let Some(archive) = self.archive().await? {
            *request.body_mut() = StreamBody::new(archive.map(|chunk| chunk.map(Frame::data))).boxed_unsync();
        }
        let response = connection.send(request).await.map_err(broken)?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return self.splice(response).await;
        }
        self.relay(response).await
    }

    fn request_upgrade(&mut self) {
        let protocol = self.exchange.head.headers.get(header::UPGRADE).cloned();
        self.request.headers.insert(header::UPGRADE, protocol.unwrap_or(HeaderValue::from_static("tcp")));
        self.request.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    }

    async fn relay(&mut self, response: Response) -> Result {
        if self.filter.is_some() && response.status().is_success() {
            return self.reply(response.status(), read_json(response).await?).await;
        }
        let (head, mut body) = response.into_parts();
        self.exchange.headers = end_to_end(head.headers);
        if body.size_hint().exact().is_some_and(|length| length <= LONGEST_BODY as u64) {
            let bytes = body.collect().await.map_err(broken)?.to_bytes();
            note(&mut self.transcript, head.status, &bytes, true);
            return self.exchange.reply(head.status, "", &bytes).await.map_err(client_error);
        }
        let mut reply = self.exchange.stream(head.status, "").await.map_err(client_error)?;
        loop {
            let frame = tokio::select! {
                frame = body.frame() => frame,
                () = reply.closed() => return Ok(()),
            };
            let Some(frame) = frame else {
                note(&mut self.transcript, head.status, &[], true);
                return reply.end().await.map_err(client_error);
            };
            let bytes = frame.map_err(broken)?.into_data().unwrap_or_default();
            note(&mut self.transcript, head.status, &bytes, false);
            reply.send(&bytes).await.map_err(client_error)?;
        }
    }

    async fn splice(&mut self, response: Response) -> Result {
        const RAW: &str = "application/vnd.docker.raw-stream";
        let headers = response.headers().clone();
        let value = |name: &str| headers.get(name).and_then(|it| it.to_str().ok());
        let engine = net_transport::client::upgrade(response).await.map_err(broken)?;
        let client = match value("sec-websocket-accept") {
            Some(key) => self.exchange.upgrade("websocket", &[("Sec-WebSocket-Accept", key)]).await,
            None if value("upgrade") == Some("h2c") => self.exchange.upgrade("h2c", &[]).await,
            None => self.exchange.hijack(RAW, value("content-type").unwrap_or(RAW)).await,
        };
        let (reader, writer, mut head) = client.map_err(client_error)?.into_parts();
        head.wait().await;
        port::splice(reader, writer, engine).await.map_err(client_error)
    }
}

/// Adds a part of an answer to the transcript, if there is one.
pub(super) fn note(
    transcript: &mut Option<&mut Transcript>,
    status: StatusCode,
    bytes: &[u8],
    is_last: bool,
) {
    if let Some(transcript) = transcript {
        transcript.add(status, bytes, is_last);
    }
}

fn is_hijacking(request: &Request) -> bool {
    let segments: Vec<&str> = request.path.split('/').skip(1).collect();
    matches!(
        segments[..],
        ["grpc" | "session"]
            | ["exec", _, "start"]
            | ["containers", _, "attach"]
            | ["containers", _, "attach", "ws"]
    )
}

fn carries_archive(request: &Request) -> bool {
    match request.path.as_str() {
        "/build" | "/images/load" => true,
        "/images/create" => request.parameter("fromSrc") == "-",
        path => request.method == http::Method::PUT && path.ends_with("/archive"),
    }
}

fn end_to_end(mut headers: HeaderMap) -> HeaderMap {
    for name in ["connection", "content-length", "date", "expect", "transfer-encoding", "upgrade"] {
        headers.remove(name);
    }
    headers
}

pub(super) fn client_error(error: io::Error) -> ApiError {
    ApiError::bad_request(error)
}

pub(super) fn line(document: &Value) -> Vec<u8> {
    format!("{document}\n").into_bytes()
}

/// Returns a field of an object, ignoring case as engines do. A missing field is added.
pub(super) fn field<'v>(object: &'v mut Value, name: &str) -> &'v mut Value {
    let key = match object.as_object() {
        Some(fields) => fields.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned(),
        None => {
            *object = Value::Null;
            None
        }
    };
    &mut object[key.as_deref().unwrap_or(name)]
}
