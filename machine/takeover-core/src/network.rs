//! Turns the running network of the old system into networkd's files.
//!
//! The kernel's network state is the same whichever tool configured it, so no distribution-specific files are read.
//! Settings from DHCP or router advertisements are requested again instead of copied.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::Value;

use crate::facts::modules;
use crate::{Facts, Obstacle};

/// The path prefix of the generated files. The user's files usually sort before them, and so take precedence.
const PREFIX: &str = "/etc/systemd/network/70-kept-";
/// The maximum depth of stacked links, which allows a VLAN on a bridge on a VLAN on a bond on a card.
const DEPTH: usize = 5;
/// The route metric for a gateway that the old system ignored. It is high so that this gateway is never preferred.
const LAST_METRIC: u32 = 65535;
const USUAL_RULES: [&str; 3] = ["from all lookup local", "from all lookup main", "from all lookup default"];

/// The network of the new system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Network {
    /// The text of each file, by its path.
    pub files: BTreeMap<String, String>,
    /// Warnings about settings of the old system that are not carried over.
    pub warnings: Vec<String>,
    /// The IPv4 addresses that the old system has from DHCP.
    pub leases: Vec<String>,
    /// The modules of each card that is in use.
    pub(crate) cards: BTreeMap<String, Vec<String>>,
}

/// Builds the new system's network from the cards that are in use, and the bonds, bridges and VLANs on them. `login` is
/// the server's address in the ssh connection, and must be on one of those links.
pub fn keep(facts: &Facts, login: Option<IpAddr>) -> Result<Network, Obstacle> {
    let old = Old {
        facts,
        links: json(facts, "links")?,
        routes: [json(facts, "routes4")?, json(facts, "routes6")?],
    };
    let mut network = Network::default();
    for link in &old.links {
        let name = text(&link["ifname"]);
        if old.is_kept(link) {
            old.add(link, &mut network);
        } else if login.is_some()
            && addresses(link).any(|address| text(&address["local"]).parse().ok() == login)
        {
            let message = format!("rmachine reaches the server by {name}, which our image would not have");
            return Err(Obstacle::new(message, "connect to the address of one of its network cards"));
        } else if addresses(link).next().is_some() {
            network.warnings.push(format!("the addresses of {name} are not kept"));
        }
    }
    if network.cards.is_empty() {
        return Err(Obstacle::new("no network card of the server has an address", "leave out `--hostos`"));
    }
    let rules = facts.rows("rule").filter(|[rule]| !USUAL_RULES.contains(rule));
    network.warnings.extend(rules.map(|[rule]| format!("the routing rule `{rule}` is not kept")));
    let special = old.routes.iter().flatten().filter(|route| is_static(route) && !is_plain(route));
    network.warnings.extend(special.map(|route| format!("the route to {} is not kept", text(&route["dst"]))));
    if name_servers(facts).is_empty() {
        network
            .warnings
            .push("the server names no name server other than itself, so none is kept".to_owned());
    }
    Ok(network)
}

/// The old system's network, as printed by `ip -j`.
struct Old<'a> {
    facts: &'a Facts,
    links: Vec<Value>,
    /// The IPv4 routes and the IPv6 routes.
    routes: [Vec<Value>; 2],
}

