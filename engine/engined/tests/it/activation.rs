//! Tests socket activation and the notifications that the engine sends to its service manager.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// An engine with nothing but its sockets: no network, no containers.
struct Service {
    dir: tempfile::TempDir,
    child: Child,
    reports: UnixDatagram,
}

/// Starts the engine in a network namespace of its own, with `socket` as descriptor 3.
fn start(socket: OwnedFd, flags: &[&str]) -> Service {
    let dir = tempfile::tempdir().expect("a directory");
    let at = |name: &str| dir.path().join(name);
    let reports = UnixDatagram::bind(at("notify")).expect("a socket");
    reports.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
    std::fs::write(at("daemon.json"), "{}").expect("it is ours");
    let child = Command::new("unshare")
        .args(["-n", "-m", "--propagation", "private", "sh", "-c"])
        .arg("exec 3<&0 </dev/null; LISTEN_PID=$$ LISTEN_FDS=1 exec \"$@\"")
        .arg("sh")
        .arg(env!("CARGO_BIN_EXE_engined"))
        .arg(format!("--data-root={}", at("root").display()))
        .arg(format!("--exec-root={}", at("exec").display()))
        .arg(format!("--pidfile={}", at("pid").display()))
        .arg(format!("--config-file={}", at("daemon.json").display()))
        .args(["--bridge=none", "--iptables=false", "--ip-forward=false"])
        .args(flags)
        .env("NOTIFY_SOCKET", at("notify"))
        .stdin(Stdio::from(socket))
        .stderr(std::fs::File::create(at("log")).expect("it is ours"))
        .spawn()
        .expect("unshare runs");
    Service { dir, child, reports }
}

impl Service {
    fn report(&self) -> String {
        let mut buffer = [0; 256];
        let length =
            self.reports.recv(&mut buffer).unwrap_or_else(|e| panic!("no report: {e}\n{}", self.log()));
        String::from_utf8_lossy(&buffer[..length]).trim().to_owned()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    fn terminate(&mut self) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.child.id()).expect("a pid fits"));
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("it is ours");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn ping(mut stream: impl Read + Write) -> String {
    stream.write_all(b"GET /_ping HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").expect("it is served");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it is answered");
    answer
}

/// Simulates a `docker-tcp.socket` unit that passes a TCP socket to the engine's usual service. The engine must serve
/// that socket in addition to its configured `--host`.
#[test]
fn a_socket_unit_alone_is_enough() {
    if !test_kit::can_unshare(&["-n", "-m"]) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let own = dir.path().join("own.sock");
    let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
    let early = TcpStream::connect(socket.local_addr().expect("it is bound")).expect("it listens");
    let service = start(socket.into(), &[&format!("--host=unix://{}", own.display())]);
    assert!(ping(early).ends_with("OK"), "{}", service.log());
    assert!(ping(UnixStream::connect(&own).expect("it is the engine's")).ends_with("OK"));
}

/// Simulates Docker's `docker.socket` unit, which has already bound the path that the engine's `--host` names. The
/// engine must serve the inherited socket.
#[test]
fn a_path_that_is_taken_by_the_service_manager_is_served() {
    if !test_kit::can_unshare(&["-n", "-m"]) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("docker.sock");
    let socket = UnixListener::bind(&path).expect("it is ours");
    let service = start(socket.into(), &[&format!("--host=unix://{}", path.display())]);
    let client = UnixStream::connect(&path).expect("it listens");
    assert!(ping(client).ends_with("OK"), "{}", service.log());
}

#[test]
fn named_sockets_are_served_and_both_ends_are_reported() {
    if !test_kit::can_unshare(&["-n", "-m"]) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("docker.sock");
    let socket = UnixListener::bind(&path).expect("it is ours");
    // Clients may come before the engine.
    let early = UnixStream::connect(&path).expect("it listens");
    // These are the flags with which Docker's own unit starts dockerd.
    let mut service = start(socket.into(), &["--host=fd://", "--containerd=/run/containerd/containerd.sock"]);
    assert!(ping(early).ends_with("OK"));
    assert_eq!(service.report(), "READY=1");
    service.terminate();
    assert_eq!(service.report(), "STOPPING=1");
    let ended = service.child.wait().expect("it is ours");
    assert!(ended.success(), "{}", service.log());
    assert!(Path::new(&path).exists(), "the socket is the service manager's");
}
