//! Translates OpenStack's `network_data.json` into `.network` and `.netdev` files.
//!
//! The cloud writes this file, so unknown keys cause no warning, except for the options of a bond.

use hostos_config::{Diagnostic, Rejected};

use super::stack::{self, Kind, Virtual};
use super::{Link, lines, list, with_prefix};
use crate::cloud_config::MINOR;
use crate::output::Output;
use crate::parse::{Format, Parsed, translate};
use crate::yaml::{Node, Place, Result};

/// Translates network data into a config with one `.network` file for each link that is in a network, or that carries
/// another link. The names of these files sort after the names of a user's files.
///
/// # Errors
/// Fails if the source is not JSON. An invalid link is only a warning.
pub fn parse_network_data(source: &[u8], name: &str) -> std::result::Result<Parsed, Rejected> {
    translate(source, name, Format::CloudConfig, |root| {
        let mut out = Output::new(MINOR);
        let mut links = Vec::new();
        let mut positions = Vec::new();
        for (index, node) in list(&root, "links").into_iter().enumerate() {
            match link(&mut out, &root, node, &links) {
                Ok(link) => {
                    links.push(link);
                    positions.push(index);
                }
                Err(error) => skip(&mut out, &node.at, &error),
            }
        }
        for index in 0..links.len() {
            let Some(upper) = links[index].device.clone() else { continue };
            if let Err(error) = stack::attach(&upper, &mut links) {
                skip(&mut out, &links[index].at, &error);
                links[index] = Link::default();
            }
        }
        for (link, position) in links.iter().zip(positions) {
            if link.dhcp4 || !link.network.is_empty() {
                link.write(&mut out, "zz-cloud", position);
            }
        }
        Ok(out)
    })
}

fn skip(out: &mut Output, at: &Place, error: &Diagnostic) {
    out.warnings.push(at.warning(format!("this link is skipped: {}", error.message)));
}

fn link<'n>(out: &mut Output, root: &Node, node: &'n Node, earlier: &[Link<'_>]) -> Result<Link<'n>> {
    let id = node.require("id")?.text()?;
    let mut link = if has(node, "type", "bond") {
        let name = free_name((0..).map(|number| format!("bond{number}")), earlier);
        let mut bond = Virtual::new(Kind::Bond, &name, node, "ethernet_mac_address", "bond_links")?;
        let mut options = node.entries()?.filter(|(key, _)| key.starts_with("bond") && *key != "bond_links");
        options.try_for_each(|(key, value)| bond.set(out, key, value))?;
        Link::of_virtual(id, node, bond)?
    } else if has(node, "type", "vlan") {
        let tag = node.require("vlan_id")?;
        let plain = format!("vlan{}", stack::vlan_id(tag)?);
        let numbered = (1..).map(|number| format!("{plain}-{number}"));
        let name = free_name([plain.clone()].into_iter().chain(numbered), earlier);
        let mut vlan = Virtual::new(Kind::Vlan, &name, node, "vlan_mac_address", "vlan_link")?;
        vlan.set_vlan_id(tag)?;
        Link::of_virtual(id, node, vlan)?
    } else {
        // All other types, even `bridge`, describe the hypervisor's end of a card.
        Link::card(id, node, lines("MACAddress", Some(node.require("ethernet_mac_address")?))?)?
    };
    let mut networks = list(root, "networks");
    networks.retain(|network| has(network, "link", id));
    if networks.is_empty() {
        return Ok(link);
    }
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
    Ok(link)
}

/// Returns the first name that no link has yet. The ids of links are too long to serve as names.
fn free_name(mut names: impl Iterator<Item = String>, links: &[Link<'_>]) -> String {
    let is_taken =
        |name: &String| links.iter().flat_map(|link| &link.device).any(|device| device.name == *name);
    names.find(|name| !is_taken(name)).unwrap_or_default()
}

fn add_network(link: &mut Link<'_>, network: &Node) -> Result<()> {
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
