//! Container networks: bridges, addresses, the firewall, names.
//!
//! [`dual_stack`] is the implementation, for IPv4 and IPv6, and what the engine uses. The items at the top of the
//! crate are its IPv4 API: the same operations with `Ipv4Addr` in their signatures, which do not change.

pub mod dual_stack;
mod ipv4;

pub use dual_stack::{Monitor, NetlinkError, Reverse, TABLE, USER_CHAIN};
pub use ipv4::dns::{DnsServer, Names};
pub use ipv4::error::NetError;
pub use ipv4::firewall::{Firewall, Rules};
pub use ipv4::netns::Netns;
pub use ipv4::ports::Ports;
pub use ipv4::subnet::Subnet;
pub use ipv4::{bridge, files, ipam, mac_of, model, subnet};
