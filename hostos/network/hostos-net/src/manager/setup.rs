//! Sets up a link before its state machine runs, and cleans up afterwards. Both happen once per configuration.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use rtnetlink::packet_route::route::RouteProtocol;
use tokio::time::sleep;

use super::running::Plan;
use crate::links::{Links, NetworkError};

/// How many times a VLAN checks whether its parent is up, and the pause between checks.
const PARENT: (u32, Duration) = (500, Duration::from_millis(10));

/// Sets the link's hardware address and MTU, removes the IPv4 addresses and routes of an earlier configuration, and
/// brings the link up. The `leased` address and the plan's static addresses are kept.
pub(super) async fn prepare(
    links: &Links,
    plan: &Plan,
    leased: Option<Ipv4Addr>,
) -> Result<(), NetworkError> {
    let Plan { link, file, .. } = plan;
    set_parameter("ipv6", &link.name, "addr_gen_mode", if file.link_local { "0" } else { "1" });
    if let Some(accepts) = file.accept_ra {
        // The value 2 accepts router advertisements even when the machine forwards packets for its containers.
        set_parameter("ipv6", &link.name, "accept_ra", if accepts { "2" } else { "0" });
    }
    // Accept more specific routes (RFC 4191). Without this setting, the kernel takes only the default route from a
    // router.
    set_parameter("ipv6", &link.name, "accept_ra_rt_info_max_plen", "128");
    // A port of a bond or bridge got its MAC address and MTU before it joined its controller.
    if plan.controller.is_none() && (file.mac.is_some() || file.mtu.is_some()) {
        links.reshape(&links.device(link).await?.link, file.mac.as_deref(), file.mtu).await?;
    }
    links.remove_routes(link).await?;
    let declared = file.addresses.iter().filter_map(|address| match address.prefix.address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    });
    let keep: Vec<Ipv4Addr> = declared.chain(leased).collect();
    links.remove_other_ipv4(link, &keep).await?;
    for _ in 0..PARENT.0 {
        match links.set_up(link).await {
            Err(error) if error.is(libc::ENETDOWN) => sleep(PARENT.1).await,
            other => return other,
        }
    }
    links.set_up(link).await
}

/// Makes the kernel ignore the link's routes while it has no carrier.
pub(super) fn yield_when_unplugged(link: &str) {
    for family in ["ipv4", "ipv6"] {
        set_parameter(family, link, "ignore_routes_with_linkdown", "1");
    }
}

fn set_parameter(family: &str, link: &str, name: &str, value: &str) {
    // IPv6 may be turned off, or the link gone.
    if let Err(error) = fs::write(format!("/proc/sys/net/{family}/conf/{link}/{name}"), value) {
        tracing::debug!(link, name, %error, "not set");
    }
}

/// Removes the static routes and addresses that are in a link's old plan but not in its new plan.
pub(super) async fn withdraw(links: &Links, old: &Plan, new: Option<&Plan>) {
    // The link itself may be gone.
    for route in old.file.routes.iter().filter(|it| new.is_none_or(|new| !new.file.routes.contains(it))) {
        let _ = links.remove_route(&old.link, route, old.metric(), RouteProtocol::Static).await;
    }
    for address in
        old.file.addresses.iter().filter(|it| new.is_none_or(|new| !new.file.addresses.contains(it)))
    {
        let _ = links.remove_address(&old.link, address.prefix.address).await;
    }
}
