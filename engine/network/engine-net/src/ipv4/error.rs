//! The errors of IPv4 network operations.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use super::known_v4;
use super::subnet::Subnet;
use crate::model::Protocol;
use crate::{NetlinkError, dual_stack};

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
        "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network"
    )]
    NoFreePool,
    #[error("Pool overlaps with other one on this address space")]
    PoolOverlaps,
    #[error("no available IPv4 addresses on this network's address pools: {0}")]
    PoolExhausted(Subnet),
    #[error("Address already in use")]
    AddressTaken(Ipv4Addr),
    #[error("Invalid address {address}: It does not belong to any of this network's subnets")]
    AddressOutside { address: Ipv4Addr },
    #[error("Bind for {ip}:{port} failed: port is already allocated")]
    PortAllocated { ip: IpAddr, port: u16 },
    #[error("listen {protocol} {ip}:{port}: bind: {source}")]
    PortInUse { protocol: Protocol, ip: IpAddr, port: u16, source: io::Error },
    #[error("all ports are allocated")]
    NoFreePort,
}

impl NetError {
    /// Converts an error of the dual-stack API into this type. The operation that failed must have had only IPv4
    /// arguments.
    pub(super) fn narrow(error: dual_stack::NetError) -> Self {
        use dual_stack::NetError as Wide;
        match error {
            Wide::Netlink(error) => Self::Netlink(error),
            Wide::Namespace { path, source } => Self::Namespace { path, source },
            Wide::Sysctl { path, source } => Self::Sysctl { path, source },
            Wide::NoBridge(name) => Self::NoBridge(name),
            Wide::NoInterface(name) => Self::NoInterface(name),
            Wide::BadMac(text) => Self::BadMac(text),
            Wide::NoFreePool { .. } => Self::NoFreePool,
            Wide::PoolOverlaps => Self::PoolOverlaps,
            Wide::PoolExhausted { subnet } => Self::PoolExhausted(Subnet { inner: subnet }),
            Wide::AddressTaken(address) => Self::AddressTaken(known_v4(address)),
            Wide::AddressOutside { address } => Self::AddressOutside { address: known_v4(address) },
            Wide::PortAllocated { ip, port } => Self::PortAllocated { ip, port },
            Wide::PortInUse { protocol, address, cause } => {
                Self::PortInUse { protocol, ip: address.ip(), port: address.port(), source: cause }
            }
            Wide::NoFreePort => Self::NoFreePort,
        }
    }
}
