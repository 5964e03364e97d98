//! `.netdev` files: bonds, bridges, VLANs and dummy links, with their options as netlink attributes.

use std::collections::BTreeMap;
use std::time::Duration;

use unit_file::TimeSpan;

use super::sections::{Setting, settings};
use super::{Warning, matching};

/// The kinds of link that a file may declare.
const KINDS: [&str; 4] = ["bond", "bridge", "dummy", "vlan"];

const BOND_MODE: u16 = 1;
const BOND_MII_MONITOR: u16 = 3;
const BOND_ARP_INTERVAL: u16 = 7;
const BOND_ARP_TARGETS: u16 = 8;
const VLAN_ID: u16 = 1;

/// How an option's text becomes an attribute.
#[derive(Clone, Copy)]
enum Value {
    /// One of these words, encoded as its index in this many bytes.
    Choice(&'static str, usize),
    /// A number up to this maximum, encoded in this many bytes.
    Number(u32, usize),
    /// A boolean, encoded in this many bytes.
    Flag(usize),
    /// A duration, encoded in units of this many milliseconds.
    Span(u128),
    VlanProtocol,
    /// A list of addresses, which accumulates over several lines.
    Addresses,
}

const MODES: &str = "balance-rr active-backup balance-xor broadcast 802.3ad balance-tlb balance-alb";
const ACTIVE_BACKUP: u8 = 1;

/// The supported options: section, key, the attribute's number in `if_link.h`, and its encoding.
const OPTIONS: &[(&str, &str, u16, Value)] = &[
    ("Bond", "Mode", BOND_MODE, Value::Choice(MODES, 1)),
    ("Bond", "MIIMonitorSec", BOND_MII_MONITOR, Value::Span(1)),
    ("Bond", "UpDelaySec", 4, Value::Span(1)),
    ("Bond", "DownDelaySec", 5, Value::Span(1)),
    ("Bond", "ARPIntervalSec", BOND_ARP_INTERVAL, Value::Span(1)),
    ("Bond", "ARPIPTargets", BOND_ARP_TARGETS, Value::Addresses),
    ("Bond", "ARPValidate", 9, Value::Choice("none active backup all", 4)),
    ("Bond", "ARPAllTargets", 10, Value::Choice("any all", 4)),
    ("Bond", "PrimaryReselectPolicy", 12, Value::Choice("always better failure", 1)),
    ("Bond", "FailOverMACPolicy", 13, Value::Choice("none active follow", 1)),
    ("Bond", "TransmitHashPolicy", 14, Value::Choice("layer2 layer3+4 layer2+3 encap2+3 encap3+4", 1)),
    ("Bond", "ResendIGMP", 15, Value::Number(255, 4)),
    ("Bond", "GratuitousARP", 16, Value::Number(255, 1)),
    ("Bond", "AllSlavesActive", 17, Value::Flag(1)),
    ("Bond", "MinLinks", 18, Value::Number(255, 4)),
    ("Bond", "LACPTransmitRate", 21, Value::Choice("slow fast", 1)),
    ("Bond", "AdSelect", 22, Value::Choice("stable bandwidth count", 1)),
    ("Bridge", "ForwardDelaySec", 1, Value::Span(10)),
    ("Bridge", "HelloTimeSec", 2, Value::Span(10)),
    ("Bridge", "MaxAgeSec", 3, Value::Span(10)),
    ("Bridge", "AgeingTimeSec", 4, Value::Span(10)),
    ("Bridge", "STP", 5, Value::Flag(4)),
    ("Bridge", "Priority", 6, Value::Number(65_535, 2)),
    ("Bridge", "MulticastSnooping", 23, Value::Flag(1)),
    ("Bridge", "MulticastQuerier", 25, Value::Flag(1)),
    ("VLAN", "Id", VLAN_ID, Value::Number(4094, 2)),
    ("VLAN", "Protocol", 5, Value::VlanProtocol),
];

/// A link that is to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NetDev {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) mtu: Option<u32>,
    pub(crate) mac: Option<Vec<u8>>,
    /// The netlink attributes that are specific to the link's kind.
    pub(crate) options: BTreeMap<u16, Vec<u8>>,
}

