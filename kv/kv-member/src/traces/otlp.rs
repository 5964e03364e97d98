//! The part of OpenTelemetry's protocol (OTLP over gRPC) that sends spans.
//!
//! These few messages are defined by hand, as are those for profiles. The OpenTelemetry and pprof crates would enlarge
//! every machine's image for the sake of rarely used flags.

use http::uri::PathAndQuery;
use kv_client::connect::Channel;
use prost::Message;
use tonic::{Request, client::Grpc};
use tonic_prost::ProstCodec;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// The kind of a span that covers the handling of a request.
pub(super) const SERVER: i32 = 2;
pub(super) const ERROR: Status = Status { code: 2 };

pub(super) async fn export(channel: Channel, resource: &[Attribute], spans: Vec<Span>) -> tonic::Result<()> {
    let resource = Some(Resource { attributes: resource.to_vec() });
    let request = Export { spans: Some(ResourceSpans { resource, scope: Some(ScopeSpans { spans }) }) };
    let mut client = Grpc::new(channel);
    client.ready().await.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<Export, ()>::default();
    client.unary(Request::new(request), PathAndQuery::from_static(EXPORT), codec).await.map(drop)
}

pub(super) fn text(key: &str, value: &str) -> Attribute {
    Attribute { key: key.to_owned(), value: Some(Value { text: Some(value.to_owned()), number: None }) }
}

pub(super) fn number(key: &str, value: i64) -> Attribute {
    Attribute { key: key.to_owned(), value: Some(Value { text: None, number: Some(value) }) }
}

#[derive(Message)]
struct Export {
    #[prost(message, tag = "1")]
    spans: Option<ResourceSpans>,
}

#[derive(Message)]
struct ResourceSpans {
    #[prost(message, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, tag = "2")]
    scope: Option<ScopeSpans>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

#[derive(Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Message)]
pub(super) struct Span {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    pub(super) name: String,
    #[prost(int32, tag = "6")]
    pub(super) kind: i32,
    #[prost(fixed64, tag = "7")]
    pub(super) start_nanos: u64,
    #[prost(fixed64, tag = "8")]
    pub(super) end_nanos: u64,
    #[prost(message, repeated, tag = "9")]
    pub(super) attributes: Vec<Attribute>,
    #[prost(message, tag = "15")]
    pub(super) status: Option<Status>,
}

#[derive(Message, PartialEq)]
pub(super) struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Message, Clone, PartialEq)]
pub(super) struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, tag = "2")]
    value: Option<Value>,
}

/// An attribute's value. Exactly one of the two fields is set.
#[derive(Message, Clone, PartialEq)]
struct Value {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(int64, optional, tag = "3")]
    number: Option<i64>,
}
