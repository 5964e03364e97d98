//! Tests of forwarding ports, sockets and agent connections to the client.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use crate::server::{Server, output, stdout};

/// Starts a server that sends a line to each client, and returns its port.
fn greeter() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("it is bound").port();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let _ = (&stream).write_all(b"hello\n");
        }
    });
    port
}

fn first_line(stream: impl std::io::Read) -> String {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("it answers");
    line
}

#[test]
fn a_port_and_a_socket_lead_to_the_client() {
    let Some(server) = Server::start() else { return };
    let target = greeter();
    let socket = server.path("home/socket");
    let by_port = format!("0:127.0.0.1:{target}");
    let by_socket = format!("{}:127.0.0.1:{target}", socket.display());
    let mut client = server
        .ssh(&["-R", &by_port, "-R", &by_socket, "-o", "ExitOnForwardFailure=yes"])
        .arg("echo ready; sleep 60")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("ssh starts");
    let message = BufReader::new(client.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    let port = message
        .filter_map(|line| line.strip_prefix("Allocated port ")?.split(' ').next()?.parse::<u16>().ok());
    let port = { port }.next().expect("ssh says which port it got");
    assert_eq!(first_line(client.stdout.take().expect("it is piped")), "ready\n");
    assert_eq!(first_line(TcpStream::connect(("127.0.0.1", port)).expect("it is open")), "hello\n");
    assert_eq!(first_line(UnixStream::connect(&socket).expect("it is open")), "hello\n");
    client.kill().expect("it runs");
    client.wait().expect("it ends");
}

#[test]
fn a_key_may_forbid_forwarding() {
    let Some(server) = Server::start() else { return };
    server.authorize("no-port-forwarding");
    let by_port = format!("0:127.0.0.1:{}", greeter());
    let refused = output(server.ssh(&["-R", &by_port, "-o", "ExitOnForwardFailure=yes"]).arg("true"));
    assert_eq!(refused.status.code(), Some(255), "{refused:?}");
}

#[test]
fn programs_reach_the_clients_agent() {
    let Some(server) = Server::start() else { return };
    let socket = server.path("agent");
    let mut agent = Command::new("ssh-agent").arg("-D").arg("-a").arg(&socket).stdout(Stdio::piped()).spawn();
    let agent = agent.as_mut().expect("ssh-agent is there");
    // ssh-agent prints its socket's path once it is listening.
    first_line(agent.stdout.as_mut().expect("it is piped"));
    let added =
        Command::new("ssh-add").arg("-q").arg(server.path("key")).env("SSH_AUTH_SOCK", &socket).status();
    assert!(added.expect("ssh-add is there").success());
    let text = "ssh-add -L; stat -c %a \"$(dirname $SSH_AUTH_SOCK)\"";
    let keys = stdout(server.ssh(&["-A"]).arg(text).env("SSH_AUTH_SOCK", &socket));
    let words = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    assert_eq!(words(&keys), words(&server.public_key()));
    assert!(keys.ends_with("700\n"), "{keys}");
    agent.kill().expect("it runs");
    agent.wait().expect("it ends");
}
