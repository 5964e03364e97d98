//! A machine's identity as a node. Its cluster certificate decides which names and addresses it may have.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::Settings;

/// The names under which pods reach the API servers.
const SERVICE_NAMES: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// A machine as Kubernetes knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The name of its Node object.
    pub name: String,
    /// The address at which other nodes reach this node.
    pub address: Ipv4Addr,
}

impl Node {
    /// Chooses the node name and address of the machine `id` from `certified`, the names in its certificate. Prefers
    /// the host name and the address that fleet publishes.
    ///
    /// # Errors
    /// Fails if the certificate has no usable address or name.
    pub fn choose(id: &str, certified: &[String], host_name: &str, public_ip: &str) -> Result<Self, String> {
        let (names, addresses) = allowed(id, certified);
        let name = names.iter().find(|it| **it == normalise(host_name)).or(names.first());
        let address = addresses.iter().find(|it| public_ip.parse() == Ok(**it)).or(addresses.first());
        let missing = |what| format!("this machine's cluster certificate has no {what} that a node can use");
        Ok(Self {
            name: name.ok_or_else(|| missing("name"))?.clone(),
            address: *address.ok_or_else(|| missing("IPv4 address"))?,
        })
    }

    /// Checks that the machine `id` may use this node's name and address. `certified` holds the names in the machine's
    /// certificate.
    ///
    /// # Errors
    /// Fails if the name or the address is not the machine's, or if the address is in Kubernetes' pod or Service range.
    pub fn check(&self, id: &str, certified: &[String], settings: &Settings) -> Result<(), String> {
        let Self { name, address } = self;
        let (names, addresses) = allowed(id, certified);
        if !names.contains(name) || !addresses.contains(address) {
            let name = name.escape_debug();
            return Err(format!("the cluster certificate of machine {id} is not for `{name}` at {address}"));
        }
        match [settings.pod_range, settings.service_range].into_iter().find(|it| it.contains(*address)) {
            Some(range) => Err(format!(
                "the address {address} of `{name}` is in Kubernetes' range {range}: give the machine another address, \
                 or create the cluster with `--pod-range` and `--service-range`"
            )),
            None => Ok(()),
        }
    }

    /// Returns the names for the kubelet's certificate. None of them lets the kubelet impersonate an API server.
    #[must_use]
    pub fn kubelet_names(&self, settings: &Settings) -> Vec<String> {
        let is_reserved =
            SERVICE_NAMES.contains(&self.name.as_str()) || settings.api_names.contains(&self.name);
        [self.address.to_string()].into_iter().chain((!is_reserved).then(|| self.name.clone())).collect()
    }
}

/// Returns the names for the certificate of a manager's API server. `certified` holds the names in that manager's
/// cluster certificate.
#[must_use]
pub fn api_server_names(certified: &[String], settings: &Settings) -> Vec<String> {
    let own = certified.iter().map(|name| name.to_lowercase());
    let mut names: Vec<String> = own.filter(|it| it.parse::<IpAddr>().is_ok() || is_host_name(it)).collect();
    names.extend(SERVICE_NAMES.into_iter().chain(["localhost", "127.0.0.1"]).map(str::to_owned));
    names.push(settings.api_service_address().to_string());
    names.extend(settings.api_names.iter().cloned());
    names.sort();
    names.dedup();
    names
}

fn allowed(id: &str, certified: &[String]) -> (Vec<String>, Vec<Ipv4Addr>) {
    let names = certified.iter().map(String::as_str).chain([id]).map(normalise);
    let addresses = certified.iter().filter_map(|it| it.parse::<Ipv4Addr>().ok());
    (
        names.filter(|it| is_host_name(it) && it != "localhost" && it.parse::<IpAddr>().is_err()).collect(),
        addresses.filter(|it| !it.is_loopback() && !it.is_unspecified()).collect(),
    )
}

fn normalise(name: &str) -> String {
    let labels =
        name.trim().split('.').map(|label| label.trim_matches(['-', '_'])).filter(|it| !it.is_empty());
    labels.collect::<Vec<_>>().join(".").to_lowercase().replace('_', "-")
}

pub(crate) fn is_host_name(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    (1..=253).contains(&name.len()) && name.bytes().all(is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Version;

    fn node(name: &str, address: &str) -> Node {
        Node { name: name.into(), address: address.parse().expect("an address") }
    }

    #[test]
    fn a_machine_prefers_its_own_name_and_address_where_they_are_certified() {
        let certified =
            ["127.0.0.1", "192.0.2.1", "192.0.2.2", "localhost", "a.example", "Web_1"].map(String::from);
        let choose = |name, address| Node::choose("m1", &certified, name, address);
        assert_eq!(choose("Web_1\n", "192.0.2.2"), Ok(node("web-1", "192.0.2.2")));
        assert_eq!(choose("localhost", ""), Ok(node("a.example", "192.0.2.1")));
        assert_eq!(Node::choose("m1", &certified[..2], "x", ""), Ok(node("m1", "192.0.2.1")));
        assert!(Node::choose("m1", &certified[..1], "x", "").is_err());
    }

    #[test]
    fn a_machine_is_neither_another_node_nor_an_api_server() {
        let settings = Settings::new("k", Version::DEFAULT);
        let certified =
            ["a", "kubernetes", "localhost", "127.0.0.1", "192.0.2.1", "10.96.0.1"].map(String::from);
        let check = |name, address| node(name, address).check("m1", &certified, &settings);
        assert_eq!(check("a", "192.0.2.1"), Ok(()));
        for (name, address) in [
            ("b", "192.0.2.1"),
            ("a", "192.0.2.2"),
            ("localhost", "192.0.2.1"),
            ("a", "127.0.0.1"),
            ("a", "10.96.0.1"),
        ] {
            assert!(check(name, address).is_err(), "{name} {address}");
        }
        assert_eq!(node("kubernetes", "192.0.2.1").kubelet_names(&settings), ["192.0.2.1"]);
    }
}
