//! Implements container networking, including bridges, address allocation, the firewall and DNS.
//!
//! [`dual_stack`] is the implementation, for IPv4 and IPv6, and what the engine uses. The items at the top of the
//! crate are the IPv4 API of earlier releases, deprecated and hidden.

pub mod dual_stack;
#[deprecated(note = "use `engine_net::dual_stack`")]
mod ipv4;

#[doc(hidden)]
pub use dual_stack::{Monitor, NetlinkError, Reverse, TABLE, USER_CHAIN};
#[doc(hidden)]
#[allow(deprecated, reason = "their public paths")]
pub use ipv4::{
    bridge,
    dns::{DnsServer, Names},
    error::NetError,
    files,
    firewall::{Firewall, Rules},
    ipam, mac_of, model,
    netns::Netns,
    ports::Ports,
    subnet,
    subnet::Subnet,
};