impl NetDev {
    /// Parses a file and its drop-ins. Returns `None` if they do not declare a link that can be created.
    pub(crate) fn parse(texts: &[&str]) -> (Option<Self>, Vec<Warning>) {
        let mut device = Self::default();
        let mut warnings = Vec::new();
        let mut sections: Vec<_> = texts.iter().flat_map(|text| settings(text, &mut warnings)).collect();
        // Read `[NetDev]` first, because its `Kind=` decides which other sections are valid.
        sections.sort_by_key(|section| section.name != "NetDev");
        let mut lines = BTreeMap::new();
        for section in &sections {
            for setting in &section.settings {
                lines.insert(setting.key.as_str(), setting.line);
                if let Err(message) = device.set(&section.name, setting) {
                    warnings.push(Warning { line: setting.line, message });
                }
            }
        }
        let line_of = |key: &str| lines.get(key).copied().unwrap_or(1);
        let is_conditional = sections.iter().any(|it| it.name == "Match" && !it.settings.is_empty());
        let problem = if !KINDS.contains(&device.kind.as_str()) {
            Some(format!("Kind={} is not one of {}", device.kind, KINDS.join(", ")))
        } else if device.name.is_empty() {
            Some("there is no valid Name=".to_owned())
        } else if device.kind == "vlan" && !device.options.contains_key(&VLAN_ID) {
            Some("there is no valid Id= in [VLAN]".to_owned())
        } else {
            is_conditional.then(|| "[Match] cannot be evaluated".to_owned())
        };
        if let Some(problem) = problem {
            warnings.push(Warning {
                line: line_of("Kind"),
                message: format!("{problem}, so no link is created"),
            });
            return (None, warnings);
        }
        for (key, number, needs) in device.without_effect() {
            if device.options.remove(&number).is_some() {
                warnings.push(Warning {
                    line: line_of(key),
                    message: format!("{key}= has no effect without {needs}"),
                });
            }
        }
        if device.is_unmonitored_backup() {
            warnings.push(Warning {
                line: line_of("Mode"),
                message: "this bond does not fail over without a monitor; add MIIMonitorSec=100ms".to_owned(),
            });
        }
        (Some(device), warnings)
    }

    fn is_unmonitored_backup(&self) -> bool {
        let is_backup =
            self.kind == "bond" && self.options.get(&BOND_MODE).is_some_and(|mode| mode[0] == ACTIVE_BACKUP);
        is_backup && !self.is_set(BOND_MII_MONITOR) && !self.is_set(BOND_ARP_INTERVAL)
    }

    fn is_set(&self, option: u16) -> bool {
        self.options.get(&option).is_some_and(|value| value.iter().any(|byte| *byte != 0))
    }

    /// Returns the bond options that the kernel would reject because another setting is missing. Each tuple has the
    /// option's key, its attribute number and the missing setting, such as `("UpDelaySec", 4, "MIIMonitorSec=")`.
    fn without_effect(&self) -> Vec<(&'static str, u16, &'static str)> {
        let mut found = Vec::new();
        if self.kind != "bond" {
            return found;
        }
        if self.options.get(&BOND_MODE).is_none_or(|mode| mode[0] != 4) {
            found.push(("LACPTransmitRate", 21, "Mode=802.3ad"));
        }
        if !self.is_set(BOND_MII_MONITOR) {
            found.extend([("UpDelaySec", 4, "MIIMonitorSec="), ("DownDelaySec", 5, "MIIMonitorSec=")]);
        }
        found
    }

    fn set(&mut self, section: &str, setting: &Setting) -> Result<(), String> {
        match (section, setting.key.as_str()) {
            ("NetDev", "Description") => {}
            ("NetDev", "Kind") => self.kind.clone_from(&setting.value),
            ("NetDev", "Name") => self.name = setting.link_name()?,
            ("NetDev", "MTUBytes") => self.mtu = Some(setting.mtu()?),
            // `none` is the same as the default, because a MAC address is never derived from the machine ID. A bond or
            // bridge takes a port's address.
            ("NetDev", "MACAddress") if setting.value == "none" => self.mac = None,
            ("NetDev", "MACAddress") => {
                self.mac =
                    Some(matching::mac(&setting.value).ok_or_else(|| setting.bad("a hardware address"))?);
            }
            (_, key) => {
                if !section.eq_ignore_ascii_case(&self.kind) {
                    return Err(setting.unknown(section));
                }
                let known = OPTIONS
                    .iter()
                    .find(|&&(known_section, known_key, ..)| known_section == section && known_key == key);
                let &(_, _, number, value) = known.ok_or_else(|| setting.unknown(section))?;
                let bytes = encode(value, setting)?;
                let is_added = matches!(value, Value::Addresses) && !bytes.is_empty();
                if is_added {
                    self.options.entry(number).or_default().extend(bytes);
                } else {
                    self.options.insert(number, bytes);
                }
            }
        }
        Ok(())
    }
}

