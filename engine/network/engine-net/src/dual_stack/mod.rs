//! Implements IPv4 and IPv6 container networking, including bridges, address allocation, the firewall and DNS.
//!
//! ```text
//! ipam::pick_subnet(&sources, &used, ipv6)              -> Subnet          172.17/16 … then 192.168.0/20 …
//! pool.allocate(endpoint_id, wanted)                    -> IpAddr          (Pool is plain serde state)
//! bridge::ensure(&network); bridge::remove(&network)    the bridge: there, up, addressed; or gone
//! Netns::create(path) / Netns::open(path)               a namespace pinned by a bind mount, lo up
//! ns.connect(&endpoint, &network, default_routes)       veth, addresses, routes: two system calls
//! Netns::remove(path)                                   after the container's end; its veth goes by itself
//! Firewall::new().set_networks(networks)                one nft table a family, replaced atomically
//! firewall.change(&closed, &opened)                     published ports and links, one by one
//! load_host_firewall(&ruleset)                          the operator's rules, in tables of their own
//! conntrack::forget(ipv6, is_stale)                     connections that would keep an old translation
//! Monitor::new()?.changed().await; firewall.heal()      restores it after a flush from outside
//! Ports::new().reserve(protocol, ips, range)            holds the host port against other programs
//! ports.relay(protocol, ip, port, target)               serves clients that the firewall cannot redirect
//! Overlay::create(path, settings)?.update(&topology)    a network across machines, with its load balancer
//! Underlay::ensure(path, port)?.set_peers(own, &peers)  WireGuard, below the overlays that are encrypted
//! SenderFilter::install()                               which hosts may send into overlays
//! PrivateLink::guard(subnet)                            no neighbour is forwarded into it
//! PodNetwork::open(dir, exec_root)?.attach(&pod, &ns)   Kubernetes pods, on a bridge or through CNI plugins
//! Installed::new(name).apply(table)                     a table of the caller's own rules
//! DnsServer::start(&ns, Arc<dyn Names>)                 127.0.0.11:53 inside the namespace
//! DnsServer::intercept(addresses, Arc<dyn Names>)       the host's name server, for the host and its containers
//! files::{hosts, hostname, Resolver}                    contents of the three files
//! ```
//!
//! Except for [`pods`], this module has no state: `engined` stores the values of [`model`] and passes them in. All
//! calls are blocking, except those of the resolver and the monitor. They take at most a millisecond, but `disconnect`
//! and bridge removal take longer. Host-side calls act in the network namespace of the calling thread.

pub mod bridge;
pub mod conntrack;
mod dns;
mod error;
pub mod files;
pub mod ipam;
mod mac;
pub mod model;
mod netlink;
mod netns;
mod nft;
pub mod overlay;
pub mod pods;
mod ports;
mod readiness;
mod relay;
mod route;
pub mod subnet;
pub mod workstation;

pub use dns::{DnsServer, Interception, Names, Reverse, zone};
pub use error::NetError;
pub use mac::{address_by_mac, mac_of};
pub use netlink::NetlinkError;
pub use netns::Netns;
pub use nft::{
    Firewall, Monitor, Openings, PrivateLink, Rules, TABLE, USER_CHAIN, load_host_firewall, table,
};
pub use ports::{Ports, has_ipv6};
pub use subnet::Subnet;
