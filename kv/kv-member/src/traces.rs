//! `--enable-distributed-tracing`: a span for each sampled gRPC call, sent to an OpenTelemetry collector.
//!
//! A call with a W3C `traceparent` follows the caller's sampling decision, and other calls are sampled at the
//! configured rate. Spans that the collector does not accept are dropped, so the collector never slows down a call.
//! `otlp` implements the wire protocol.

mod otlp;

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, SystemTime},
};

use http::HeaderMap;
use kv_client::{ConfigError, connect::Channel};
use kv_config::{MAX_SAMPLING_RATE, flags::TracingFlags};
use tokio::{sync::mpsc, task::JoinSet};

const QUEUE: usize = 8192;
const BATCH: usize = 2048;
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The gRPC status that is recorded for a call that ends without a status.
const CANCELED: usize = 1;

pub struct Tracer {
    rate: i64,
    finished: mpsc::Sender<otlp::Span>,
}

impl Tracer {
    /// Starts the span exporter, or returns `None` if tracing is disabled.
    pub fn start(flags: &TracingFlags, tasks: &mut JoinSet<()>) -> Result<Option<Self>, ConfigError> {
        if !flags.enable_distributed_tracing {
            return Ok(None);
        }
        let address = &flags.distributed_tracing_address;
        let channel = kv_client::connect::channel(address, &kv_client::Config::new([address]))?;
        let resource = [
            ("service.name", &flags.distributed_tracing_service_name),
            ("service.instance.id", &flags.distributed_tracing_instance_id),
        ];
        let given = resource.into_iter().filter(|(_, value)| !value.is_empty());
        let (finished, spans) = mpsc::channel(QUEUE);
        tasks.spawn(export(channel, given.map(|(key, value)| otlp::text(key, value)).collect(), spans));
        tracing::info!(address, "distributed tracing enabled");
        Ok(Some(Self { rate: flags.distributed_tracing_sampling_rate, finished }))
    }

    /// Returns the span of a call to `/SERVICE/METHOD`, if it is sampled.
    pub(crate) fn begin(&self, path: &str, headers: &HeaderMap) -> Option<Span> {
        let (trace_id, parent_span_id) = match Parent::of(headers) {
            Some(parent) => parent.is_sampled.then(|| (parent.trace, parent.span.to_be_bytes().into()))?,
            None => (rand::random_range(0..MAX_SAMPLING_RATE) < self.rate)
                .then(|| (rand::random(), Vec::new()))?,
        };
        let name = path.trim_start_matches('/');
        let (service, method) = name.split_once('/')?;
        let attributes = [("rpc.system", "grpc"), ("rpc.service", service), ("rpc.method", method)];
        let span = otlp::Span {
            trace_id: trace_id.to_be_bytes().into(),
            span_id: rand::random_range(1..=u64::MAX).to_be_bytes().into(),
            parent_span_id,
            name: name.to_owned(),
            kind: otlp::SERVER,
            start_nanos: now_nanos(),
            attributes: attributes.map(|(key, value)| otlp::text(key, value)).into(),
            ..otlp::Span::default()
        };
        Some(Span { span, status: AtomicUsize::new(CANCELED), finished: self.finished.clone() })
    }
}

/// A call that is being traced. It ends when it is dropped.
pub(crate) struct Span {
    span: otlp::Span,
    status: AtomicUsize,
    finished: mpsc::Sender<otlp::Span>,
}

impl Span {
    pub(crate) fn set_status(&self, code: usize) {
        self.status.store(code, Ordering::Relaxed);
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let mut span = std::mem::take(&mut self.span);
        let code = *self.status.get_mut();
        span.end_nanos = now_nanos();
        span.attributes.push(otlp::number("rpc.grpc.status_code", code as i64));
        // By OpenTelemetry's conventions, only these gRPC status codes are server errors.
        span.status = matches!(code, 2 | 4 | 12..=15).then_some(otlp::ERROR);
        let _ = self.finished.try_send(span);
    }
}

fn now_nanos() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64
}

/// The caller's span: `00-TRACE-SPAN-FLAGS`.
struct Parent {
    trace: u128,
    span: u64,
    is_sampled: bool,
}

impl Parent {
    fn of(headers: &HeaderMap) -> Option<Self> {
        let mut parts = headers.get("traceparent")?.to_str().ok()?.split('-');
        let mut next =
            |digits| u128::from_str_radix(parts.next().filter(|part| part.len() == digits)?, 16).ok();
        let version = next(2)?;
        let trace = next(32)?;
        let span = next(16)? as u64;
        let flags = next(2)?;
        (version != 0xff && trace != 0 && span != 0).then_some(Self {
            trace,
            span,
            is_sampled: flags & 1 == 1,
        })
    }
}

async fn export(channel: Channel, resource: Vec<otlp::Attribute>, mut finished: mpsc::Receiver<otlp::Span>) {
    let mut is_failing = false;
    loop {
        let mut spans = Vec::new();
        if finished.recv_many(&mut spans, BATCH).await == 0 {
            return;
        }
        let is_behind = spans.len() == BATCH;
        let sent =
            tokio::time::timeout(EXPORT_TIMEOUT, otlp::export(channel.clone(), &resource, spans)).await;
        let error = sent.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("no answer"))).err();
        if let (Some(status), false) = (&error, is_failing) {
            tracing::warn!(error = status.message(), "the trace collector takes no spans; they are dropped");
        }
        is_failing = error.is_some();
        if is_failing || !is_behind {
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

    #[test]
    fn the_caller_decides_before_the_rate() {
        let (finished, mut spans) = mpsc::channel(1);
        for (rate, parent, is_sampled) in [
            (0, String::new(), false),
            (MAX_SAMPLING_RATE, String::new(), true),
            (MAX_SAMPLING_RATE, format!("00-{TRACE}-00000000000000ab-00"), false),
            (0, format!("00-{TRACE}-0000000000000000-01"), false),
            (0, format!("00-{TRACE}-ab-01"), false),
        ] {
            let headers = HeaderMap::from_iter([(
                "traceparent".parse().expect("a name"),
                parent.parse().expect("text"),
            )]);
            drop(Tracer { rate, finished: finished.clone() }.begin("/etcdserverpb.KV/Put", &headers));
            assert_eq!(spans.try_recv().is_ok(), is_sampled, "{rate} {parent}");
        }
    }

    #[test]
    fn a_span_continues_its_callers_trace_and_has_the_status() {
        let (finished, mut spans) = mpsc::channel(1);
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", format!("00-{TRACE}-00000000000000ab-01").parse().expect("text"));
        Tracer { rate: 0, finished }.begin("/etcdserverpb.KV/Put", &headers).expect("sampled").set_status(14);
        let span = spans.try_recv().expect("finished");
        assert_eq!(span.trace_id, u128::from_str_radix(TRACE, 16).expect("hex").to_be_bytes());
        assert_eq!((span.parent_span_id[7], span.name.as_str()), (0xab, "etcdserverpb.KV/Put"));
        assert!(
            span.status == Some(otlp::ERROR)
                && span.attributes.contains(&otlp::number("rpc.grpc.status_code", 14))
        );
    }
}
