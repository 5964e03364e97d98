//! Manages the bridge interfaces on the host.

use std::net::Ipv4Addr;

use super::subnet::Subnet;
use super::v4;
use crate::NetError;
use crate::dual_stack::bridge;
use crate::model::Network;

/// Ensures that the network's bridge exists, is up and has the gateway's address.
pub fn ensure(network: &Network) -> Result<(), NetError> {
    bridge::ensure(&network.widen()).map_err(NetError::narrow)
}

/// Deletes the network's bridge, if it is ours and still there.
pub fn remove(network: &Network) -> Result<(), NetError> {
    bridge::remove(&network.widen()).map_err(NetError::narrow)
}

/// Returns the IPv4 addresses and prefix lengths of an existing bridge, for the engine's `-b` (`--bridge`) option.
pub fn addresses(name: &str) -> Result<Vec<(Ipv4Addr, u8)>, NetError> {
    let all = bridge::addresses(name).map_err(NetError::narrow)?;
    Ok(all.into_iter().filter_map(|(address, prefix)| Some((v4(address)?, prefix))).collect())
}

/// Returns the IPv4 subnets that this host has routes to, which a new network must not overlap.
pub fn used_subnets() -> Result<Vec<Subnet>, NetError> {
    let all = bridge::used_subnets().map_err(NetError::narrow)?;
    Ok(all.into_iter().filter(|subnet| !subnet.is_ipv6()).map(|inner| Subnet { inner }).collect())
}

/// Enables IPv4 forwarding, for `--ip-forward`.
pub fn enable_forwarding() -> Result<(), NetError> {
    bridge::enable_forwarding().map_err(NetError::narrow)
}