impl Old<'_> {
    fn is_kept(&self, link: &Value) -> bool {
        self.rests_on_card(link, DEPTH) && self.carries_address(link, DEPTH)
    }

    fn rests_on_card(&self, link: &Value, depth: usize) -> bool {
        let mut lower = self.links.iter().filter(|lower| is_on(link, lower));
        self.card(link).is_some() || depth > 0 && lower.any(|lower| self.rests_on_card(lower, depth - 1))
    }

    fn carries_address(&self, link: &Value, depth: usize) -> bool {
        let mut upper = self.links.iter().filter(|upper| is_on(upper, link));
        addresses(link).next().is_some()
            || depth > 0 && upper.any(|upper| self.carries_address(upper, depth - 1))
    }

    /// Returns the link's kernel modules, if the link is a network card.
    fn card(&self, link: &Value) -> Option<Vec<String>> {
        self.facts.rows("card").find(|[name, _]| link["ifname"] == *name).map(|[_, drivers]| modules(drivers))
    }

    fn add(&self, link: &Value, network: &mut Network) {
        let name = text(&link["ifname"]);
        let mut file = "[Match]\n".to_owned();
        let mut settings = line("MTUBytes", &self.mtu(link));
        if let Some(modules) = self.card(link) {
            // Match the card by its MAC address, because our kernel may give it another name.
            let known = [&link["permaddr"], &link["linkinfo"]["info_slave_data"]["perm_hwaddr"]];
            let permanent = known.into_iter().find(|address| address.is_string()).unwrap_or(&link["address"]);
            file += &line("PermanentMACAddress", permanent);
            if modules.iter().any(|module| module == "hv_netvsc") {
                // Also match the driver, because a Hyper-V card's accelerator device has the same MAC address.
                file += "Driver=hv_netvsc\n";
            }
            if *permanent != link["address"] && link["master"].is_null() {
                settings += &line("MACAddress", &link["address"]);
            }
            network.cards.insert(name.to_owned(), modules);
        } else {
            file += &line("Name", &link["ifname"]);
            network.files.insert(format!("{PREFIX}{name}.netdev"), netdev(link));
        }
        file += &format!("\n[Link]\n{settings}\n[Network]\n");
        for upper in self.links.iter().filter(|upper| is_on(upper, link) && self.is_kept(upper)) {
            file += &line(section(upper), &upper["ifname"]);
        }
        if addresses(link).next().is_some() {
            file += &self.addressing(link);
            note_leases(link, network);
        }
        network.files.insert(format!("{PREFIX}{name}.network"), file);
    }

    /// Returns the link's effective MTU. The link's routes are checked too, because dhcpcd sets a lease's MTU on the
    /// routes instead of the link.
    fn mtu(&self, link: &Value) -> Value {
        let leased = self.routes[0]
            .iter()
            .filter(|route| route["dev"] == link["ifname"] && route["protocol"] == "dhcp");
        let of_routes = leased.filter_map(|route| route["metrics"][0]["mtu"].as_u64());
        of_routes.chain(link["mtu"].as_u64()).min().into()
    }

    /// Returns networkd's DHCP options for a link. They make the new system use the same parts of a lease (routes and
    /// name servers) that the old system used.
    fn lease_options(&self, link: &Value) -> String {
        let routes = || self.routes[0].iter().filter(|route| route["dev"] == link["ifname"]);
        if let Some(route) = routes().find(|route| route["dst"] == "default") {
            // Keep the metric, which decides between the default routes of several cards.
            return format!("RouteMetric={}\n", route["metric"].as_u64().unwrap_or(0));
        }
        // A single address has no subnet, so even its routes without a gateway come from the lease.
        let is_single =
            addresses(link).any(|address| address["dynamic"] == true && address["prefixlen"] == 32);
        // The lease's name servers are not needed, because the old system's name servers are copied.
        if routes().any(|route| route["protocol"] == "dhcp" && (is_single || route["gateway"].is_string())) {
            format!("UseDNS=no\nRouteMetric={LAST_METRIC}\n")
        } else {
            "UseDNS=no\nUseRoutes=no\n".to_owned()
        }
    }

    /// Returns the settings that keep the old system's DHCP client id. networkd would otherwise identify itself by a
    /// new DUID, and the DHCP server might then grant a different address.
    fn client_id(&self, link: &Value) -> Option<String> {
        let index = link["ifindex"].to_string();
        let [_, hex] = self.facts.rows("client-id").find(|[own, _]| *own == index)?;
        let (iaid, duid) = hex.strip_prefix("ff")?.split_at_checked(8)?;
        let (duid_type, data) = duid.split_at_checked(4)?;
        let iaid = u32::from_str_radix(iaid, 16).ok()?;
        let duid_type = u16::from_str_radix(duid_type, 16).ok()?;
        let bytes: Vec<_> = data.as_bytes().chunks(2).map(String::from_utf8_lossy).collect();
        Some(format!(
            "ClientIdentifier=duid\nIAID={iaid}\nDUIDType={duid_type}\nDUIDRawData={}\n",
            bytes.join(":")
        ))
    }

    /// Returns the address settings of a link's file: the rest of `[Network]`, and the sections after it.
    fn addressing(&self, link: &Value) -> String {
        let (learned, fixed): (Vec<_>, Vec<_>) =
            addresses(link).partition(|address| address["dynamic"] == true);
        let has_lease = learned.iter().any(|address| address["family"] == "inet");
        let routes =
            |family: usize| self.routes[family].iter().filter(|route| route["dev"] == link["ifname"]);
        let mut file = if has_lease { "DHCP=ipv4\n".to_owned() } else { String::new() };
        file.extend(name_servers(self.facts).iter().map(|server| format!("DNS={server}\n")));
        let domains = self.facts.text("search");
        if !["", "."].contains(&domains) {
            file += &format!("Domains={domains}\n");
        }
        if has_lease {
            file += &format!("\n[DHCPv4]\n{}", self.lease_options(link));
            file.extend(self.client_id(link));
        }
        for address in fixed {
            let bits = &address["prefixlen"];
            file += &format!("\n[Address]\nAddress={}/{bits}\n", text(&address["local"]));
            file.extend(address["address"].as_str().map(|peer| format!("Peer={peer}/{bits}\n")));
        }
        // dhclient does not mark the routes that it adds.
        let is_leased =
            |route: &Value| has_lease && route["dst"] == "default" && route["protocol"] != "static";
        // Some DHCP clients configure a leased address as permanent. The address is then copied as static, so the
        // lease's routes must be copied too.
        let is_orphan = |route: &Value| !has_lease && route["protocol"] == "dhcp";
        let of_ipv4 = routes(0).filter(|route| is_orphan(route) || is_static(route) && !is_leased(route));
        file.extend(of_ipv4.filter_map(|it| route(it, "0.0.0.0/0")));
        file.extend(routes(1).filter(|it| is_static(it)).filter_map(|it| route(it, "::/0")));
        file
    }
}

