//! Tests which clients reach the name server that intercepts the host's queries.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;

use engine_net::dual_stack::{DnsServer, Interception};

use crate::Fixed;
use crate::rig::{self, rig};

/// Checks only which clients can connect. The server's task need not run for that, because the kernel itself accepts
/// connections to a listening socket.
#[tokio::test]
async fn the_host_and_its_containers_do_but_no_neighbour() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    let [server, local, bypass] = [3, 15, 53].map(|last| Ipv4Addr::new(10, 200, 2, last));
    rig::run("ip", &["link", "add", "own0", "up", "type", "veth", "peer", "name", "own1"]);
    rig::run("ip", &["addr", "add", "10.200.2.15/24", "dev", "own0"]);
    let _server = DnsServer::intercept(
        Interception { server, local, bypass },
        Arc::new(Fixed { upstreams: Vec::new() }),
    )
    .unwrap();
    let listed = Command::new("ss").args(["-Hltn", "src", "10.200.2.15"]).output().unwrap().stdout;
    let listener = String::from_utf8(listed).unwrap().split_whitespace().nth(3).unwrap().parse().unwrap();

    let connect = |to| std::net::TcpStream::connect_timeout(&to, rig::TIMEOUT);
    connect((server, 53).into()).expect("the host");
    one.namespace.run(|| connect((server, 53).into())).expect("a container");
    for to in [(server, 53).into(), listener] {
        assert!(rig.world.namespace.run(|| connect(to)).is_err(), "a neighbour reaches {to}");
    }
    let other = std::net::TcpListener::bind((local, 0)).unwrap();
    rig.world.namespace.run(|| connect(other.local_addr()?)).expect("the neighbour has a route");
}
