//! Translates cloud-init's `network-config` into `.network` and `.netdev` files. It supports version 1, which Proxmox
//! writes, and version 2, which is netplan's.

pub(crate) mod openstack;
mod stack;

use std::net::IpAddr;

use hostos_config::Rejected;

use self::stack::{Kind, Virtual};
use crate::cloud_config::{MINOR, check_keys};
use crate::output::Output;
use crate::parse::{Format, Parsed, translate};
use crate::yaml::{Node, Place, Result};

/// The default metric of the first link's static routes. It makes them win over routes from DHCP, whose metrics are
/// above 100.
const FIRST_METRIC: usize = 10;

/// The keys of version 2 that every kind of link has.
const COMMON_KEYS: [&str; 9] = [
    "dhcp4",
    "dhcp4-overrides",
    "dhcp6",
    "addresses",
    "gateway4",
    "gateway6",
    "nameservers",
    "routes",
    "mtu",
];

/// The keys of netplan's `dhcp4-overrides`, each with networkd's name.
const DHCP_OVERRIDES: [(&str, &str); 9] = [
    ("hostname", "Hostname"),
    ("route-metric", "RouteMetric"),
    ("send-hostname", "SendHostname"),
    ("use-dns", "UseDNS"),
    ("use-domains", "UseDomains"),
    ("use-hostname", "UseHostname"),
    ("use-mtu", "UseMTU"),
    ("use-ntp", "UseNTP"),
    ("use-routes", "UseRoutes"),
];

/// Translates a `network-config` into a config with one `.network` file for each link.
///
/// # Errors
/// Fails if the network config is invalid, or has other links than cards, bonds, bridges and VLANs.
pub fn parse_network_config(source: &[u8], name: &str) -> std::result::Result<Parsed, Rejected> {
    translate(source, name, Format::CloudConfig, |root| {
        let root = root.get("network").unwrap_or(&root);
        let mut out = Output::new(MINOR);
        if root.is_null()
            || root.get("config").is_some_and(|config| config.text().is_ok_and(|it| it == "disabled"))
        {
            return Ok(out);
        }
        let version = root.require("version")?;
        let mut links = match version.text()? {
            "1" => version_1(&mut out, root)?,
            "2" => version_2(&mut out, root)?,
            other => return Err(version.at.error(format!("version {other} is not supported"))),
        };
        for upper in Vec::from_iter(links.iter().filter_map(|link| link.device.clone())) {
            stack::attach(&upper, &mut links)?;
        }
        links.iter().enumerate().for_each(|(index, link)| link.write(&mut out, "50-cloud-init", index));
        Ok(out)
    })
}

/// A link, with the lines of its `.network` file by section.
#[derive(Default)]
struct Link<'n> {
    /// The name by which other links of the config refer to this link.
    id: String,
    at: Place,
    /// The bond, bridge or VLAN, unless the link is a card.
    device: Option<Virtual<'n>>,
    /// Whether the link belongs to a bond or bridge.
    is_port: bool,
    matches: String,
    link: String,
    network: String,
    /// One pair for each `[Route]` section: the section's lines, and its `Metric=` line, which may be empty.
    routes: Vec<(String, String)>,
    dhcp4: bool,
    /// The lines that override the defaults of the `[DHCPv4]` section. They are written after the defaults.
    dhcp4_overrides: String,
    dhcp6: bool,
}

impl<'n> Link<'n> {
    fn card(id: &str, node: &Node, matches: String) -> Result<Self> {
        let link = lines("MTUBytes", node.get("mtu"))?;
        Ok(Self { id: id.to_owned(), at: node.at.clone(), matches, link, ..Self::default() })
    }

    fn of_virtual(id: &str, node: &Node, device: Virtual<'n>) -> Result<Self> {
        let matches = format!("Name={}\n", device.name);
        Ok(Self { device: Some(device), ..Self::card(id, node, matches)? })
    }

    /// Adds the link's files, whose names begin with `prefix`.
    fn write(&self, out: &mut Output, prefix: &str, position: usize) {
        let mut stem = format!("/etc/systemd/network/{prefix}-{position}");
        if let Some(device) = &self.device {
            // This name sorts before those of all cards, since a card's pattern such as `eth*` also matches `eth0.5`.
            stem = format!("/etc/systemd/network/{prefix}-0-{}", device.name);
            out.add_file(&format!("{stem}.netdev"), 0o644, device.netdev().as_bytes(), &self.at);
        }
        out.add_file(&format!("{stem}.network"), 0o644, self.text(position).as_bytes(), &self.at);
    }

