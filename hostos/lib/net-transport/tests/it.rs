//! Tests of the client and the accept loop, against servers with hand-written responses.

use std::time::Duration;

use bytes::Bytes;
use connection_limit::Limit;
use http::{Request, Response};
use hyper::body::Incoming;
use net_transport::accept::{self, OnStop};
use net_transport::body::{self, BodyError, Lines};
use net_transport::client::{self, Connection, Pool};
use net_transport::dial::{HTTP1, Target};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::{TcpListener, TcpStream};

const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

async fn respond(server: &mut DuplexStream, response: &str) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(server.read_u8().await.expect("a request"));
    }
    server.write_all(response.as_bytes()).await.expect("sent");
}

async fn exchange(response: &str) -> (Response<Incoming>, DuplexStream) {
    let (near, mut far) = tokio::io::duplex(4096);
    let sent = client::exchange(Box::new(near), Request::new(Bytes::new()));
    let (response, ()) = tokio::join!(sent, respond(&mut far, response));
    (response.expect("a response"), far)
}

#[tokio::test]
async fn a_body_is_read_up_to_the_limit() {
    let four = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nabcd";
    assert_eq!(body::read(exchange(four).await.0.into_body(), 4).await.expect("it fits"), "abcd");
    assert!(matches!(body::read(exchange(four).await.0.into_body(), 3).await, Err(BodyError::TooLong)));
    let cut = exchange(&four[..four.len() - 1]).await.0;
    assert!(matches!(body::read(cut.into_body(), 4).await, Err(BodyError::Broken(_))));
}

#[tokio::test]
async fn lines_do_not_depend_on_chunks() {
    let (response, _server) = exchange(&format!("{CHUNKED}3\r\na\nb\r\n4\r\nc\n\nd\r\n0\r\n\r\n")).await;
    let mut lines = Lines::new(response.into_body(), 5);
    for expected in ["a\n", "bc\n", "\n", "d"] {
        assert_eq!(lines.next().await.expect("read").expect("a line"), expected);
    }
    assert!(lines.next().await.expect("read").is_none());

    let (response, _server) = exchange(&format!("{CHUNKED}3\r\nabc\r\n3\r\ndef\r\n")).await;
    assert!(matches!(Lines::new(response.into_body(), 5).next().await, Err(BodyError::TooLong)));
}

#[tokio::test]
async fn an_upgrade_keeps_the_bytes_that_came_with_the_response() {
    let (response, _server) = exchange("HTTP/1.1 101 Switching Protocols\r\nupgrade: tcp\r\n\r\nx").await;
    let mut stream = client::upgrade(response).await.expect("upgraded");
    assert_eq!(stream.read_u8().await.expect("a byte"), b'x');
}

#[tokio::test]
async fn a_pooled_connection_is_taken_only_after_its_response() {
    let pool = Pool::new(1);
    let (near, mut far) = tokio::io::duplex(4096);
    let mut connection = Connection::open(Box::new(near)).await.expect("open");
    let (response, ()) =
        tokio::join!(connection.send(Request::new(body::full(""))), respond(&mut far, CHUNKED));
    pool.put(connection);
    assert!(pool.take().is_none());

    far.write_all(b"0\r\n\r\n").await.expect("sent");
    body::read(response.expect("a response").into_body(), 0).await.expect("its end");
    // On this one thread, the connection's task runs while the test sleeps.
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(pool.take().is_some());
    assert!(pool.take().is_none());
}

#[tokio::test]
async fn connections_end_with_the_loop_or_outlive_it() {
    for (on_stop, outlives) in [(OnStop::Close, false), (OnStop::Finish, true)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address").to_string();
        let echo = |mut stream: TcpStream, _| async move {
            let (mut reader, mut writer) = stream.split();
            let _ = tokio::io::copy(&mut reader, &mut writer).await;
        };
        let accepting = tokio::spawn(async move {
            accept::each(Limit::new("test", 1), on_stop, || listener.accept(), echo).await;
        });
        let target = Target::parse(&address, None, None).expect("an endpoint");
        let mut stream = target.open(HTTP1, Duration::from_secs(30)).await.expect("connected");
        let mut echoes = async || stream.write_u8(7).await.is_ok() && stream.read_u8().await.is_ok();
        assert!(echoes().await);
        accepting.abort();
        assert!(accepting.await.is_err());
        assert_eq!(echoes().await, outlives);
    }
}
