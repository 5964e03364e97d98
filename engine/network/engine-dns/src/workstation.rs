//! Serves the workstation's names to all clients of QEMU's name server: the machine, the default bridge, and the
//! containers' own resolvers. It uses DNS rather than `/etc/hosts`, so that the names of containers take precedence.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use engine_net::dual_stack::{DnsServer, Interception, Names, PrivateLink, Reverse, Subnet};

/// The key of a special entry, which tells the resolver to serve the workstation's names. No container id can equal
/// this key.
pub(crate) const KEY: &str = "workstation";

/// The addresses of QEMU's user network.
const INTERCEPTION: Interception = Interception {
    server: Ipv4Addr::new(10, 0, 2, 3),
    local: Ipv4Addr::new(10, 0, 2, 15),
    bypass: Ipv4Addr::new(10, 0, 2, 53),
};
/// The address of QEMU's IPv6 name server. If the workstation has only IPv6 name servers, QEMU's IPv4 name server does
/// not work, but this one does.
const SERVER6: Ipv6Addr = Ipv6Addr::new(0xfec0, 0, 0, 0, 0, 0, 0, 3);

/// The name server and the rules that guard QEMU's network. Dropping this value removes both.
pub(crate) struct Served {
    _server: DnsServer,
    _guards: [PrivateLink; 2],
}

/// Starts the name server. Also stops neighbouring hosts from routing into QEMU's network. They could otherwise reach
/// the workstation's loopback, because QEMU forwards datagrams there regardless of their source.
pub(crate) fn serve() -> io::Result<Served> {
    let guard = |subnet| PrivateLink::guard(subnet).map_err(io::Error::other);
    let guards = [guard(Subnet::new(INTERCEPTION.server, 24))?, guard(Subnet::new(SERVER6, 64))?];
    let server = DnsServer::intercept(INTERCEPTION, Arc::new(Workstation))?;
    Ok(Served { _server: server, _guards: guards })
}

struct Workstation;

impl Names for Workstation {
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        hostos_names::workstation::addresses(name)
    }

    fn name_of(&self, _address: IpAddr) -> Reverse {
        Reverse::Foreign
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        // QEMU queries only the workstation's first server of each family.
        let others = engine_net::dual_stack::workstation::network().name_servers;
        [vec![INTERCEPTION.bypass.into()], others, vec![SERVER6.into()]].concat()
    }

    /// Returns the delay before the next upstream server is queried. Clients see only one server and cannot fail over
    /// themselves, so the delay is short enough to reach a third upstream server before they time out.
    fn head_start(&self) -> Duration {
        Duration::from_millis(1500)
    }
}
