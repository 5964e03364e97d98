//! Tests which requests delay the engine's shutdown.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use crate::engine::Engine;
use crate::killed::set_up;

/// Stops the engine once it has begun to answer `requests`, and returns whether the shutdown was delayed for the full
/// timeout.
fn is_held_up_by(engine: &mut Engine, requests: &[&str]) -> bool {
    let send = |request| {
        let mut stream = UnixStream::connect(engine.socket()).unwrap();
        write!(stream, "{request} HTTP/1.1\r\nHost: engine\r\n\r\n").unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream
    };
    let _open: Vec<_> = requests.iter().map(send).collect();
    engine.end_program();
    engine.log().contains("are cut off")
}

#[test]
fn it_waits_for_requests_and_not_for_idle_connections_or_events() {
    let Some(mut engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must("docker create --name job busybox true");
    assert!(!is_held_up_by(&mut engine, &["GET /_ping", "GET /v1.41/events"]));
    engine.start_again().unwrap();
    assert!(is_held_up_by(&mut engine, &["POST /containers/job/wait?condition=next-exit"]));
}
