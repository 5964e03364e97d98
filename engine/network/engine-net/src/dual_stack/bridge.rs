//! Manages the bridge interfaces on the host.

use std::net::IpAddr;

use crate::dual_stack::error::NetError;
use crate::dual_stack::mac::{mac_of, parse_mac};
use crate::dual_stack::model::Network;
use crate::dual_stack::{Subnet, route};

/// Ensures that the network's bridge exists, is up and has the gateways' addresses. Changes only what differs.
pub fn ensure(network: &Network) -> Result<(), NetError> {
    let mut socket = route::open()?;
    let name = &network.bridge;
    if route::index_of(&mut socket, name)?.is_none() {
        if network.foreign_bridge {
            return Err(NetError::NoBridge(name.clone()));
        }
        // Give the bridge a fixed MAC address. Otherwise the address changes as containers come and go.
        let gateway = network.pools().find_map(|pool| pool.gateway);
        let mac = gateway.and_then(|gateway| parse_mac(&mac_of(gateway))).unwrap_or([2, 0x42, 0, 0, 0, 1]);
        route::unless_there(socket.batch(&mut [route::add_bridge(name, network.mtu, mac)]))?;
    }
    let index = route::index_of_name(name).ok_or_else(|| NetError::NoBridge(name.clone()))?;
    set_up_ipv6(network)?;
    for pool in network.pools() {
        if !network.foreign_bridge
            && let Some(gateway) = pool.gateway
        {
            let address = route::add_address(index, gateway, pool.subnet.prefix());
            route::unless_there(socket.batch(&mut [address]))?;
        }
    }
    socket.batch(&mut [route::set_up(name)])?;
    if !network.internal {
        // Lets a port published on 127.0.0.1 reach the container. The firewall
        // keeps the container's side out of 127.0.0.0/8.
        set_sysctl(&format!("/proc/sys/net/ipv4/conf/{name}/route_localnet"), "1")?;
    }
    Ok(())
}

/// Enables IPv6 on the bridge if the network has IPv6 addresses. A bridge that the engine did not create is left alone.
fn set_up_ipv6(network: &Network) -> Result<(), NetError> {
    if network.foreign_bridge {
        return Ok(());
    }
    let path = |key: &str| format!("/proc/sys/net/ipv6/conf/{}/{key}", network.bridge);
    if network.pool6.is_none() {
        // Not every kernel has IPv6 to turn off.
        let _ = set_sysctl(&path("disable_ipv6"), "1");
        return Ok(());
    }
    // A container must not set the host's routes.
    set_sysctl(&path("accept_ra"), "0")?;
    set_sysctl(&path("disable_ipv6"), "0")
}

/// Whether the interface of this name is a bridge; `None` if there is no such interface.
pub fn is_bridge(name: &str) -> Result<Option<bool>, NetError> {
    Ok(route::find_link(&mut route::open()?, name)?.map(|link| link.is_bridge))
}

/// Deletes the network's bridge, if it is ours and still there.
pub fn remove(network: &Network) -> Result<(), NetError> {
    if network.foreign_bridge || is_bridge(&network.bridge)? != Some(true) {
        return Ok(());
    }
    route::open()?.batch(&mut [route::delete_link(&network.bridge)]).map_err(Into::into)
}

/// Takes down the host's end of a container's interface, if it still exists. This is quick, whereas deleting the
/// interface is slow.
pub fn close_port(name: &str) -> Result<(), NetError> {
    Ok(route::set_down(&mut route::open()?, name)?)
}

/// Returns the addresses and prefix lengths of an existing bridge, for the engine's `-b` (`--bridge`) option.
pub fn addresses(name: &str) -> Result<Vec<(IpAddr, u8)>, NetError> {
    let mut socket = route::open()?;
    let index = route::index_of(&mut socket, name)?.ok_or_else(|| NetError::NoBridge(name.to_owned()))?;
    Ok(route::addresses_of(&mut socket, index)?)
}

/// Returns the subnets that this host has routes to, which a new network must not overlap.
pub fn used_subnets() -> Result<Vec<Subnet>, NetError> {
    Ok(route::routed_subnets(&mut route::open()?)?)
}

/// Enables IPv4 forwarding, for `--ip-forward`.
pub fn enable_forwarding() -> Result<(), NetError> {
    set_sysctl("/proc/sys/net/ipv4/ip_forward", "1")
}

/// Enables IPv6 forwarding on both existing and future interfaces, which have separate sysctls. Call it when a network
/// first needs IPv6.
pub fn enable_forwarding6() -> Result<(), NetError> {
    set_sysctl("/proc/sys/net/ipv6/conf/default/forwarding", "1")?;
    set_sysctl("/proc/sys/net/ipv6/conf/all/forwarding", "1")
}

pub(crate) fn set_sysctl(path: &str, value: &str) -> Result<(), NetError> {
    // Skip the write if the value is already correct, because /proc/sys may be read-only.
    if std::fs::read_to_string(path).is_ok_and(|current| current.trim() == value) {
        return Ok(());
    }
    std::fs::write(path, value).map_err(|source| NetError::Sysctl { path: path.to_owned(), source })
}
