//! The ports that containers publish on their machine, and the port numbers that they get on this workstation.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::driver::{Forward, Protocol};

/// The offset that is added to a privileged port: 80 becomes 8080, 443 becomes 8443.
const UNPRIVILEGED: u16 = 8000;
const FIRST_UNPRIVILEGED: u16 = 1024;

/// A port on the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MachinePort {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The port number.
    pub port: u16,
}

/// The container behind a machine's port.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Published {
    /// The machine address to which the port is bound, or `None` if the port is open on all addresses.
    pub only_at: Option<IpAddr>,
    /// The name of the container that publishes the port.
    pub container: String,
}

/// All ports of a machine that lead to containers.
#[doc(hidden)]
pub type PublishedPorts = BTreeMap<MachinePort, Published>;

/// A port and the machine address to which it is bound. The address is `None` if the port is open on all addresses.
pub type Binding = (MachinePort, Option<IpAddr>);

/// The name of the container behind each binding. A port appears once for each of its addresses.
pub type Bindings = BTreeMap<Binding, String>;

impl MachinePort {
    /// Returns the port numbers to try on this workstation, the best first.
    pub fn numbers(self) -> impl Iterator<Item = u16> {
        let second = (self.port < FIRST_UNPRIVILEGED).then_some(self.port + UNPRIVILEGED);
        [Some(self.port), second].into_iter().flatten()
    }

    /// Returns whether `forward` leads to this port.
    #[must_use]
    pub fn is_behind(self, forward: &Forward) -> bool {
        (forward.protocol, forward.guest_port) == (self.protocol, self.port)
    }

    /// Returns whether the user's `forward` already serves this port. If so, the port needs no other forward.
    #[must_use]
    pub fn is_served_by(self, forward: &Forward) -> bool {
        let is_local =
            [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED].map(IpAddr::V4).contains(&forward.host_address);
        is_local && self.is_behind(forward) && forward.host_port == self.port
    }
}

impl fmt::Display for MachinePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol)
    }
}

/// Like [`bindings_of_list`], but keeps only one address for each port.
#[deprecated(note = "use `bindings_of_list`")]
#[doc(hidden)]
#[must_use]
pub fn of_list(containers: &Value) -> PublishedPorts {
    by_port(bindings_of_list(containers))
}

/// Returns the ports that the containers of `GET /containers/json` publish.
#[must_use]
pub fn bindings_of_list(containers: &Value) -> Bindings {
    let mut all = Bindings::new();
    for container in containers.as_array().into_iter().flatten() {
        for port in container["Ports"].as_array().into_iter().flatten() {
            let number = port["PublicPort"].as_u64().and_then(|port| u16::try_from(port).ok());
            let text = |key: &str| port[key].as_str().unwrap_or_default();
            add(
                &mut all,
                text("Type"),
                number.unwrap_or_default(),
                text("IP"),
                &first_name(&container["Names"]),
            );
        }
    }
    all
}

/// Like [`bindings_of_request`], but keeps only one address for each port.
#[deprecated(note = "use `bindings_of_request`")]
#[doc(hidden)]
#[must_use]
pub fn of_request(container: &Value) -> PublishedPorts {
    by_port(bindings_of_request(container))
}

/// Returns the ports that a container is about to publish. `container` is the response to `GET /containers/ID/json`. A
/// port is omitted if the engine will choose its number when the container starts.
#[must_use]
pub fn bindings_of_request(container: &Value) -> Bindings {
    let mut all = Bindings::new();
    let name = container["Name"].as_str().unwrap_or_default().trim_start_matches('/');
    for (port, bindings) in container["HostConfig"]["PortBindings"].as_object().into_iter().flatten() {
        let protocol = port.split_once('/').map_or("tcp", |(_, protocol)| protocol);
        for binding in bindings.as_array().into_iter().flatten() {
            // If `HostPort` is empty or a range, the engine chooses the number.
            let number = binding["HostPort"].as_str().and_then(|port| port.parse().ok());
            let address = binding["HostIp"].as_str().unwrap_or_default();
            add(&mut all, protocol, number.unwrap_or_default(), address, name);
        }
    }
    all
}

/// Like [`bindings_of_ingress`], but keeps only one address for each port.
#[deprecated(note = "use `bindings_of_ingress`")]
#[doc(hidden)]
#[must_use]
pub fn of_ingress(ports: &Value) -> PublishedPorts {
    by_port(bindings_of_ingress(ports))
}

/// Returns the ports that the services of `GET /_node/ports` publish through the routing mesh.
#[must_use]
pub fn bindings_of_ingress(ports: &Value) -> Bindings {
    let mut all = Bindings::new();
    for port in ports.as_array().into_iter().flatten() {
        let protocol = if port["udp"] == true { "udp" } else { "tcp" };
        let number = port["published"].as_u64().and_then(|port| u16::try_from(port).ok());
        add(&mut all, protocol, number.unwrap_or_default(), "", port["service"].as_str().unwrap_or_default());
    }
    all
}

