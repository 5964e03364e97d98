//! HTTP to an engine: requests, their answers, and connections that are used again.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::sync::Mutex;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_api::ApiError;

use crate::{Result, Stream, lock};

/// The status of errors that mean that an engine did not answer.
pub(crate) const UNREACHABLE: u16 = 502;
const LONGEST_DOCUMENT: usize = 32 << 20;
const POOL_SIZE: usize = 6;

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;
pub(crate) type Response = http::Response<Incoming>;

/// A request that can be sent to several engines.
#[derive(Clone, Default)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// `/v1.41`, or empty.
    pub(crate) version: String,
    /// Not percent-encoded.
    pub(crate) path: String,
    pub(crate) query: Vec<(String, String)>,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Request {
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self { path: path.into(), ..Self::default() }
    }

    /// The value of a query parameter; empty if there is none.
    pub(crate) fn parameter(&self, name: &str) -> &str {
        self.query.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        !["", "0", "no", "false", "none"].contains(&self.parameter(name).to_ascii_lowercase().as_str())
    }

    /// Replaces a query parameter; the empty value removes it.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.query.retain(|(key, _)| key != name);
        self.query.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
    }

    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.set(name, value);
        self
    }

    pub(crate) fn set_json(&mut self, body: &Value) {
        self.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.body = body.to_string().into();
    }

    pub(crate) fn encode(&self, body: Body) -> Result<http::Request<Body>> {
        const RESERVED: &percent_encoding::AsciiSet = &percent_encoding::NON_ALPHANUMERIC
            .remove(b'/')
            .remove(b'_')
            .remove(b'-')
            .remove(b'.')
            .remove(b':');
        let path = percent_encoding::utf8_percent_encode(&self.path, RESERVED);
        let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.query).finish();
        let mut request = http::Request::new(body);
        *request.method_mut() = self.method.clone();
        *request.uri_mut() =
            format!("{}{path}?{query}", self.version).parse().map_err(ApiError::bad_request)?;
        *request.headers_mut() = self.headers.clone();
        request.headers_mut().insert(header::HOST, HeaderValue::from_static("docker"));
        Ok(request)
    }
}

/// Connections to one engine. One whose response is still being read is not ready.
#[derive(Default)]
pub(crate) struct Pool(Mutex<VecDeque<SendRequest<Body>>>);

impl Pool {
    pub(crate) fn take(&self) -> Option<SendRequest<Body>> {
        let mut senders = lock(&self.0);
        let ready = senders.iter().position(SendRequest::is_ready)?;
        senders.remove(ready)
    }

    pub(crate) fn put(&self, sender: SendRequest<Body>) {
        let mut senders = lock(&self.0);
        senders.retain(|it| !it.is_closed());
        senders.push_front(sender);
        senders.truncate(POOL_SIZE);
    }

    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }
}

/// The connection's task ends when the sender and its last response are dropped.
pub(crate) async fn handshake(stream: Stream) -> Result<SendRequest<Body>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn broken(error: impl Display) -> ApiError {
    ApiError::new(UNREACHABLE, error)
}

/// Turns an error status into an error with the engine's message.
pub(crate) async fn successful(response: Response) -> Result<Response> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let document = read_json(response).await.unwrap_or_default();
    Err(ApiError::new(
        status.as_u16(),
        document["message"].as_str().map_or(status.to_string(), str::to_owned),
    ))
}

/// The whole body; null if it is empty.
pub(crate) async fn read_json(mut response: Response) -> Result<Value> {
    let mut text = BytesMut::new();
    while append(response.body_mut(), &mut text).await? {}
    if text.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&text).map_err(broken) }
}

async fn append(body: &mut Incoming, text: &mut BytesMut) -> Result<bool> {
    let Some(frame) = body.frame().await else { return Ok(false) };
    text.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
    if text.len() > LONGEST_DOCUMENT { Err(broken("its answer is too long")) } else { Ok(true) }
}

/// A body of JSON objects, one on each line.
pub(crate) struct Messages(Incoming, BytesMut);

impl Messages {
    pub(crate) fn new(response: Response) -> Self {
        Self(response.into_body(), BytesMut::new())
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Value>> {
        loop {
            let line = match self.1.iter().position(|byte| *byte == b'\n') {
                Some(end) => self.1.split_to(end + 1),
                None if append(&mut self.0, &mut self.1).await? => continue,
                None if self.1.is_empty() => return Ok(None),
                None => self.1.split(),
            };
            if let Ok(message @ Value::Object(_)) = serde_json::from_slice(&line) {
                return Ok(Some(message));
            }
        }
    }
}

/// The fields of an engine's document that the endpoint needs. Documents themselves are passed on whole.
pub(crate) fn fields<T: DeserializeOwned>(document: &Value) -> Result<T> {
    engine_api::lenient::from_value(document).map_err(broken)
}

/// The objects in a list; none for anything else.
pub(crate) fn objects(list: Value) -> Vec<Value> {
    let Value::Array(items) = list else { return Vec::new() };
    items.into_iter().filter(Value::is_object).collect()
}

/// A text field; empty if there is none.
pub(crate) fn text<'a>(document: &'a Value, field: &str) -> &'a str {
    document[field].as_str().unwrap_or_default()
}
