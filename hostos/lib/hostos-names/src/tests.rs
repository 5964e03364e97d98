//! Lookups against name servers on loopback, whose responses are written byte by byte.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::thread;

use super::*;

/// Starts a name server. Its UDP responses pass through `tamper`, and its TCP responses are correct.
fn server(tamper: fn(Vec<u8>) -> Vec<Vec<u8>>) -> SocketAddr {
    let bind = |_| {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        Some((UdpSocket::bind(tcp.local_addr().unwrap()).ok()?, tcp))
    };
    let (udp, tcp) = (0..10).find_map(bind).unwrap();
    let address = udp.local_addr().unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = udp.recv_from(&mut query) {
            for datagram in tamper(respond(&query[..length])) {
                udp.send_to(&datagram, client).unwrap();
            }
        }
    });
    thread::spawn(move || {
        for mut stream in tcp.incoming().flatten() {
            let mut query = [0; 512];
            let length = stream.read(&mut query).unwrap();
            let response = respond(&query[2..length]);
            stream.write_all(&[&[0, response.len() as u8], &response[..]].concat()).unwrap();
        }
    });
    address
}

/// Answers a query for `web.dev.corp`, which is an alias with an IPv4 address and has an SRV record.
fn respond(query: &[u8]) -> Vec<u8> {
    let records: &[(u8, &[u8])] = match query[12..].strip_prefix(b"\x03web\x03dev\x04corp\0\0") {
        Some([1, ..]) => &[(5, &[0xc0, 16]), (1, &[10, 0, 0, 1])],
        Some([33, ..]) => &[(33, &[0, 1, 0, 2, 9, 75, 1, b'a', 0xc0, 16])],
        _ => &[],
    };
    let mut response = query.to_vec();
    response[2] = 0x81;
    response[7] = records.len() as u8;
    for (kind, data) in records {
        response.extend([0xc0, 12, 0, *kind, 0, 1, 0, 0, 0, 9, 0, data.len() as u8]);
        response.extend(*data);
    }
    response
}

fn config(servers: &[SocketAddr]) -> ResolvConf {
    let mut config = ResolvConf::parse("search corp\noptions timeout:1 attempts:5", |_| None);
    config.servers = servers.to_vec();
    config
}

fn resolve(servers: &[SocketAddr], name: &str) -> String {
    let found = search::addresses(&config(servers), name, Instant::now() + TIMEOUT);
    found.map_or_else(|error| error.to_string(), |addresses| format!("{addresses:?}"))
}

#[test]
fn search_domains_apply_unless_the_name_is_absolute() {
    let server = server(|response| vec![response]);
    assert_eq!(resolve(&[server], "web.dev"), "[10.0.0.1]");
    for name in ["web.dev.", "other", "a..b", ""] {
        assert_eq!(resolve(&[server], name), format!("lookup {name} on {server}: no such host"));
    }
}

#[test]
fn a_truncated_response_is_fetched_over_tcp() {
    let server = server(|mut response| {
        response[2] |= 2;
        vec![response[..30].to_vec()]
    });
    assert_eq!(resolve(&[server], "web.dev.corp"), "[10.0.0.1]");
}

#[test]
fn responses_with_another_id_or_question_are_ignored() {
    let server = server(|response| {
        let wrong = |at: usize| {
            let mut wrong = response.clone();
            wrong[at] ^= 1;
            *wrong.last_mut().unwrap() = 66;
            wrong
        };
        vec![vec![1], wrong(0), wrong(13), response]
    });
    assert_eq!(resolve(&[server], "web.dev.corp"), "[10.0.0.1]");
}

#[test]
fn silent_and_failing_servers_are_passed_over() {
    let failing = server(|response| vec![[&response[..3], &[2], &[0; 8]].concat()]);
    assert_eq!(resolve(&[failing], "x"), format!("lookup x on {failing}: server misbehaving"));
    let servers = [server(|_| vec![]), failing, server(|response| vec![response])];
    assert_eq!(resolve(&servers, "web.dev.corp"), "[10.0.0.1]");
}

#[test]
fn the_deadline_ends_a_lookup() {
    let start = Instant::now();
    let error = search::addresses(&config(&[server(|_| vec![])]), "x", start + Duration::from_millis(50));
    assert_eq!(error.unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert!(start.elapsed() < Duration::from_secs(8), "all attempts take ten seconds");
}

#[test]
fn the_target_of_a_service_may_be_compressed() {
    let found =
        search::services(&config(&[server(|response| vec![response])]), "web.dev", Instant::now() + TIMEOUT);
    assert_eq!(found.unwrap(), [Service { priority: 1, weight: 2, port: 2379, host: "a.dev.corp".into() }]);
}

#[test]
fn local_names_need_no_server() {
    let find =
        |name| format!("{:?}", local_addresses("::2 kv\n# 10.9.9.9 kv\n10.0.0.1\tx kv # note\n", name));
    assert_eq!(find("KV."), "Some([10.0.0.1, ::2])");
    assert_eq!(find("app.localhost"), "Some([127.0.0.1, ::1])");
    assert_eq!(find("note"), "None");
    assert_eq!(without_dns("[::1]"), Some(vec![Ipv6Addr::LOCALHOST.into()]));
}
