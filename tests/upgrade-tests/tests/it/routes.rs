//! Tests that every recorded route still has a handler. Each daemon's transcript tests check the responses.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

use fleet_testbed::eventually;
use upgrade_tests::{Daemon, Machine, TIMEOUT, current_build, isolate, released_by, store_member};

/// The releases whose routes were recorded.
const RELEASES: [&str; 3] = ["099d3b7", "25b80520", "2ee22a2e"];

#[test]
fn every_released_route_is_served() {
    let Some(dir) = isolate() else { return };
    let _store = store_member(&current_build(), &dir.path().join("store"), 1, 1);
    let machine = Machine::boot(&current_build(), "m1", "", 1);
    eventually("the store answers", TIMEOUT, || !machine.list("machines", "machines").is_empty());
    std::fs::write("/run/daemon.json", "{}").unwrap();
    let mut engined = Command::new(current_build().join("engined"));
    engined.args(["-H=unix:///run/engine.sock", "--exec-root=/run/engine", "--config-file=/run/daemon.json"]);
    engined.arg("--data-root").arg(dir.path().join("engine"));
    let engine_socket = Path::new("/run/engine.sock");
    let _engine = Daemon::start(&mut engined, dir.path().join("engine.log")).listening_on(engine_socket);

    let is_missing = |route: &&str| {
        let (daemon, request) = route.split_once(' ').unwrap();
        if daemon == "kvd" {
            let stream = TcpStream::connect("127.0.0.1:2379").unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            return has_no_handler(stream, request);
        }
        let socket = if daemon == "fleetd" { machine.socket.as_path() } else { engine_socket };
        let stream = UnixStream::connect(socket).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        has_no_handler(stream, request)
    };
    for unknown in [
        "engined POST /containers/x/y",
        "kvd POST /v3/kv/y",
        "kvd GET /y",
        "fleetd GET /fleet/v1/y",
        "fleetd GET /fleet/v1/updates/y",
    ] {
        assert!(is_missing(&unknown), "{unknown} counts as served");
    }
    for release in RELEASES {
        let routes = std::fs::read_to_string(released_by(release, "routes.txt")).unwrap();
        let missing: Vec<&str> =
            routes.lines().filter(|line| !line.starts_with('#')).filter(is_missing).collect();
        assert!(missing.is_empty(), "release {release} served {missing:#?}");
    }
}

/// Returns whether the server has no handler for this request. It sends a body that is not JSON, so that a handler
/// rejects the request instead of acting or waiting.
fn has_no_handler(mut stream: impl Read + Write, request: &str) -> bool {
    let headers = "Host: test\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 2";
    stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n]\n").as_bytes()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap_or_else(|error| panic!("{request}: {error}"));
    if !status.ends_with(b"404") {
        return status.ends_with(b"405");
    }
    // A handler's 404 names the object that is missing.
    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap_or_else(|error| panic!("{request}: {error}"));
    let (_, body) = rest.split_once("\r\n\r\n").unwrap();
    ["page not found", "Not Found", "no such route", r#"{"code":404}"#]
        .iter()
        .any(|generic| body.contains(generic))
}
