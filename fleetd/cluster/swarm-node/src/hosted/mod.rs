//! Manages the files and services that rmachine sets up on a cluster member. fleetd updates them when the machine's
//! role, root certificate, autolock setting or network address changes. Errors include the file's name.
//!
//! Only hosts that rmachine configured are changed. Such a host reports which root CAs it trusts, and the managers
//! allow a role change, a CA rotation or autolock only if that report exists. The host's keys remain PEM files, because
//! kvd and `etcdctl` read them. With autolock, the files are links into `/run`.

pub mod defaults;
pub mod keys;
pub mod own_address;
pub mod services;
pub mod settings;
pub mod stores;
pub mod updates;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::kvd::Ports;

/// Where a machine reaches its own member of the store.
pub const OWN_PORTS: Ports = ports(IpAddr::V4(Ipv4Addr::LOCALHOST));

/// Returns the client and peer addresses on which the store member of the machine at `address` listens.
#[must_use]
pub const fn ports(address: IpAddr) -> Ports {
    Ports { clients: SocketAddr::new(address, 2379), peers: SocketAddr::new(address, 2380) }
}