fn encode(value: Value, setting: &Setting) -> Result<Vec<u8>, String> {
    let text = setting.value.as_str();
    let (number, bytes) = match value {
        Value::Choice(words, bytes) => {
            let position = words.split(' ').position(|word| word == text);
            (
                position.ok_or_else(|| setting.bad(&format!("one of {}", words.replace(' ', ", "))))? as u32,
                bytes,
            )
        }
        Value::Number(max, bytes) => {
            let number = text.parse::<u32>().ok().filter(|number| *number <= max);
            (number.ok_or_else(|| setting.bad(&format!("a number up to {max}")))?, bytes)
        }
        Value::Flag(bytes) => (u32::from(setting.boolean()?), bytes),
        Value::Span(unit) => match unit_file::parse_span(text, Duration::from_secs(1)) {
            Some(TimeSpan::Finite(span)) => (u32::try_from(span.as_millis() / unit).unwrap_or(u32::MAX), 4),
            _ => return Err(setting.bad("a time span, such as 100ms")),
        },
        Value::VlanProtocol => {
            return match text.to_lowercase().as_str() {
                "802.1q" => Ok(vec![0x81, 0x00]),
                "802.1ad" => Ok(vec![0x88, 0xa8]),
                _ => Err(setting.bad("802.1q or 802.1ad")),
            };
        }
        Value::Addresses => {
            let mut addresses: Vec<std::net::Ipv4Addr> = Vec::new();
            setting.list(&mut addresses, |word| word.parse().ok())?;
            // Each address becomes a netlink attribute of 8 bytes. The kernel ignores the attribute's type.
            let header = [8u16.to_ne_bytes(), [0, 0]].concat();
            return Ok(addresses.iter().flat_map(|it| [header.as_slice(), &it.octets()].concat()).collect());
        }
    };
    Ok(match bytes {
        1 => vec![number as u8],
        2 => (number as u16).to_ne_bytes().into(),
        _ => number.to_ne_bytes().into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> (Option<NetDev>, String) {
        let (device, warnings) = NetDev::parse(&[text]);
        (device, warnings.iter().map(|warning| format!("{warning}\n")).collect())
    }

    #[test]
    fn a_bond_keeps_the_options_that_its_mode_allows() {
        let text = "[Bond]\nMode=802.3ad\nMIIMonitorSec=0.1\nLACPTransmitRate=fast\n[NetDev]\nName=bond0\nKind=bond\n";
        let (device, warnings) = parse(text);
        let expected = [(1, vec![4]), (3, 100u32.to_ne_bytes().to_vec()), (21, vec![1])];
        assert_eq!((device.unwrap().options, warnings.as_str()), (BTreeMap::from(expected), ""));
        let (device, warnings) = parse(&text.replace("802.3ad", "active-backup"));
        assert_eq!(device.unwrap().options.len(), 2);
        assert_eq!(warnings, "line 4: LACPTransmitRate= has no effect without Mode=802.3ad\n");
    }

    #[test]
    fn a_backup_bond_without_a_monitor_is_a_warning() {
        let text = "[NetDev]\nName=bond0\nKind=bond\n[Bond]\nMode=active-backup\n";
        assert!(parse(text).1.starts_with("line 5: this bond does not fail over"));
        assert_eq!(parse(&format!("{text}ARPIntervalSec=1\n")).1, "");
    }

    #[test]
    fn an_incomplete_file_creates_nothing_and_says_why() {
        for (text, expected) in [
            ("Name=wg0\nKind=wireguard", "line 3: Kind=wireguard is not one of"),
            ("Name=a/b\nKind=bridge", "no valid Name="),
            ("Name=v\nKind=vlan\n[VLAN]\nId=4095", "line 5: Id= wants a number up to 4094"),
            ("Name=b\nKind=bond\n[Match]\nHost=a", "[Match] cannot be evaluated"),
        ] {
            let (device, warnings) = parse(&format!("[NetDev]\n{text}\n"));
            assert!(device.is_none() && warnings.contains(expected), "{warnings}");
        }
    }
}
