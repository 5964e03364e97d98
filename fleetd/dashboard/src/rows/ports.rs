//! The ports that containers and services publish, with the address at which the user's browser reaches them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;

use crate::PortAccess;
use crate::collect::engine::Container;
use crate::observed::Observed;

/// The maximum number of ports shown, since a published range can have thousands.
const MAX_PORTS: usize = 32;

#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Port {
    /// The address at which the browser reaches the port, as `HOST:PORT`. If the browser cannot reach the port, this
    /// field holds the machine's port and protocol instead, such as `53/udp`.
    pub(super) address: String,
    /// The container's port, as `80/tcp`.
    target: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) url: Option<String>,
}

/// Returns how a browser reaches a machine's ports. If the dashboard runs on a cluster member, they are reached at the
/// machine's advertised address.
pub(super) fn access(observed: &Observed, machine: &str) -> PortAccess {
    let is_inside = observed.topology.cluster.as_ref().is_some_and(|it| it.is_inside());
    let advertised = observed.fleet.machines.get(machine).map(|it| &it.public_ip);
    let advertised = advertised.filter(|it| is_inside && !it.is_empty()).cloned().map(PortAccess::Direct);
    let known = observed.engines.get(machine).and_then(|it| it.ports.clone());
    known.or(advertised).unwrap_or(PortAccess::Forwarded(Vec::new()))
}

pub(super) fn of_container(container: &Container, access: &PortAccess) -> Vec<Port> {
    // A port has one binding for each address family.
    let mut published = BTreeMap::new();
    for (target, bindings) in container.network_settings.ports.iter().flatten() {
        for binding in bindings.iter().flatten() {
            let Ok(number) = binding.host_port.parse::<u16>() else { continue };
            let is_loopback = binding.host_ip.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
            *published.entry((number, target)).or_insert(true) &= is_loopback;
        }
    }
    let published = published.into_iter().take(MAX_PORTS);
    published.map(|((number, target), is_loopback)| port(number, target, is_loopback, access)).collect()
}

/// Describes a published port. `is_loopback` means that the machine publishes it only on its loopback address.
pub(super) fn port(number: u16, target: &str, is_loopback: bool, access: &PortAccess) -> Port {
    let (inner, protocol) = target.split_once('/').unwrap_or((target, "tcp"));
    let address = match access {
        _ if protocol != "tcp" => None,
        PortAccess::Direct(_) if is_loopback => None,
        PortAccess::Direct(host) if host.contains(':') && !host.starts_with('[') => {
            Some(format!("[{host}]:{number}"))
        }
        PortAccess::Direct(host) => Some(format!("{host}:{number}")),
        PortAccess::Forwarded(open) => open.iter().find(|(port, _)| *port == number).map(|(_, here)| {
            let is_localhost = here.ip().is_unspecified() || here.ip() == IpAddr::from([127, 0, 0, 1]);
            if is_localhost { format!("localhost:{}", here.port()) } else { here.to_string() }
        }),
    };
    let scheme = if ["443", "8443"].contains(&inner) { "https" } else { "http" };
    Port {
        url: address.as_ref().map(|address| format!("{scheme}://{address}/")),
        address: address.unwrap_or_else(|| format!("{number}/{protocol}")),
        target: target.to_owned(),
    }
}
