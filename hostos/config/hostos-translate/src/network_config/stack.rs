//! Bonds, bridges and VLANs, which all three formats describe alike apart from the names of their keys.

use super::{Link, lines, list, word};
use crate::output::Output;
use crate::yaml::{Node, Result};

/// An option of a bond or bridge.
struct Setting {
    /// The key in a `.netdev` file.
    key: &'static str,
    /// The names in version 2, and those in version 1 without their prefix.
    names: &'static str,
    /// The unit of a bare number.
    unit: &'static str,
    /// The words that the kernel's numbers stand for.
    words: &'static str,
}

const fn setting(key: &'static str, names: &'static str, unit: &'static str, words: &'static str) -> Setting {
    Setting { key, names, unit, words }
}

const BOND: [Setting; 17] = [
    setting(
        "Mode",
        "mode",
        "",
        "balance-rr active-backup balance-xor broadcast 802.3ad balance-tlb balance-alb",
    ),
    setting("LACPTransmitRate", "lacp-rate", "", "slow fast"),
    setting("MIIMonitorSec", "mii-monitor-interval miimon", "ms", ""),
    setting("UpDelaySec", "up-delay updelay", "ms", ""),
    setting("DownDelaySec", "down-delay downdelay", "ms", ""),
    setting("MinLinks", "min-links", "", ""),
    setting(
        "TransmitHashPolicy",
        "transmit-hash-policy xmit-hash-policy",
        "",
        "layer2 layer3+4 layer2+3 encap2+3 encap3+4",
    ),
    setting("AdSelect", "ad-select", "", "stable bandwidth count"),
    setting("AllSlavesActive", "all-members-active all-slaves-active", "", ""),
    setting("ARPIntervalSec", "arp-interval", "ms", ""),
    setting("ARPIPTargets", "arp-ip-targets arp-ip-target", "", ""),
    setting("ARPValidate", "arp-validate", "", "none active backup all"),
    setting("ARPAllTargets", "arp-all-targets", "", "any all"),
    setting("FailOverMACPolicy", "fail-over-mac-policy fail-over-mac", "", "none active follow"),
    setting("GratuitousARP", "gratuitous-arp num-grat-arp", "", ""),
    setting("PrimaryReselectPolicy", "primary-reselect-policy primary-reselect", "", "always better failure"),
    setting("ResendIGMP", "resend-igmp", "", ""),
];

const BRIDGE: [Setting; 6] = [
    setting("STP", "stp", "", ""),
    setting("ForwardDelaySec", "forward-delay fd", "", ""),
    setting("HelloTimeSec", "hello-time hello", "", ""),
    setting("MaxAgeSec", "max-age maxage", "", ""),
    setting("AgeingTimeSec", "ageing-time aging-time ageing", "", ""),
    setting("Priority", "priority bridgeprio", "", ""),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Bond,
    Bridge,
    Vlan,
}

impl Kind {
    /// The name of the kind's section in a `.netdev` file, which is also its key in a lower link's `.network` file.
    fn section(self) -> &'static str {
        match self {
            Self::Bond => "Bond",
            Self::Bridge => "Bridge",
            Self::Vlan => "VLAN",
        }
    }
}

/// A link that the machine creates.
#[derive(Clone)]
pub(super) struct Virtual<'n> {
    kind: Kind,
    pub(super) name: String,
    /// The `MACAddress=` line, which may be empty.
    mac: String,
    /// The lines of the kind's section.
    options: String,
    /// The ids of the ports, or of a VLAN's parent.
    pub(super) lower: Vec<&'n Node>,
    primary: Option<&'n Node>,
}

