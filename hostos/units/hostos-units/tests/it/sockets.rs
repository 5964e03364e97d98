//! Tests of the addresses that socket units listen on.

use std::io::Read as _;
use std::net::TcpStream;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::time::{Duration, Instant};

use crate::world::World;

const GREETER: &str = "[Service]\nStandardInput=socket\nExecStart=/bin/echo hello\n";

#[test]
fn a_socket_may_have_an_abstract_name() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let world = World::with_directory(&cgroup.path().join("none"), &[]);
    let name = format!("units-test-{}", std::process::id());
    world.write_unit("greeter.socket", &format!("[Socket]\nListenStream=@{name}\nAccept=yes\n"));
    world.write_unit("greeter@.service", GREETER);
    assert_eq!(world.systemctl(&["start", "greeter.socket"]).0, 0);
    let address = SocketAddr::from_abstract_name(&name).expect("a name");
    let mut text = String::new();
    let mut stream = UnixStream::connect_addr(&address).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a deadline");
    stream.read_to_string(&mut text).expect("it answers");
    assert_eq!(text, "hello\n");

    // The client of an instance that does not start is not left waiting.
    world.write_unit("greeter@.service", &format!("[Unit]\nConditionPathExists=/none\n{GREETER}"));
    assert_eq!(world.systemctl(&["daemon-reload"]).0, 0);
    let mut stream = UnixStream::connect_addr(&address).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a deadline");
    assert_eq!(stream.read_to_string(&mut text).expect("it is closed"), 0);
}

/// Simulates a kernel without IPv6. The supervisor under test runs inside a second supervisor, which forbids it to
/// create IPv6 sockets.
#[test]
fn a_bare_port_is_open_where_there_is_no_ipv6() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let outer = World::with_directory(&cgroup.path().join("none"), &[]);
    let below = cgroup.path().join("inner");
    std::fs::create_dir_all(below.join("units")).expect("a directory");
    let port = test_kit::free_port();
    std::fs::write(
        below.join("units/greeter.socket"),
        format!("[Socket]\nListenStream={port}\nAccept=yes\n"),
    )
    .expect("a file");
    std::fs::write(below.join("units/greeter@.service"), GREETER).expect("a file");
    outer.write_unit(
        "inner.service",
        &format!(
            "[Service]\nRestrictAddressFamilies=AF_UNIX AF_INET\nExecStart={} --below {} --start greeter.socket\n",
            env!("CARGO_BIN_EXE_hostos-units"),
            below.display()
        ),
    );
    assert_eq!(outer.systemctl(&["start", "inner.service"]).0, 0);
    let begin = Instant::now();
    let mut stream = loop {
        match TcpStream::connect(("127.0.0.1", port)) {
            Ok(stream) => break stream,
            Err(error) => assert!(
                begin.elapsed() < Duration::from_secs(10),
                "{error}: {}",
                outer.log_of("inner.service")
            ),
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let mut text = String::new();
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a deadline");
    stream.read_to_string(&mut text).expect("it answers");
    assert_eq!(text, "hello\n");
}
