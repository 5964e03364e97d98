//! Tests a member's traces and profiles.

use std::sync::mpsc;

use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};

use crate::{
    cluster::text,
    kvctl::alone,
    process::{Layout, has},
    proxies::{TIMEOUT, curl},
    sandbox::block_on,
};

/// Starts a fake collector for one gRPC connection. Returns its address and a channel with each call's path and body.
fn collector() -> (String, mpsc::Receiver<String>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let (sender, calls) = mpsc::channel();
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let sender = sender.clone();
        async move {
            let path = request.uri().path().to_owned();
            let body = request.into_body().collect().await?.to_bytes();
            let _ = sender.send(path + &String::from_utf8_lossy(&body));
            Ok::<_, hyper::Error>(http::Response::new(Empty::<bytes::Bytes>::new()))
        }
    });
    std::thread::spawn(move || {
        let (stream, _) = listener.accept().expect("the member connects");
        stream.set_nonblocking(true).expect("a socket");
        block_on(async {
            let stream = TokioIo::new(tokio::net::TcpStream::from_std(stream).expect("a socket"));
            hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .serve_connection(stream, service)
                .await
        })
    });
    (address, calls)
}

#[test]
fn spans_reach_the_collector_and_profiles_are_served_on_request() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (address, calls) = collector();
    let flags = [
        "--experimental-enable-distributed-tracing",
        "--experimental-distributed-tracing-sampling-rate=1000000",
        "--distributed-tracing-instance-id=kv-seven",
        "--distributed-tracing-address",
        &address,
        "--enable-pprof",
        "--discovery-password=secret",
    ];
    let member = alone(&Layout::new("one", dir.path()), &flags);
    text(&member.client, &["put", "k", "confidential"]);
    let export = std::iter::from_fn(|| calls.recv_timeout(TIMEOUT).ok())
        .find(|call| call.contains("etcdserverpb.KV/Put"));
    let export = export.expect("a span of the put");
    assert!(export.starts_with("/opentelemetry.proto.collector.trace.v1.TraceService/Export"));
    assert!(export.contains("kv-seven") && !export.contains("confidential"), "{export}");

    assert!(curl(&member.client, "/debug/pprof/heap?debug=1", &[]).contains("bytes heap and stacks"));
    assert!(curl(&member.client, "/debug/pprof/profile?seconds=0", &[]).ends_with("400"));
    for path in ["/debug/pprof/cmdline", "/debug/vars"] {
        assert!(curl(&member.client, path, &[]).contains("--discovery-password=***"), "{path}");
    }
    let plain = alone(&Layout::new("plain", dir.path()), &[]);
    assert!(curl(&plain.client, "/debug/pprof/", &[]).ends_with("404"));
}
