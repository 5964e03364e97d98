//! Tests log rotation, and the `syslog` driver with servers that work, start late or do not read. The `journald` driver
//! is not tested here, because it needs a booted machine.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::engine::{self, Engine};

/// A script that prints what it receives on a UDP port, and then what it receives on a TCP port.
const SERVER: &str = "
import socket
socket.setdefaulttimeout(30)
udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind(('127.0.0.1', 514))
tcp = socket.create_server(('127.0.0.1', 601))
print(flush=True)
print(udp.recv(999).decode() + tcp.accept()[0].makefile().read(), end='')";

#[test]
fn a_follower_reads_through_the_rotation_of_a_single_file() {
    if let Err(reason) = engine::needs(&["busybox", "nsenter"]) {
        return must_run::skip(&reason);
    }
    let engine = Engine::start(Path::new(env!("CARGO_BIN_EXE_engined"))).unwrap();
    engine.import_busybox().unwrap();
    let count = engine.must(
        "id=$(docker run -d --log-opt max-size=1k busybox sh -c 'trap \"seq 20; exit\" USR1; echo up; sleep 60 & wait')
         docker logs -f $id | { read -r _; docker kill -s USR1 $id >/dev/null; wc -l; }",
    );
    assert_eq!(count, "20");
}

#[test]
fn syslog_gets_every_line_and_holds_no_container_up() {
    if let Err(reason) = engine::needs(&["busybox", "nsenter", "python3"]) {
        return must_run::skip(&reason);
    }
    let mut engine = Engine::start(Path::new(env!("CARGO_BIN_EXE_engined"))).unwrap();
    engine.import_busybox().unwrap();
    assert_eq!(engine.must("docker info -f '{{.Plugins.Log}}'"), "[journald json-file local syslog]");
    let run = "docker run --log-driver syslog --log-opt tag={{.Name}} --log-opt syslog-address";

    let mut server = engine.inside("python3").args(["-c", SERVER]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines().map(Result::unwrap);
    lines.next();
    engine.must(&format!(
        "{run}=udp://127.0.0.1 --log-opt syslog-facility=local0 --name udp --rm busybox echo one"
    ));
    engine.must(&format!(
        "{run}=tcp://localhost:601 --log-opt syslog-format=rfc5424 --name tcp busybox sh -c 'echo two >&2'"
    ));
    let lines: Vec<String> = lines.collect();
    assert!(server.wait().unwrap().success(), "{}", engine.log());
    assert!(
        lines[0].starts_with("<134>") && lines[0].contains(" udp[") && lines[0].ends_with("]: one"),
        "{lines:?}"
    );
    assert!(lines[1].starts_with("<27>1 20") && lines[1].ends_with(" tcp - two"), "{lines:?}");
    assert_eq!(engine.must("docker logs tcp 2>&1"), "two");

    // The server is away during the first run, and does not read during the second. The files rotate meanwhile.
    let socket = engine.socket().with_file_name("syslog");
    let options =
        format!("unix://{} --log-opt cache-max-size=200k --log-opt cache-max-file=20", socket.display());
    engine.must(&format!("{run}={options} --name late busybox seq 10000"));
    let listener = UnixListener::bind(&socket).unwrap();
    assert_eq!(engine.must("docker start -a late | wc -l"), "10000");
    assert_eq!(engine.must("docker logs late | wc -l"), "20000");
    engine.kill();
    rustix::net::sockopt::set_socket_timeout(
        &listener,
        rustix::net::sockopt::Timeout::Recv,
        Some(Duration::from_secs(20)),
    )
    .unwrap();
    for _run in 0..2 {
        let lines = BufReader::new(listener.accept().unwrap().0).lines().map(Result::unwrap);
        let numbers: Vec<u32> = lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
        assert!(numbers.iter().copied().eq(1..=10_000), "{} lines\n{}", numbers.len(), engine.log());
    }
}
