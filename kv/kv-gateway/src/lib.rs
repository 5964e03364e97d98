//! The JSON gateway, which translates a JSON POST to `/v3/...` into a call to the corresponding gRPC service. Keys and
//! values are base64, 64-bit numbers are strings, and field names follow the .proto files. A stream returns one
//! `{"result":…}` object per line. `json` parses requests, `metadata` handles their headers, and `websocket` carries
//! calls over a WebSocket.

mod json;
mod metadata;
mod websocket;

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::Incoming;
use kv_config::{Allowed, Config};
use kv_listener::{Body, browser, reply, too_large};
use kv_member::grpc::{ROUTES, Services};
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};
use serde_json::json;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use tonic::Status;

use metadata::Metadata;

const DEADLINE_EXCEEDED: &str = "context deadline exceeded";
const PLAIN: &str = "text/plain; charset=utf-8";

/// Translates JSON requests into calls of the gRPC services.
pub struct Gateway {
    services: Services,
    /// The method descriptors, loaded on first use because most members never receive JSON.
    methods: OnceLock<HashMap<&'static str, MethodDescriptor>>,
    /// Limits the number of concurrent calls. All gateway clients share one limit, which is the same as the limit for a
    /// single gRPC connection.
    turns: Arc<Semaphore>,
    /// The maximum size of one JSON message.
    max_bytes: usize,
    cors: Option<Allowed>,
}

/// The messages of a call, each as a gRPC frame.
type Messages = BoxStream<'static, Result<Bytes, Status>>;

impl Gateway {
    pub fn new(services: Services, config: &Config) -> Self {
        Self {
            services,
            methods: OnceLock::new(),
            turns: Arc::new(Semaphore::new(config.connections.most_streams as usize)),
            max_bytes: config.max_request_bytes.saturating_mul(2),
            cors: config.cors.clone(),
        }
    }

    fn method(&self, path: &str) -> Option<&MethodDescriptor> {
        let methods = self.methods.get_or_init(|| {
            let pool = DescriptorPool::decode(kv_api::DESCRIPTORS).expect("compiled in");
            let find = |service: &str, method: &str| {
                pool.get_service_by_name(service)?.methods().find(|found| found.name() == method)
            };
            ROUTES
                .iter()
                .filter_map(|(path, service, method)| Some((*path, find(service, method)?)))
                .collect()
        });
        let (_, below) = path.trim_start_matches('/').split_once('/')?;
        methods.get(below)
    }

    /// Answers a request to `/v3/...`.
    pub fn answer(self: Arc<Self>, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            let Some(method) = self.method(request.uri().path()).cloned() else {
                return reply(StatusCode::NOT_FOUND, PLAIN, "Not Found\n");
            };
            let is_websocket = websocket::is_handshake(&request);
            if request.method() != Method::POST && !is_websocket {
                return reply(StatusCode::METHOD_NOT_ALLOWED, PLAIN, "Method Not Allowed\n");
            }
            let metadata = match Metadata::of(&request, is_websocket) {
                Ok(metadata) => metadata,
                Err(problem) => return failure(StatusCode::BAD_REQUEST, 3, &problem),
            };
            if is_websocket {
                if !browser::may_connect(request.headers(), &self.cors) {
                    return failure(StatusCode::FORBIDDEN, 7, "this origin is not allowed: see --cors");
                }
                return websocket::accept(request, self.max_bytes, move |text| async move {
                    let messages = json::messages(text, method.input(), self.max_bytes);
                    self.call(&method, metadata, messages).await
                });
            }
            let messages = if method.is_client_streaming() {
                let text = request
                    .into_body()
                    .into_data_stream()
                    .map_err(|error| Status::cancelled(error.to_string()));
                json::messages(text.boxed(), method.input(), self.max_bytes)
            } else {
                let Ok(body) = Limited::new(request.into_body(), self.max_bytes).collect().await else {
                    return too_large();
                };
                futures_util::stream::iter([json::frame(&body.to_bytes(), &method.input())]).boxed()
            };
            self.call(&method, metadata, messages).await
        })
    }

    async fn call(
        &self,
        method: &MethodDescriptor,
        metadata: Metadata,
        mut messages: Messages,
    ) -> Response<Body> {
        let deadline = metadata.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let answer = async {
            let first = match messages.next().await {
                Some(Err(status)) => return failure(StatusCode::BAD_REQUEST, 3, status.message()),
                first => futures_util::stream::iter(first),
            };
            let messages =
                if method.is_client_streaming() { first.chain(messages).boxed() } else { first.boxed() };
            let body = StreamBody::new(messages.map_ok(http_body::Frame::data));
            let turn = self.turns.clone().acquire_owned().await.expect("it is never closed");
            let response = self
                .services
                .clone()
                .serve_translated(metadata.request(method, tonic::body::Body::new(body)))
                .await;
            if method.is_server_streaming() {
                return stream(response, method.output(), turn, deadline).await;
            }
            one(response, &method.output()).await
        };
        until(deadline, answer).await.unwrap_or_else(|| failure(http_status(4), 4, DEADLINE_EXCEEDED))
    }
}

