//! The errors of network operations.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use crate::dual_stack::Subnet;
use crate::dual_stack::model::Protocol;
use crate::dual_stack::netlink::NetlinkError;

#[derive(Debug, thiserror::Error)]
pub enum NetError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error("network namespace {path}")]
    Namespace {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot set {path}")]
    Sysctl {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("bridge {0} does not exist; create it, or start the engine without --bridge")]
    NoBridge(String),
    #[error("no interface {0}")]
    NoInterface(String),
    #[error("invalid MAC address {0}")]
    BadMac(String),
    #[error(
        "could not find an available, non-overlapping {family} address pool among the defaults to assign to the network"
    )]
    NoFreePool { family: &'static str },
    #[error("Pool overlaps with other one on this address space")]
    PoolOverlaps,
    #[error("no available {family} addresses on this network's address pools: {subnet}", family = if .subnet.is_ipv6() { "IPv6" } else { "IPv4" })]
    PoolExhausted { subnet: Subnet },
    #[error("Address already in use")]
    AddressTaken(IpAddr),
    #[error("Invalid address {address}: It does not belong to any of this network's subnets")]
    AddressOutside { address: IpAddr },
    #[error("Bind for {ip}:{port} failed: port is already allocated")]
    PortAllocated { ip: IpAddr, port: u16 },
    /// A host port could not be bound. The message matches Docker's, because programs search for that text. `cause` is
    /// part of the message, so it is not marked `#[source]`.
    #[error("Error starting userland proxy: listen {protocol}{family} {address}: bind: {reason}", family = if .address.is_ipv4() { 4 } else { 6 }, reason = reason(.cause))]
    PortInUse { protocol: Protocol, address: SocketAddr, cause: io::Error },
    #[error("all ports are allocated")]
    NoFreePort,
}

/// The kernel's reason as Go prints it: in lower case and without its number.
fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map(|first| first.to_ascii_lowercase().to_string() + letters.as_str()).unwrap_or_default()
}

impl From<NetError> for engine_types::Error {
    fn from(error: NetError) -> Self {
        let text = engine_types::error::chain(&error);
        match error {
            NetError::PoolOverlaps | NetError::AddressTaken(_) | NetError::NoFreePool { .. } => {
                Self::forbidden(text)
            }
            NetError::AddressOutside { .. } => Self::bad(text),
            _ => Self::internal(text),
        }
    }
}
