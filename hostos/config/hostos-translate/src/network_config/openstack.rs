//! Translates OpenStack's `network_data.json` into `.network` files for Ethernet links.
//!
//! The cloud writes this file, so unknown keys cause no warning.

use hostos_config::Rejected;

use super::{Link, lines, list, with_prefix};
use crate::cloud_config::MINOR;
use crate::output::Output;
use crate::parse::{Format, Parsed, translate};
use crate::yaml::{Node, Result};

/// Translates network data into a config with one `.network` file for each link that is in a network. The names of
/// these files sort after the names of a user's files.
///
/// # Errors
/// Fails if the source is not JSON. An invalid link, a bond or a VLAN is only a warning.
pub fn parse_network_data(source: &[u8], name: &str) -> std::result::Result<Parsed, Rejected> {
    translate(source, name, Format::CloudConfig, |root| {
        let mut out = Output::new(MINOR);
        for (index, node) in list(&root, "links").into_iter().enumerate() {
            match link(&root, node) {
                Ok(Some(link)) => {
                    let text = link.text(index);
                    let path = format!("/etc/systemd/network/zz-cloud-{index}.network");
                    out.add_file(&path, 0o644, text.as_bytes(), &node.at);
                }
                Ok(None) => {}
                Err(error) => {
                    out.warnings.push(node.at.warning(format!("this link is skipped: {}", error.message)))
                }
            }
        }
        Ok(out)
    })
}

fn link(root: &Node, node: &Node) -> Result<Option<Link>> {
    // All other types, even `bridge`, describe the hypervisor's end of a card.
    if has(node, "type", "bond") || has(node, "type", "vlan") {
        return Err(node.at.error("bonds and VLANs are not supported"));
    }
    let id = node.require("id")?.text()?;
    let mut networks = list(root, "networks");
    networks.retain(|network| has(network, "link", id));
    if networks.is_empty() {
        return Ok(None);
    }
    let mut link = Link {
        matches: lines("MACAddress", Some(node.require("ethernet_mac_address")?))?,
        link: lines("MTUBytes", node.get("mtu"))?,
        ..Link::default()
    };
    for network in &networks {
        add_network(&mut link, network)?;
    }
    let services = networks.into_iter().chain([root]).flat_map(|owner| list(owner, "services"));
    for service in services.filter(|service| has(service, "type", "dns")) {
        let line = lines("DNS", service.get("address"))?;
        if !link.network.contains(&line) {
            link.network += &line;
        }
    }
    Ok(Some(link))
}

fn add_network(link: &mut Link, network: &Node) -> Result<()> {
    match network.require("type")?.text()? {
        "ipv4_dhcp" => link.dhcp4 = true,
        "ipv6_dhcp" | "ipv6_dhcpv6-stateful" => {
            link.dhcp6 = true;
            // DHCPv6 names no gateway.
            link.network += "IPv6AcceptRA=yes\n";
        }
        "ipv6_slaac" | "ipv6_dhcpv6-stateless" => link.network += "IPv6AcceptRA=yes\n",
        "ipv4" | "ipv6" | "static" | "static6" => {
            link.network += &format!("Address={}\n", with_prefix(network, "ip_address")?);
            if let Some(gateway) = gateway(network) {
                link.route(None, Some(gateway), None)?;
            }
            for route in list(network, "routes") {
                link.route(Some(&with_prefix(route, "network")?), gateway(route), route.get("metric"))?;
            }
        }
        other => return Err(network.at.error(format!("the network type `{other}` is not supported"))),
    }
    Ok(())
}

/// Returns a route's gateway. The unspecified address means an on-link destination, which has no gateway.
fn gateway(node: &Node) -> Option<&Node> {
    node.get("gateway").filter(|gateway| !matches!(gateway.text(), Ok("0.0.0.0" | "::")))
}

fn has(node: &Node, key: &str, value: &str) -> bool {
    node.get(key).is_some_and(|found| found.text().is_ok_and(|text| text == value))
}
