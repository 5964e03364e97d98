//! Tests how requests are encoded and responses are decoded.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use super::*;

const SIZED: &str = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nabcd";
const CHUNKED: &str =
    "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3;x\r\nabc\r\n1\r\nd\r\n0\r\nA: b\r\n\r\n";

fn body(response: &str, limit: u64) -> io::Result<Vec<u8>> {
    Response::receive(response.as_bytes(), "GET")?.into_bytes(limit)
}

#[test]
fn every_framing_gives_the_body_within_its_limit() {
    for response in [SIZED, CHUNKED, "HTTP/1.0 200 OK\n\nabcd", "HTTP/1.1 101 UPGRADED\r\n\r\nabcd"] {
        assert_eq!(body(response, 4).unwrap(), b"abcd");
        assert_eq!(body(response, 3).unwrap_err().to_string(), "the response is longer than 3 bytes");
    }
    assert_eq!(Response::receive(SIZED.as_bytes(), "HEAD").unwrap().into_bytes(9).unwrap(), b"");
}

#[test]
fn truncated_and_malformed_responses_are_errors() {
    for response in [SIZED, CHUNKED] {
        for end in 0..response.len() {
            assert_eq!(body(&response[..end], 9).unwrap_err().kind(), io::ErrorKind::UnexpectedEof, "{end}");
        }
    }
    for response in
        ["SSH-2.0\r\n\r\n", &"x".repeat(70_000), &SIZED.replace('4', "x"), &CHUNKED.replace('3', "z")]
    {
        assert_eq!(body(response, 9).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}

#[test]
fn a_chunk_is_delivered_before_the_next_one_arrives() {
    let first = CHUNKED.split_inclusive("abc").next().unwrap();
    assert_eq!(Response::receive(first.as_bytes(), "GET").unwrap().read(&mut [0; 9]).unwrap(), 3);
}

#[test]
fn line_breaks_cannot_add_headers() {
    let (client, mut server) = UnixStream::pair().unwrap();
    server.write_all(SIZED.as_bytes()).unwrap();
    let request = Request::new("PUT", "h", "/a b\n").header("connection", "x\r\nY: z");
    assert_eq!(request.send_chunked(client, &mut &b"abc"[..]).unwrap().status, 200);
    let head =
        "PUT /a%20b%0A HTTP/1.1\r\nHost: h\r\nconnection: x  Y: z\r\nTransfer-Encoding: chunked\r\n\r\n";
    assert_eq!(io::read_to_string(server).unwrap(), format!("{head}3\r\nabc\r\n0\r\n\r\n"));
}

#[test]
fn a_silent_server_times_out() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let deadline = Instant::now() + Duration::from_millis(200);
    let response = TcpConnection::connect("127.0.0.1", server.local_addr().unwrap().port(), deadline)
        .and_then(|stream| Request::new("GET", "h", "/").send(stream, &[]));
    assert_eq!(response.err().map(|error| error.kind()), Some(io::ErrorKind::TimedOut));
}