    /// Renders the `.network` file. `position` is the link's index. It is added to the default route metric, so that
    /// the routes of earlier links are preferred.
    fn text(&self, position: usize) -> String {
        let dhcp = match (self.dhcp4, self.dhcp6) {
            (true, true) => "yes",
            (true, false) => "ipv4",
            (false, true) => "ipv6",
            (false, false) => "no",
        };
        let Self { matches, link, network, routes, .. } = self;
        let mut text = format!("[Match]\n{matches}\n[Link]\n{link}\n[Network]\nDHCP={dhcp}\n{network}");
        if self.dhcp4 {
            let use_mtu = !link.contains("MTUBytes=");
            text += &format!("\n[DHCPv4]\nUseMTU={use_mtu}\nUseDomains=true\n{}", self.dhcp4_overrides);
        }
        let default_metric = format!("Metric={}\n", FIRST_METRIC + position);
        for (route, metric) in routes {
            text +=
                &format!("\n[Route]\n{route}{}", if metric.is_empty() { &default_metric } else { metric });
        }
        text
    }

    /// Adds a route. The gateway may be outside the link's subnet, as happens when a hosting provider assigns a single
    /// address without a subnet.
    fn route(
        &mut self,
        destination: Option<&str>,
        gateway: Option<&Node>,
        metric: Option<&Node>,
    ) -> Result<()> {
        let mut route = String::new();
        if let Some(destination) = destination.filter(|it| !matches!(*it, "default" | "0.0.0.0/0" | "::/0")) {
            route += &format!("Destination={destination}\n");
        }
        if gateway.is_some() {
            route += &(lines("Gateway", gateway)? + "GatewayOnLink=yes\n");
        }
        self.routes.push((route, lines("Metric", metric)?));
        Ok(())
    }
}

fn version_1<'n>(out: &mut Output, root: &'n Node) -> Result<Vec<Link<'n>>> {
    let mut links = Vec::new();
    let mut resolver = String::new();
    for node in root.require("config")?.items()? {
        if node.require("type")?.text()? == "nameserver" {
            check_keys(out, node, &["type", "address", "search"])?;
            resolver += &(lines("DNS", node.get("address"))? + &lines("Domains", node.get("search"))?);
            continue;
        }
        let mut link = link_1(out, node)?;
        list(node, "subnets").into_iter().try_for_each(|it| subnet(out, &mut link, it))?;
        links.push(link);
    }
    // A card needs no entry of its own to carry another link.
    let devices = links.iter().filter_map(|link| link.device.as_ref());
    for node in Vec::from_iter(devices.flat_map(|device| device.lower.clone())) {
        let name = word(node)?;
        if links.iter().all(|link| link.id != name) {
            links.push(Link::card(name, node, format!("Name={name}\n"))?);
        }
    }
    links.iter_mut().for_each(|link| link.network += &resolver);
    Ok(links)
}

fn link_1<'n>(out: &mut Output, node: &'n Node) -> Result<Link<'n>> {
    let common = ["type", "name", "mac_address", "mtu", "subnets"];
    let (kind, keys) = match node.require("type")?.text()? {
        "physical" => {
            check_keys(out, node, &common)?;
            let matches = match node.get("mac_address") {
                Some(address) => lines("MACAddress", Some(address))?,
                None => lines("Name", Some(node.require("name")?))?,
            };
            return Link::card(node.get("name").map_or(Ok(""), word)?, node, matches);
        }
        "bond" => (Kind::Bond, ["bond_interfaces", "params"]),
        "bridge" => (Kind::Bridge, ["bridge_interfaces", "params"]),
        "vlan" => (Kind::Vlan, ["vlan_link", "vlan_id"]),
        other => return Err(node.at.error(format!("the type `{other}` is not supported"))),
    };
    check_keys(out, node, &[&common[..], &keys].concat())?;
    let name = node.require("name")?.text()?;
    let mut device = Virtual::new(kind, name, node, "mac_address", keys[0])?;
    if kind == Kind::Vlan {
        device.set_vlan_id(node.require("vlan_id")?)?;
    } else if let Some(options) = node.get("params") {
        options.entries()?.try_for_each(|(key, value)| device.set(out, key, value))?;
    }
    Link::of_virtual(name, node, device)
}

fn subnet(out: &mut Output, link: &mut Link<'_>, node: &Node) -> Result<()> {
    check_keys(
        out,
        node,
        &["type", "address", "netmask", "gateway", "dns_nameservers", "dns_search", "routes"],
    )?;
    match node.require("type")?.text()? {
        "dhcp" | "dhcp4" => link.dhcp4 = true,
        "dhcp6" | "ipv6_dhcpv6-stateful" => link.dhcp6 = true,
        "ipv6_slaac" | "ipv6_dhcpv6-stateless" => link.network += "IPv6AcceptRA=yes\n",
        "static" | "static6" => link.network += &format!("Address={}\n", with_prefix(node, "address")?),
        "manual" => {}
        other => return Err(node.at.error(format!("the subnet type `{other}` is not supported"))),
    }
    link.network +=
        &(lines("DNS", node.get("dns_nameservers"))? + &lines("Domains", node.get("dns_search"))?);
    if let Some(gateway) = node.get("gateway") {
        link.route(None, Some(gateway), None)?;
    }
    for route in list(node, "routes") {
        check_keys(out, route, &["network", "destination", "netmask", "gateway", "metric"])?;
        let key = if route.get("network").is_some() { "network" } else { "destination" };
        link.route(Some(&with_prefix(route, key)?), route.get("gateway"), route.get("metric"))?;
    }
    Ok(())
}