/// Awaits `work`, or returns `None` if the deadline passes first.
async fn until<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, work).await.ok(),
        None => Some(work.await),
    }
}

async fn one(response: Response<Body>, output: &MessageDescriptor) -> Response<Body> {
    let header_status = status_of(response.headers());
    let Ok(collected) = response.into_body().collect().await else {
        return failure(StatusCode::INTERNAL_SERVER_ERROR, 13, "the call broke off");
    };
    let status = collected.trailers().and_then(status_of).or(header_status);
    if let Some((code, message)) = status.filter(|(code, _)| *code != 0) {
        return failure(http_status(code), code, &message);
    }
    let mut frame = collected.to_bytes();
    if frame.len() < 5 {
        return failure(StatusCode::INTERNAL_SERVER_ERROR, 13, "an empty answer");
    }
    frame.advance(5);
    match to_json(frame, output) {
        Some(text) => reply(StatusCode::OK, "application/json", text),
        None => failure(StatusCode::INTERNAL_SERVER_ERROR, 13, "not an answer"),
    }
}

/// Streams a response with one message per line. An error before the first message sets the HTTP status. A later error
/// becomes the last line.
async fn stream(
    response: Response<Body>,
    output: MessageDescriptor,
    turn: OwnedSemaphorePermit,
    deadline: Option<Instant>,
) -> Response<Body> {
    let status = status_of(response.headers()).filter(|(code, _)| *code != 0);
    let mut lines = Lines {
        body: response.into_body(),
        held: BytesMut::new(),
        output,
        ended: status.is_some(),
        deadline,
        _turn: turn,
    };
    let first = match status {
        Some((code, message)) => Some(Line::Error(code, message)),
        None => lines.next().await,
    };
    let mut response = Response::new(Body::default());
    if let Some(Line::Error(code, _)) = &first {
        *response.status_mut() = http_status(*code);
    }
    let later = futures_util::stream::unfold(lines, async |mut lines| {
        let line = lines.next().await?;
        Some((line, lines))
    });
    let pieces = futures_util::stream::iter(first).chain(later).map(|line| {
        let text = match line {
            Line::Message(text) => format!("{{\"result\":{text}}}\n"),
            Line::Error(code, message) => stream_failure(code, &message),
        };
        Ok(http_body::Frame::data(Bytes::from(text)))
    });
    *response.body_mut() = StreamBody::new(pieces.boxed()).boxed_unsync();
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    response
}

enum Line {
    /// The JSON of a message.
    Message(String),
    Error(i32, String),
}

/// The messages of a gRPC stream.
struct Lines {
    body: Body,
    held: BytesMut,
    output: MessageDescriptor,
    ended: bool,
    deadline: Option<Instant>,
    _turn: OwnedSemaphorePermit,
}

impl Lines {
    async fn next(&mut self) -> Option<Line> {
        while !self.ended {
            if let Some(head) = self.held.first_chunk::<5>() {
                let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                if self.held.len() >= 5 + length {
                    let message = self.held.split_to(5 + length).split_off(5).freeze();
                    return Some(match to_json(message, &self.output) {
                        Some(text) => Line::Message(text),
                        None => self.fail(13, "not an answer".to_owned()),
                    });
                }
            }
            let Some(frame) = until(self.deadline, self.body.frame()).await else {
                return Some(self.fail(4, DEADLINE_EXCEEDED.to_owned()));
            };
            match frame {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.held.extend_from_slice(&data),
                    Err(frame) => {
                        let status = frame.trailers_ref().and_then(status_of);
                        if let Some((code, message)) = status.filter(|(code, _)| *code != 0) {
                            return Some(self.fail(code, message));
                        }
                    }
                },
                Some(Err(error)) => return Some(self.fail(14, error.to_string())),
                None => self.ended = true,
            }
        }
        None
    }

    fn fail(&mut self, code: i32, message: String) -> Line {
        self.ended = true;
        Line::Error(code, message)
    }
}

