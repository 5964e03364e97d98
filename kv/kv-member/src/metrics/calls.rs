//! The metrics of gRPC calls, under the standard names that dashboards use: calls started, their status codes, and
//! messages and bytes in each direction.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Instant,
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use kv_raft::timing::Timing;

use super::Page;
use crate::{grpc::ROUTES, traces::Span};

/// gRPC's codes by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
/// The methods that have no route in the JSON gateway.
const WITHOUT_ROUTE: [(&str, &str); 2] =
    [("grpc.health.v1.Health", "Check"), ("grpc.health.v1.Health", "Watch")];
/// Prometheus' default buckets, seconds.
const BOUNDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const CANCELED: usize = 1;
/// The maximum number of API versions that are counted separately, because clients can claim any version.
const MAX_VERSIONS: usize = 16;
const UNKNOWN: &str = "unknown";

/// The call metrics of one gRPC method.
#[derive(Default)]
struct Method {
    labels: String,
    streams: bool,
    bytes: Arc<Traffic>,
    started: AtomicU64,
    durations: Timing,
    handled: [AtomicU64; CODES.len()],
    received: AtomicU64,
    sent: AtomicU64,
}

/// The call metrics of all of a member's gRPC services.
pub(crate) struct Calls {
    pub(super) is_timed: bool,
    methods: BTreeMap<String, Arc<Method>>,
    bytes: Arc<Traffic>,
    versions: RwLock<Vec<Version>>,
}

/// Counts the calls from clients that report this API version.
struct Version {
    version: String,
    streams: bool,
    calls: AtomicU64,
}

#[derive(Default)]
struct Traffic {
    received: AtomicU64,
    sent: AtomicU64,
}

impl Default for Calls {
    fn default() -> Self {
        let bytes = Arc::<Traffic>::default();
        let all = ROUTES.iter().map(|(_, service, method)| (*service, *method));
        let methods = all.chain(WITHOUT_ROUTE).map(|(service, name)| {
            let kind = match name {
                "Watch" if service == "grpc.health.v1.Health" => "server_stream",
                "Watch" | "LeaseKeepAlive" => "bidi_stream",
                "Snapshot" | "Observe" => "server_stream",
                _ => "unary",
            };
            let labels = format!("grpc_method=\"{name}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"");
            let streams = kind != "unary";
            let method = Method {
                labels,
                streams,
                bytes: bytes.clone(),
                durations: Timing::new(&BOUNDS),
                ..Method::default()
            };
            (format!("/{service}/{name}"), Arc::new(method))
        });
        Self { is_timed: false, methods: methods.collect(), bytes, versions: RwLock::default() }
    }
}

impl Calls {
    /// Counts the start of a call and returns its tracker, or `None` for an unknown method.
    pub(crate) fn begin(&self, path: &str, headers: &HeaderMap) -> Option<Call> {
        let method = self.methods.get(path)?.clone();
        method.started.fetch_add(1, Ordering::Relaxed);
        self.count_version(headers, method.streams);
        Some(Call { method, started: self.is_timed.then(Instant::now), span: None })
    }

