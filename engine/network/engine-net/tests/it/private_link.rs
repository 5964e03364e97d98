//! Tests which packets are forwarded into a private link, such as a machine's link to its workstation.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use engine_net::dual_stack::PrivateLink;

use crate::rig::{self, Host, rig};

/// Runs a script in a namespace of the rig.
fn sh(host: &Host, script: &str) {
    let run = || std::process::Command::new("sh").args(["-ec", script]).status();
    assert!(host.namespace.run(run).unwrap().success(), "{script}");
}

/// Returns a script that sets up one end of network `id`. A VXLAN device simulates the network card, because the
/// interface must be neither a bridge nor a veth.
fn link(id: u8, end: u8, remote: impl std::fmt::Display) -> String {
    format!(
        "ip link add card{id} type vxlan id {id} remote {remote} dstport 4789
        cd /proc/sys/net
        for file in ipv4/conf/all/rp_filter ipv4/conf/card{id}/rp_filter ipv6/conf/card{id}/disable_ipv6 \
            ipv6/conf/card{id}/accept_dad; do echo 0 >$file; done
        ip address add 10.200.{id}.{end}/24 dev card{id}
        ip address add fd00:{id}::{end}/64 dev card{id} nodad
        ip link set card{id} up
        "
    )
}

fn socket(host: &Host, address: impl Into<IpAddr>) -> UdpSocket {
    let address = address.into();
    let socket = host.namespace.run(|| UdpSocket::bind((address, 0))).unwrap();
    socket.set_read_timeout(Some(rig::TIMEOUT * 2)).unwrap();
    socket
}

fn arrives(from: &UdpSocket, to: &UdpSocket) -> bool {
    from.send_to(b"x", to.local_addr().unwrap()).unwrap();
    to.recv(&mut [0]).is_ok()
}

#[test]
fn containers_and_replies_get_in_but_no_neighbours_datagram() {
    let Some(rig) = rig() else { return };
    let workstation = rig.container("workstation");
    let neighbour = &rig.world;
    let one = rig.container("one");
    rig::run("sh", &["-ec", &(link(2, 15, workstation.address) + &link(3, 15, neighbour.address))]);
    let route = |to, by| {
        format!(
            "ip route add 10.200.{to}.0/24 via 10.200.{by}.15; ip route add fd00:{to}::/64 via fd00:{by}::15"
        )
    };
    sh(&workstation, &(link(2, 2, rig::gateway(&rig.network).unwrap()) + &route(3, 2)));
    sh(neighbour, &(link(3, 9, rig::HOST) + &route(2, 3)));
    sh(neighbour, "ip address add 10.200.2.7/32 dev card3; ip address add fd00:2::7/128 dev card3 nodad");

    for (prefix, length, container) in
        [("10.200.N.", 24, IpAddr::from(one.address)), ("fd00:N::", 64, one.address6.unwrap().into())]
    {
        let address = |network: &str, host: u8| format!("{}{host}", prefix.replace('N', network));
        let ip = |network, host| address(network, host).parse::<IpAddr>().unwrap();
        let inside = || socket(&workstation, ip("2", 2));
        let outside = || socket(neighbour, ip("3", 9));
        let own = UdpSocket::bind(SocketAddr::new(ip("3", 15), 0)).unwrap();
        own.set_read_timeout(Some(rig::TIMEOUT * 2)).unwrap();
        let forged = socket(neighbour, ip("2", 7));
        assert!(arrives(&outside(), &inside()) && arrives(&forged, &own), "{prefix}: without the rules");

        let _rules = PrivateLink::guard(format!("{}/{length}", address("2", 0)).parse().unwrap()).unwrap();
        assert!(!arrives(&outside(), &inside()), "{prefix}: a neighbour");
        assert!(!arrives(&forged, &own), "{prefix}: a forged source");
        assert!(arrives(&socket(&one, container), &inside()), "{prefix}: a container");
        let client = inside();
        let server = outside();
        assert!(arrives(&client, &server) && arrives(&server, &client), "{prefix}: a reply");
    }
}
