//! Tests that the daemons keep working when clients leak connections, and refuse further connections with an error that
//! names the limit.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use swarm_tests::Lab;

#[test]
fn leaked_connections_leave_the_daemons_their_files() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let engine = node.must("cat /run/docker.pid");
    for pid in [&engine, &node.pids("fleetd")[0]] {
        node.must(&format!("prlimit --pid {pid} --nofile=256:256"));
    }

    let to_swarm_port: Vec<_> =
        node.inside(|| (0..300).map(|_| TcpStream::connect((node.address, 2377)).unwrap()).collect());
    node.wait_for("grep -c -m1 'too many connections for the limit of 256 open files' log", "1");
    node.must("printf a | docker config create written-meanwhile -");
    drop(to_swarm_port);

    let to_engine: Vec<_> = (0..300).map(|_| UnixStream::connect(node.socket()).unwrap()).collect();
    node.wait_for("docker ps 2>&1 | grep -c 'too many connections for the limit of 256 open files'", "1");
    let mut early = &to_engine[0];
    let mut status = [0; 12];
    early
        .write_all(
            b"POST /volumes/create HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}",
        )
        .unwrap();
    early.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 201");
    drop(to_engine);
    node.wait_for("docker run --rm busybox echo recovered", "recovered");
}

#[test]
fn hundreds_of_followed_logs_do_not_hold_up_the_engine() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    node.must("docker run -d --name quiet busybox sh -c 'echo ready; sleep 600'");
    let follow = |_| {
        let mut stream = UnixStream::connect(node.socket()).unwrap();
        stream.write_all(b"GET /containers/quiet/logs?stdout=1&follow=1 HTTP/1.1\r\n\r\n").unwrap();
        stream.read_exact(&mut [0; 12]).unwrap();
        stream
    };
    let _followers: Vec<_> = (0..600).map(follow).collect();
    assert_eq!(node.must("docker logs quiet"), "ready");
}
