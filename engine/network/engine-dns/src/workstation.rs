//! The workstation's names for all that query QEMU's name server: the machine, the default bridge, and the containers'
//! own resolvers. They come by DNS rather than in `/etc/hosts`, so that the names of containers take precedence.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use engine_net::dual_stack::{DnsServer, Interception, Names, PrivateLink, Reverse, Subnet};

/// The key of the entry that requests it. It is no container's id.
pub(crate) const KEY: &str = "workstation";

/// The addresses of QEMU's user network.
const INTERCEPTION: Interception = Interception {
    server: Ipv4Addr::new(10, 0, 2, 3),
    local: Ipv4Addr::new(10, 0, 2, 15),
    bypass: Ipv4Addr::new(10, 0, 2, 53),
};
/// QEMU's other name server, the only one that works if the workstation's are all IPv6.
const SERVER6: Ipv6Addr = Ipv6Addr::new(0xfec0, 0, 0, 0, 0, 0, 0, 3);

/// Both end when this is dropped.
pub(crate) struct Served {
    _server: DnsServer,
    _guards: [PrivateLink; 2],
}

/// Also closes QEMU's network to neighbours: QEMU passes a datagram from any source on to the workstation's loopback.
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

    /// Clients see one server, so a third must get its turn before they give up.
    fn head_start(&self) -> Duration {
        Duration::from_millis(1500)
    }
}
