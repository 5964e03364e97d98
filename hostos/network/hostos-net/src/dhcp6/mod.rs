//! A DHCPv6 client (RFC 8415), for networks whose routers advertise that addresses or name servers come by DHCPv6.
//!
//! It supports one group of addresses, and neither prefix delegation nor authentication.

pub(crate) mod client;
pub(crate) mod message;
pub(crate) mod socket;
