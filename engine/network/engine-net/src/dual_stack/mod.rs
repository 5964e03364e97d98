//! Implements IPv4 and IPv6 container networking, including bridges, address allocation, the firewall and DNS.
//!
//! ```text
//! ipam::pick_subnet(&sources, &used, ipv6)              picks a free subnet: 172.17/16 …, then 192.168.0/20 …
//! pool.allocate(endpoint_id, wanted)                    allocates an address; a `Pool` is plain serializable data
//! bridge::ensure(&network)                              ensures that the bridge exists, is up and has its addresses
//! bridge::remove(&network)                              deletes the bridge
//! Netns::create(path)                                   creates a namespace, pinned by a bind mount, with `lo` up
//! Netns::open(path)                                     opens an existing namespace
//! ns.connect(&endpoint, &network, default_routes)       adds a veth pair, addresses and routes in two netlink batches
//! Netns::remove(path)                                   unpins it after the container exits; Linux deletes the veth
//! Firewall::new().set_networks(networks)                atomically replaces one nftables table per address family
//! firewall.change(&closed, &opened)                     removes and adds individual published ports and links
//! load_host_firewall(&ruleset)                          loads the operator's rules into separate tables
//! conntrack::forget(ipv6, is_stale)                     deletes UDP conntrack entries with a stale NAT translation
//! Monitor::new()?.changed().await; firewall.heal()      restores the firewall after another program has flushed it
//! Ports::new().reserve(protocol, ips, range)            reserves a host port, so that no other program can bind it
//! ports.relay(protocol, ip, port, target)               proxies the traffic that the firewall cannot redirect
//! Overlay::create(path, settings)?.update(&topology)    creates a network across machines, with its load balancer
//! Underlay::ensure(path, port)?.set_peers(own, &peers)  sets up the WireGuard device that carries encrypted overlays
//! storage_link::ensure(); set_peers(&peers)             sets up the WireGuard device that carries replicated volumes
//! SenderFilter::install(&filter)                        restricts which hosts may send packets into overlays
//! PrivateLink::guard(subnet)                            stops neighbouring hosts from routing into the subnet
//! PodNetwork::open(dir, exec_root)?.attach(&pod, &ns)   connects a Kubernetes pod through a bridge or CNI plugins
//! Installed::new(name).apply(table)                     installs an nftables table with the caller's own rules
//! DnsServer::start(&ns, Arc<dyn Names>)                 serves DNS on 127.0.0.11:53 inside the namespace
//! DnsServer::intercept(addresses, Arc<dyn Names>)       intercepts host and container queries to the host's DNS server
//! files::{hosts, hostname, Resolver}                    render /etc/hosts, /etc/hostname and /etc/resolv.conf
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
pub mod storage_link;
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
