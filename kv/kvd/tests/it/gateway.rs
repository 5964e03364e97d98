//! Tests the JSON gateway's streams, WebSockets and headers, and which calls need no token.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
};

use crate::{
    cluster::{text, three},
    kvctl::alone,
    process::{Layout, Member, eventually, has, serves},
    proxies::{TIMEOUT, curl},
};

const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

/// Sends a request and reads the response's headers. Returns the connection and these headers.
fn open(member: &Member, request: &str, headers: &str, body: &str) -> (BufReader<TcpStream>, String) {
    let address = member.client.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set");
    write!(stream, "{request} HTTP/1.1\r\nHost: {address}\r\n{headers}\r\n{body}").expect("sent");
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
    (reader, head)
}

fn watch(member: &Member, headers: &str, body: &str) -> impl Iterator<Item = String> + use<> {
    let headers = format!("{headers}Content-Length: {}\r\n", body.len());
    let lines = open(member, "POST /v3/watch", &headers, body).0.lines().map_while(Result::ok);
    lines.filter(|line| line.starts_with('{'))
}

fn websocket(member: &Member, headers: &str) -> (BufReader<TcpStream>, String) {
    let handshake =
        "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    open(member, "GET /v3/watch", &format!("{handshake}{headers}"), "")
}

/// Sends a short WebSocket frame, and returns the first byte and the text of the next received frame.
fn exchange(socket: &mut BufReader<TcpStream>, first: u8, text: &str) -> (u8, String) {
    let mask = [1, 2, 3, 4];
    let masked = text.bytes().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
    let frame: Vec<u8> = [first, 0x80 | text.len() as u8].into_iter().chain(mask).chain(masked).collect();
    socket.get_mut().write_all(&frame).expect("sent");
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        socket.read_exact(&mut bytes).expect("a frame");
        bytes
    };
    let head = read(2);
    let length = if head[1] == 126 {
        read(2).iter().fold(0, |sum, byte| sum * 256 + *byte as usize)
    } else {
        head[1].into()
    };
    (head[0], String::from_utf8_lossy(&read(length)).into_owned())
}

#[test]
fn streams_take_many_messages_in_a_body_or_a_websocket() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &[]);
    let mut lines = watch(&member, "", &format!("{WATCH}\n{WATCH}{{\"progress_request\":{{}}}}"));
    for expected in [r#""created":true"#, r#""watch_id":"1""#, r#""watch_id":"-1""#] {
        assert!(lines.next().is_some_and(|line| line.contains(expected)), "{expected}");
    }
    assert!(
        curl(&member.client, "/v3/kv/put", &["-d", r#"{"key":"YQ==","value":"YWJj\nZGVm\n"}"#])
            .ends_with("200")
    );
    assert_eq!(lines.take(2).filter(|line| line.contains("YWJjZGVm")).count(), 2);
    assert!(watch(&member, "", &format!("{WATCH}{{x}}")).any(|line| line.contains(r#""grpc_code":3"#)));
    assert!(
        curl(&member.client, "/v3/watch", &["-d", WATCH, "-HGrpc-Timeout: 100m"])
            .contains("deadline exceeded")
    );
    assert_eq!(
        curl(&member.client, "/v3/lease/keepalive", &["-d", r#"{"ID":1} {"ID":2}"#])
            .matches("result")
            .count(),
        2
    );

    let (mut socket, head) = websocket(&member, "");
    assert!(head.contains(" 101 ") && head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
    assert!(exchange(&mut socket, 0x81, WATCH).1.contains(r#""created":true"#));
    assert_eq!(exchange(&mut socket, 0x89, "ping"), (0x8a, "ping".to_owned()));
    assert!(exchange(&mut socket, 0x81, WATCH).1.contains(r#""watch_id":"1""#));
    assert_eq!(exchange(&mut socket, 0x88, "").0, 0x88);
    assert!(websocket(&member, "Origin: http://other.test\r\n").1.contains(" 403 "));
}

#[test]
fn a_client_can_require_a_leader() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_, mut members) = three(dir.path(), &["--election-timeout=500"]);
    members.iter().for_each(|member| serves(&member.client));
    let mut lines = None;
    eventually("a watch begins", TIMEOUT, || {
        let lines = lines.insert(watch(&members[0], "Grpc-Metadata-Hasleader: true\r\n", WATCH));
        lines.next().is_some_and(|line| line.contains("created"))
    });
    members.truncate(1);
    assert!(lines.expect("begun").next().is_some_and(|line| line.contains("no leader")));
    let range = curl(&members[0].client, "/v3/kv/range", &["-d{}", "-HGrpc-Metadata-Hasleader: true"]);
    assert!(range.contains("no leader"), "{range}");
}

#[test]
fn members_and_alarms_are_listed_without_a_token() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    for strict in [true, false] {
        let layout = Layout::new(&strict.to_string(), dir.path());
        let member = alone(&layout, &["--bcrypt-cost=4", &format!("--strict-auth={strict}")]);
        for line in ["user add root:r", "user grant-role root root", "auth enable"] {
            text(&member.client, &line.split(' ').collect::<Vec<_>>());
        }
        for (path, body, is_open) in [
            ("cluster/member/list", "{}", true),
            ("maintenance/alarm", "{}", true),
            ("maintenance/status", "{}", true),
            ("lease/grant", r#"{"TTL":60}"#, !strict),
            ("lease/keepalive", r#"{"ID":1}"#, !strict),
            ("lease/leases", "{}", !strict),
            ("kv/compaction", "{}", !strict),
            ("kv/range", r#"{"key":"YQ=="}"#, false),
            ("maintenance/alarm", r#"{"action":"ACTIVATE","alarm":"NOSPACE"}"#, false),
        ] {
            for token in ["Authorization:", "Authorization: expired"] {
                let answer = curl(&member.client, &format!("/v3/{path}"), &["-d", body, "-H", token]);
                assert_eq!(answer.ends_with("200"), is_open, "{path} {token}: {answer}");
            }
        }
        let login =
            curl(&member.client, "/v3/auth/authenticate", &["-d", r#"{"name":"root","password":"r"}"#]);
        let token = login.rsplit('"').nth(1).expect("a token");
        for header in [format!("Grpc-Metadata-Token: {token}"), format!("Authorization: Bearer {token}")] {
            assert!(curl(&member.client, "/v3/auth/status", &["-d{}", "-H", &header]).ends_with("200"));
        }
        let (mut socket, _) = websocket(&member, &format!("Sec-WebSocket-Protocol: Bearer, {token}\r\n"));
        assert!(!exchange(&mut socket, 0x81, WATCH).1.contains("canceled"));
    }
}