impl<'n> Virtual<'n> {
    /// Reads a link's MAC address and its lower links from these keys of `node`.
    pub(super) fn new(kind: Kind, name: &str, node: &'n Node, mac: &str, lower: &str) -> Result<Self> {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        if !(1..=15).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(node
                .at
                .error(format!("{name:?} is not a valid name of up to 15 characters for a link")));
        }
        let lower = if kind == Kind::Vlan { vec![node.require(lower)?] } else { list(node, lower) };
        let mac = lines("MACAddress", node.get(mac))?;
        Ok(Self { kind, name: name.to_owned(), mac, options: String::new(), lower, primary: None })
    }

    pub(super) fn set_vlan_id(&mut self, id: &Node) -> Result<()> {
        self.options = format!("Id={}\n", vlan_id(id)?);
        Ok(())
    }

    /// Sets an option of a bond or bridge, by its name in any of the formats.
    pub(super) fn set(&mut self, out: &mut Output, key: &str, node: &'n Node) -> Result<()> {
        let dashed = key.replace('_', "-");
        let name = dashed.trim_start_matches("bond-").trim_start_matches("bridge-");
        let table: &[Setting] = if self.kind == Kind::Bond { &BOND } else { &BRIDGE };
        let Some(setting) = table.iter().find(|it| it.names.split(' ').any(|known| known == name)) else {
            match (self.kind, name) {
                (Kind::Bond, "primary") => self.primary = Some(node),
                // ifupdown needs this line to take the ports from their own entries, as we do anyway.
                (Kind::Bond, "slaves") if node.text().is_ok_and(|text| text == "none") => {}
                _ => out.unknown_key(key, node, table.iter().flat_map(|it| it.names.split(' '))),
            }
            return Ok(());
        };
        for value in node.one_or_more() {
            self.options += &format!("{}={}\n", setting.key, setting.value(value)?);
        }
        Ok(())
    }

    /// Turns the spanning tree on unless an option says otherwise, as netplan does for a bridge with parameters.
    pub(super) fn default_to_stp(&mut self) {
        if self.kind == Kind::Bridge && !self.options.contains("STP=") {
            self.options += "STP=true\n";
        }
    }

    pub(super) fn netdev(&self) -> String {
        let Self { name, mac, options, .. } = self;
        let section = self.kind.section();
        format!("[NetDev]\nName={name}\nKind={}\n{mac}\n[{section}]\n{options}", section.to_lowercase())
    }
}

impl Setting {
    fn value(&self, node: &Node) -> Result<String> {
        let text = word(node)?;
        let number = text.parse::<usize>().ok();
        if self.words.is_empty() {
            return Ok(format!(
                "{}{}",
                text.replace(',', " "),
                if number.is_some() { self.unit } else { "" }
            ));
        }
        let mut words = self.words.split(' ').enumerate();
        let found = words.find(|(index, word)| *word == text || number == Some(*index));
        let wrong = || node.at.error(format!("`{text}` is not one of {}", self.words.replace(' ', ", ")));
        found.map(|(_, word)| word.to_owned()).ok_or_else(wrong)
    }
}

pub(super) fn vlan_id(node: &Node) -> Result<u16> {
    let id = node.text()?.parse().ok().filter(|id| *id <= 4094);
    id.ok_or_else(|| node.at.error("a VLAN's id is a number up to 4094"))
}

/// Names a bond, bridge or VLAN in the files of the links below it. Changes nothing if it fails.
pub(super) fn attach(upper: &Virtual<'_>, links: &mut [Link<'_>]) -> Result<()> {
    let mut found = Vec::new();
    for node in &upper.lower {
        let id = node.text()?;
        let position = links.iter().position(|link| link.id == id);
        let index = position.ok_or_else(|| node.at.error(format!("there is no link `{id}`")))?;
        if links[index].device.as_ref().is_some_and(|device| device.name == upper.name) {
            return Err(node.at.error(format!("`{id}` cannot be on itself")));
        }
        if upper.kind != Kind::Vlan && links[index].is_port {
            return Err(node.at.error(format!("`{id}` is a port of another link already")));
        }
        found.push(index);
    }
    let primary = upper.primary.map(Node::text).transpose()?;
    if let Some(node) = upper.primary
        && !found.iter().any(|index| Some(links[*index].id.as_str()) == primary)
    {
        return Err(node.at.error(format!("this is not a port of {}", upper.name)));
    }
    for index in found {
        let link = &mut links[index];
        link.network += &format!("{}={}\n", upper.kind.section(), upper.name);
        if upper.kind != Kind::Vlan {
            link.is_port = true;
            link.network += "LinkLocalAddressing=no\n";
        }
        if Some(link.id.as_str()) == primary {
            link.network += "PrimarySlave=true\n";
        }
    }
    Ok(())
}