/// Returns the address at `key`, with the sibling key `netmask` converted to a prefix length.
fn with_prefix(node: &Node, key: &str) -> Result<String> {
    let address = word(node.require(key)?)?;
    if address.contains('/') {
        return Ok(address.into());
    }
    let Some(mask) = node.get("netmask") else {
        return Ok(address.into());
    };
    let bits = mask.text()?.parse().ok().map(|mask| match mask {
        IpAddr::V4(mask) => u128::from(mask.to_bits()) << 96,
        IpAddr::V6(mask) => mask.to_bits(),
    });
    let length = bits.filter(|bits| bits.leading_ones() == bits.count_ones()).map(u128::count_ones);
    let length =
        length.or(mask.text()?.parse().ok()).ok_or_else(|| mask.at.error("this is not a valid netmask"))?;
    Ok(format!("{address}/{length}"))
}

fn version_2<'n>(out: &mut Output, root: &'n Node) -> Result<Vec<Link<'n>>> {
    let mut links = Vec::new();
    for (key, section) in root.entries()? {
        let kind = match key {
            "version" | "renderer" => continue,
            "ethernets" => None,
            "bonds" => Some(Kind::Bond),
            "bridges" => Some(Kind::Bridge),
            "vlans" => Some(Kind::Vlan),
            _ => return Err(section.at.error(format!("`{key}` is not supported"))),
        };
        for (id, node) in section.entries()? {
            let mut link = match kind {
                Some(kind) => virtual_2(out, kind, id, node)?,
                None => ethernet(out, id, node)?,
            };
            addressing(out, &mut link, node)?;
            links.push(link);
        }
    }
    Ok(links)
}

fn ethernet<'n>(out: &mut Output, id: &str, node: &Node) -> Result<Link<'n>> {
    check_keys(out, node, &[&COMMON_KEYS[..], &["match"]].concat())?;
    let Some(conditions) = node.get("match") else { return Link::card(id, node, format!("Name={id}\n")) };
    check_keys(out, conditions, &["macaddress", "name", "driver"])?;
    let mut matches = String::new();
    for (key, setting) in [("macaddress", "MACAddress"), ("name", "Name"), ("driver", "Driver")] {
        matches += &lines(setting, conditions.get(key))?;
    }
    Link::card(id, node, matches)
}

fn virtual_2<'n>(out: &mut Output, kind: Kind, id: &str, node: &'n Node) -> Result<Link<'n>> {
    let keys = if kind == Kind::Vlan { ["link", "id"] } else { ["interfaces", "parameters"] };
    check_keys(out, node, &[&COMMON_KEYS[..], &keys, &["macaddress"]].concat())?;
    let mut device = Virtual::new(kind, id, node, "macaddress", keys[0])?;
    if kind == Kind::Vlan {
        device.set_vlan_id(node.require("id")?)?;
    } else if let Some(options) = node.get("parameters") {
        options.entries()?.try_for_each(|(key, value)| device.set(out, key, value))?;
        device.default_to_stp();
    }
    Link::of_virtual(id, node, device)
}

/// Reads the settings of version 2 that every kind of link has.
fn addressing(out: &mut Output, link: &mut Link<'_>, node: &Node) -> Result<()> {
    let flag = |key| node.get(key).map_or(Ok(false), Node::boolean);
    link.network += &lines("Address", node.get("addresses"))?;
    link.dhcp4 = flag("dhcp4")?;
    link.dhcp6 = flag("dhcp6")?;
    if let Some(overrides) = node.get("dhcp4-overrides") {
        check_keys(out, overrides, &DHCP_OVERRIDES.map(|(key, _)| key))?;
        for (key, setting) in DHCP_OVERRIDES {
            link.dhcp4_overrides += &lines(setting, overrides.get(key))?;
        }
    }
    if let Some(servers) = node.get("nameservers") {
        check_keys(out, servers, &["addresses", "search"])?;
        link.network +=
            &(lines("DNS", servers.get("addresses"))? + &lines("Domains", servers.get("search"))?);
    }
    for gateway in ["gateway4", "gateway6"].into_iter().filter_map(|key| node.get(key)) {
        link.route(None, Some(gateway), None)?;
    }
    for route in list(node, "routes") {
        check_keys(out, route, &["to", "via", "metric", "on-link"])?;
        link.route(Some(word(route.require("to")?)?), route.get("via"), route.get("metric"))?;
    }
    Ok(())
}

fn list<'n>(node: &'n Node, key: &str) -> Vec<&'n Node> {
    node.get(key).map(Node::one_or_more).unwrap_or_default()
}

/// Formats a line `setting=value` for each value.
fn lines(setting: &str, values: Option<&Node>) -> Result<String> {
    let values = values.map(Node::one_or_more).unwrap_or_default();
    values.into_iter().map(|value| Ok(format!("{setting}={}\n", word(value)?))).collect()
}

fn word(node: &Node) -> Result<&str> {
    let text = node.text()?;
    if text.contains(char::is_control) { Err(node.at.error("expected a single line")) } else { Ok(text) }
}