    fn count_version(&self, headers: &HeaderMap, streams: bool) {
        let reported = headers.get("client-api-version").and_then(|version| version.to_str().ok());
        let reported = reported.unwrap_or(UNKNOWN);
        {
            let versions = self.versions.read().unwrap_or_else(PoisonError::into_inner);
            let known = |reported| {
                versions.iter().find(|known| known.version == reported && known.streams == streams)
            };
            let full = versions.len() >= MAX_VERSIONS;
            if let Some(known) = known(reported).or_else(|| full.then(|| known(UNKNOWN)).flatten()) {
                known.calls.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
        let mut versions = self.versions.write().unwrap_or_else(PoisonError::into_inner);
        let reported = if versions.len() < MAX_VERSIONS { reported } else { UNKNOWN };
        versions.push(Version { version: reported.to_owned(), streams, calls: AtomicU64::new(1) });
    }

    pub(super) fn render(&self, page: &mut Page) {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let mut each = |name: &str, help: &str, of: fn(&Method) -> &AtomicU64| {
            page.family(name, "counter", help);
            for method in self.methods.values() {
                page.line(name, &method.labels, load(of(method)));
            }
        };
        each("grpc_server_started_total", "Total number of RPCs started on the server.", |m| &m.started);
        each(
            "grpc_server_msg_received_total",
            "Total number of RPC stream messages received on the server.",
            |m| &m.received,
        );
        each("grpc_server_msg_sent_total", "Total number of gRPC stream messages sent by the server.", |m| {
            &m.sent
        });
        let name = "grpc_server_handled_total";
        page.family(
            name,
            "counter",
            "Total number of RPCs completed on the server, regardless of success or failure.",
        );
        for method in self.methods.values() {
            for (code, count) in CODES.iter().zip(&method.handled) {
                page.line(name, &format!("grpc_code=\"{code}\",{}", method.labels), load(count));
            }
        }
        if self.is_timed {
            let name = "grpc_server_handling_seconds";
            page.family(name, "histogram", "Seconds from the start of an RPC to its end.");
            for method in self.methods.values() {
                page.histogram(name, &method.labels, &method.durations);
            }
        }
        let name = "etcd_server_client_requests_total";
        page.family(name, "counter", "The total number of client requests per client version.");
        for Version { version, streams, calls } in
            self.versions.read().unwrap_or_else(PoisonError::into_inner).iter()
        {
            let kind = if *streams { "stream" } else { "unary" };
            let version = version.escape_default();
            page.line(name, &format!("client_api_version=\"{version}\",type=\"{kind}\""), load(calls));
        }
        let received = load(&self.bytes.received);
        let sent = load(&self.bytes.sent);
        let name = "etcd_network_client_grpc_received_bytes_total";
        page.one(name, "counter", "The total number of bytes received from grpc clients.", received);
        let name = "etcd_network_client_grpc_sent_bytes_total";
        page.one(name, "counter", "The total number of bytes sent to grpc clients.", sent);
    }
}

/// A call in progress. A timed call has a start time, and a traced call has a span.
#[derive(Clone)]
pub(crate) struct Call {
    method: Arc<Method>,
    started: Option<Instant>,
    span: Option<Arc<Span>>,
}

impl Call {
    pub(crate) fn traced(self, span: Option<Span>) -> Self {
        Self { method: self.method, started: self.started, span: span.map(Arc::new) }
    }

    /// Returns whether this is a streaming call.
    pub(crate) fn streams(&self) -> bool {
        self.method.streams
    }

    /// Wraps the request body so that it is counted as it is read.
    pub(crate) fn request<B>(&self, body: B) -> Counted<B> {
        Counted { body, call: self.clone(), messages: Messages::default(), way: Direction::In }
    }

    /// Wraps the response body so that it is counted as it is sent. The call ends when its status is sent or the client
    /// abandons it.
    pub(crate) fn response<B>(&self, headers: &HeaderMap, body: B) -> Counted<B> {
        let way = Direction::Out { ended: self.end(headers) };
        Counted { body, call: self.clone(), messages: Messages::default(), way }
    }

    fn end(&self, headers: &HeaderMap) -> bool {
        let Some(status) = headers.get("grpc-status") else { return false };
        let code = status.to_str().ok().and_then(|code| code.parse::<usize>().ok());
        let unknown = 2;
        self.count_end(code.filter(|code| *code < CODES.len()).unwrap_or(unknown));
        true
    }

    fn count_end(&self, code: usize) {
        self.method.handled[code].fetch_add(1, Ordering::Relaxed);
        if let Some(started) = self.started {
            self.method.durations.add(started.elapsed());
        }
        if let Some(span) = &self.span {
            span.set_status(code);
        }
    }
}

enum Direction {
    In,
    Out { ended: bool },
}

/// A body whose messages and bytes are counted.
pub(crate) struct Counted<B> {
    body: B,
    call: Call,
    messages: Messages,
    way: Direction,
}

impl<B: Body<Data = Bytes> + Unpin> Body for Counted<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = &mut *self;
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            if let Some(data) = frame.data_ref() {
                let messages = this.messages.feed(data);
                let method = &this.call.method;
                let bytes = &this.call.method.bytes;
                let (seen, all) = match this.way {
                    Direction::In => (&method.received, &bytes.received),
                    Direction::Out { .. } => (&method.sent, &bytes.sent),
                };
                seen.fetch_add(messages, Ordering::Relaxed);
                all.fetch_add(data.len() as u64, Ordering::Relaxed);
            }
            if let (Some(trailers), Direction::Out { ended: ended @ false }) =
                (frame.trailers_ref(), &mut this.way)
            {
                *ended = this.call.end(trailers);
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B> Drop for Counted<B> {
    fn drop(&mut self) {
        if let Direction::Out { ended: false } = self.way {
            self.call.count_end(CANCELED);
        }
    }
}

/// Finds message boundaries in a gRPC byte stream, where a flag and a length precede each message.
#[derive(Default)]
struct Messages {
    prefix: [u8; 5],
    have: usize,
    left: usize,
}

impl Messages {
    /// Returns the number of messages that start in `data`.
    fn feed(&mut self, mut data: &[u8]) -> u64 {
        let mut prefixed = 0;
        while !data.is_empty() {
            let taken = if self.left > 0 {
                let taken = self.left.min(data.len());
                self.left -= taken;
                taken
            } else {
                let taken = (self.prefix.len() - self.have).min(data.len());
                self.prefix[self.have..self.have + taken].copy_from_slice(&data[..taken]);
                self.have += taken;
                taken
            };
            data = &data[taken..];
            if self.have == self.prefix.len() {
                let [_, length @ ..] = self.prefix;
                self.have = 0;
                self.left = u32::from_be_bytes(length) as usize;
                prefixed += 1;
            }
        }
        prefixed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_found_however_they_are_cut() {
        let stream: Vec<u8> = [3_u32, 0, 300].iter().flat_map(|length| message(*length)).collect();
        for piece in [1, 2, 5, 7, stream.len()] {
            let mut messages = Messages::default();
            let prefixed: u64 = stream.chunks(piece).map(|chunk| messages.feed(chunk)).sum();
            assert_eq!((prefixed, messages.left, messages.have), (3, 0, 0), "in pieces of {piece}");
        }
    }

    fn message(length: u32) -> Vec<u8> {
        let mut message = vec![0];
        message.extend(length.to_be_bytes());
        message.resize(message.len() + length as usize, b'x');
        message
    }

    #[test]
    fn an_abandoned_call_counts_as_canceled() {
        let calls = Calls::default();
        let call = calls.begin("/etcdserverpb.Watch/Watch", &HeaderMap::new()).expect("a method");
        drop(call.response(&HeaderMap::new(), ()));
        let failed = HeaderMap::from_iter([(
            http::HeaderName::from_static("grpc-status"),
            http::HeaderValue::from_static("11"),
        )]);
        drop(call.response(&failed, ()));
        let reported = HeaderMap::from_iter([(
            http::HeaderName::from_static("client-api-version"),
            http::HeaderValue::from_static("3.5.1"),
        )]);
        drop(calls.begin("/etcdserverpb.KV/Put", &reported));
        drop(calls.begin("/etcdserverpb.KV/Put", &reported));
        assert!(calls.begin("/etcdserverpb.Watch/Bogus", &HeaderMap::new()).is_none());
        let mut page = Page::default();
        calls.render(&mut page);
        let watch = "grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"";
        for (code, count) in [("Canceled", 1), ("OutOfRange", 1), ("OK", 0)] {
            let line = format!("grpc_server_handled_total{{grpc_code=\"{code}\",{watch}}} {count}\n");
            assert!(page.text().contains(&line), "{line}");
        }
        for (version, kind, count) in [("3.5.1", "unary", 2), ("unknown", "stream", 1)] {
            let labels = format!("client_api_version=\"{version}\",type=\"{kind}\"");
            let line = format!("etcd_server_client_requests_total{{{labels}}} {count}\n");
            assert!(page.text().contains(&line), "{line}");
        }
    }
}