/// Adds a binding to `all`, unless its port is 0 or cannot be forwarded. A binding on all addresses takes the place of
/// every other binding of the same port.
fn add(all: &mut Bindings, protocol: &str, port: u16, address: &str, container: &str) {
    let protocol = match protocol {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        _ => return,
    };
    let only_at = match address {
        "" | "0.0.0.0" => None,
        "::" => Some(IpAddr::V6(Ipv6Addr::LOCALHOST)),
        other => match other.parse() {
            Ok(address) => Some(address),
            Err(_) => return,
        },
    };
    let port = MachinePort { protocol, port };
    if port.port == 0 || all.contains_key(&(port, None)) {
        return;
    }
    if only_at.is_none() {
        all.retain(|(other, _), _| *other != port);
    }
    all.entry((port, only_at)).or_insert_with(|| container.to_owned());
}

/// Keeps only one binding for each port, choosing the address that is easiest to reach.
fn by_port(bindings: Bindings) -> PublishedPorts {
    let effort = |only_at: Option<IpAddr>| only_at.map(|at| (at.is_ipv6(), !at.is_loopback()));
    let mut all = PublishedPorts::new();
    for ((port, only_at), container) in bindings {
        let published = Published { only_at, container };
        match all.entry(port) {
            Entry::Vacant(free) => drop(free.insert(published)),
            Entry::Occupied(mut known) if effort(only_at) < effort(known.get().only_at) => {
                known.insert(published);
            }
            Entry::Occupied(_) => {}
        }
    }
    all
}

fn first_name(names: &Value) -> String {
    let mut names = names.as_array().into_iter().flatten().filter_map(Value::as_str);
    // Names with a slash in the middle are container links.
    let own = names.find(|name| !name.trim_start_matches('/').contains('/'));
    own.unwrap_or_default().trim_start_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    #![expect(deprecated, reason = "the deprecated functions must keep working")]

    use serde_json::json;

    use super::*;

    fn shown(ports: &PublishedPorts) -> Vec<String> {
        let line = |(port, it): (&MachinePort, &Published)| {
            let at = it.only_at.map(|at| format!(" at {at}")).unwrap_or_default();
            format!("{port} {}{at}", it.container)
        };
        ports.iter().map(line).collect()
    }

    #[test]
    fn a_list_of_containers_yields_the_ports() {
        let port = |address: &str, public: u16, protocol: &str| json!({ "IP": address, "PrivatePort": 80, "PublicPort": public, "Type": protocol });
        let list = json!([
            { "Names": ["/other/alias", "/web"], "Ports": [
                port("::", 8080, "tcp"), port("0.0.0.0", 8080, "tcp"), { "PrivatePort": 443, "Type": "tcp" },
            ] },
            { "Names": ["/dns"], "Ports": [
                port("0.0.0.0", 53, "udp"), port("::1", 54, "tcp"), port("127.0.0.1", 54, "tcp"), port("10.0.0.1", 54, "tcp"),
            ] },
            { "Names": ["/odd"], "Ports": [port("::", 55, "tcp"), port("0.0.0.0", 56, "sctp"), port("x", 57, "tcp")] },
            { "Names": null },
        ]);
        let all = ["54/tcp dns at 127.0.0.1", "55/tcp odd at ::1", "8080/tcp web", "53/udp dns"];
        assert_eq!(shown(&of_list(&list)), all);
        let addresses =
            |number| bindings_of_list(&list).keys().filter(|(port, _)| port.port == number).count();
        assert_eq!((addresses(54), addresses(8080)), (3, 1));
        assert_eq!(of_list(&json!({ "message": "no" })), PublishedPorts::new());
    }

    #[test]
    fn a_container_that_starts_yields_the_numbers_that_are_fixed() {
        let bindings = json!({
            "80/tcp": [{ "HostIp": "", "HostPort": "8080" }, { "HostIp": "127.0.0.1", "HostPort": "8081" }],
            "53/udp": [{ "HostIp": "", "HostPort": "" }],
            "54/udp": [{ "HostIp": "", "HostPort": "5000-5010" }],
            "55/tcp": null,
        });
        let container = json!({ "Name": "/web", "HostConfig": { "PortBindings": bindings } });
        assert_eq!(shown(&of_request(&container)), ["8080/tcp web", "8081/tcp web at 127.0.0.1"]);
    }

    #[test]
    fn numbers_that_only_root_may_take_have_a_well_known_second() {
        let numbers = |port| MachinePort { protocol: Protocol::Tcp, port }.numbers().collect::<Vec<_>>();
        assert_eq!(numbers(80), [80, 8080]);
        assert_eq!(numbers(443), [443, 8443]);
        assert_eq!(numbers(8080), [8080]);
    }

    #[test]
    fn only_the_same_number_on_loopback_serves_instead() {
        let forward = |address: &str, host_port, guest_port| Forward {
            protocol: Protocol::Tcp,
            host_address: address.parse().expect("an address"),
            host_port,
            guest_port,
        };
        let port = MachinePort { protocol: Protocol::Tcp, port: 8080 };
        assert!(port.is_served_by(&forward("127.0.0.1", 8080, 8080)));
        assert!(port.is_served_by(&forward("0.0.0.0", 8080, 8080)));
        for (address, host, guest) in
            [("127.0.0.1", 9090, 8080), ("127.0.0.1", 8080, 80), ("192.0.2.1", 8080, 8080)]
        {
            assert!(!port.is_served_by(&forward(address, host, guest)), "{address}:{host}:{guest}");
        }
    }
}