fn note_leases(link: &Value, network: &mut Network) {
    let ipv4 = addresses(link).filter(|address| address["family"] == "inet");
    let (leased, fixed): (Vec<_>, Vec<_>) = ipv4.partition(|address| address["dynamic"] == true);
    network.leases.extend(leased.iter().map(|address| text(&address["local"]).to_owned()));
    // Masquerading uses an address in the gateway's network, or else the link's first address. A leased address comes
    // after the static ones, so a leased /32 is not chosen.
    if let (Some(leased), Some(fixed)) = (leased.first(), fixed.first())
        && leased["prefixlen"] == 32
    {
        network.warnings.push(format!(
            "containers will send from the static address {}, not from {}",
            text(&fixed["local"]),
            text(&leased["local"])
        ));
    }
}

fn route(route: &Value, everywhere: &str) -> Option<String> {
    if !is_plain(route) {
        return None;
    }
    let destination = if route["dst"] == "default" { everywhere } else { text(&route["dst"]) };
    let mut file = format!("\n[Route]\nDestination={destination}\n");
    // A working gateway must be on the link, even if the server's own address is a /32.
    file.extend(route["gateway"].as_str().map(|gateway| format!("Gateway={gateway}\nGatewayOnLink=yes\n")));
    // `ip` omits a metric of 0. Write it explicitly, because our default metric would rank the route behind the DHCP
    // routes of other network cards.
    file += &format!("Metric={}\n", route["metric"].as_u64().unwrap_or(0));
    file += &line("PreferredSource", &route["prefsrc"]);
    Some(file + &line("MTUBytes", &route["metrics"][0]["mtu"]))
}

fn is_static(route: &Value) -> bool {
    !["kernel", "dhcp", "ra", "redirect"].contains(&text(&route["protocol"]))
}

/// Whether the route has one next hop, in the route's own address family.
fn is_plain(route: &Value) -> bool {
    route["dev"].is_string() && route["via"].is_null() && ["", "unicast"].contains(&text(&route["type"]))
}

fn netdev(link: &Value) -> String {
    let data = &link["linkinfo"]["info_data"];
    let options = match section(link) {
        "Bond" => [
            line("Mode", &data["mode"]),
            format!("MIIMonitorSec={}ms\n", data["miimon"].as_u64().unwrap_or(0)),
            line("TransmitHashPolicy", &data["xmit_hash_policy"]),
            if data["mode"] == "802.3ad" {
                line("LACPTransmitRate", &data["ad_lacp_rate"])
            } else {
                String::new()
            },
        ]
        .concat(),
        "VLAN" => {
            line("Id", &data["id"]) + if data["protocol"] == "802.1ad" { "Protocol=802.1ad\n" } else { "" }
        }
        _ => format!("STP={}\n", data["stp_state"].as_u64() > Some(0)),
    };
    let head = [
        ("Name", &link["ifname"]),
        ("Kind", &link["linkinfo"]["info_kind"]),
        ("MACAddress", &link["address"]),
    ];
    format!(
        "[NetDev]\n{}\n[{}]\n{options}",
        head.map(|(key, value)| line(key, value)).concat(),
        section(link)
    )
}

/// Returns networkd's name for the link's kind, or an empty string if that kind cannot be preserved.
fn section(link: &Value) -> &'static str {
    match text(&link["linkinfo"]["info_kind"]) {
        "bond" => "Bond",
        "bridge" => "Bridge",
        "vlan" => "VLAN",
        _ => "",
    }
}

fn is_on(upper: &Value, lower: &Value) -> bool {
    match section(upper) {
        "" => false,
        "VLAN" => upper["link"] == lower["ifname"],
        _ => lower["master"] == upper["ifname"],
    }
}

fn addresses(link: &Value) -> impl Iterator<Item = &Value> {
    let all = link["addr_info"].as_array().into_iter().flatten();
    all.filter(|address| ["global", "site"].contains(&text(&address["scope"])))
}

/// Returns the name servers to keep. A resolver on the server itself is omitted, since it ends with the old system.
fn name_servers(facts: &Facts) -> Vec<IpAddr> {
    let mut servers = Vec::new();
    for server in facts.rows("nameserver").filter_map(|[text]| text.split(' ').next()?.parse::<IpAddr>().ok())
    {
        if !server.is_loopback() && !servers.contains(&server) {
            servers.push(server);
        }
    }
    servers
}

fn json(facts: &Facts, key: &str) -> Result<Vec<Value>, Obstacle> {
    match facts.text(key) {
        // A kernel without IPv6 has no such table.
        "" if key == "routes6" => Ok(Vec::new()),
        output => serde_json::from_str(output).map_err(|_| {
            Obstacle::new(
                "the server's `ip` does not describe its network as JSON",
                "install iproute2 5.0 or later there",
            )
        }),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Formats a `Key=value` line, or returns an empty string if the value is missing.
fn line(key: &str, value: &Value) -> String {
    match value {
        Value::String(text) => format!("{key}={text}\n"),
        Value::Number(number) => format!("{key}={number}\n"),
        _ => String::new(),
    }
}