fn to_json(frame: Bytes, output: &MessageDescriptor) -> Option<String> {
    let message = DynamicMessage::decode(output.clone(), frame).ok()?;
    let mut text = Vec::new();
    let mut writer = serde_json::Serializer::new(&mut text);
    let options = SerializeOptions::new().use_proto_field_name(true);
    message.serialize_with_options(&mut writer, &options).ok()?;
    String::from_utf8(text).ok()
}

fn status_of(headers: &http::HeaderMap) -> Option<(i32, String)> {
    let code = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
    let status = tonic::Status::from_header_map(headers)?;
    Some((code, status.message().to_owned()))
}

fn http_status(code: i32) -> StatusCode {
    match code {
        3 | 9 | 11 => StatusCode::BAD_REQUEST,
        4 => StatusCode::GATEWAY_TIMEOUT,
        5 => StatusCode::NOT_FOUND,
        6 | 10 => StatusCode::CONFLICT,
        7 => StatusCode::FORBIDDEN,
        8 => StatusCode::TOO_MANY_REQUESTS,
        12 => StatusCode::NOT_IMPLEMENTED,
        14 => StatusCode::SERVICE_UNAVAILABLE,
        16 => StatusCode::UNAUTHORIZED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Builds a JSON error response, with its fields in the order that scripts expect.
fn failure(status: StatusCode, code: i32, message: &str) -> Response<Body> {
    let message = json!(message);
    reply(
        status,
        "application/json",
        format!("{{\"error\":{message},\"code\":{code},\"message\":{message}}}"),
    )
}

/// Formats an error as a line of a stream, which has other field names than an ordinary error response.
fn stream_failure(code: i32, message: &str) -> String {
    let message = json!(message);
    let status = http_status(code);
    let number = status.as_u16();
    let reason = json!(status.canonical_reason().unwrap_or_default());
    format!(
        "{{\"error\":{{\"grpc_code\":{code},\"http_code\":{number},\"message\":{message},\"http_status\":{reason}}}}}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor() -> MessageDescriptor {
        let pool = DescriptorPool::decode(kv_api::DESCRIPTORS).expect("compiled in");
        pool.get_message_by_name("etcdserverpb.SnapshotResponse").expect("it is there")
    }

    async fn answer(messages: usize, status: &tonic::Status) -> (u16, String) {
        let frame = |_| Ok(http_body::Frame::data(Bytes::from_static(&[0, 0, 0, 0, 2, 16, 7])));
        let trailers = std::iter::once_with(|| {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers).expect("headers");
            Ok(http_body::Frame::trailers(trailers))
        });
        let frames: Vec<_> = (0..messages).map(frame).chain(trailers).collect();
        let body = StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync();
        let turn = Arc::new(Semaphore::new(1)).acquire_owned().await.expect("open");
        let response = stream(Response::new(body), descriptor(), turn, None).await;
        let status = response.status().as_u16();
        let text = response.into_body().collect().await.expect("memory").to_bytes();
        (status, String::from_utf8(text.to_vec()).expect("JSON"))
    }

    #[tokio::test]
    async fn a_stream_that_fails_says_so() {
        let refused = tonic::Status::invalid_argument("no");
        let line = r#"{"error":{"grpc_code":3,"http_code":400,"message":"no","http_status":"Bad Request"}}"#;
        assert_eq!(answer(0, &refused).await, (400, line.to_owned()));
        let after = format!("{{\"result\":{{\"remaining_bytes\":\"7\"}}}}\n{line}");
        assert_eq!(answer(1, &refused).await, (200, after));
        let (status, text) = answer(1, &tonic::Status::ok("")).await;
        assert_eq!((status, text.lines().count()), (200, 1));
    }
}
