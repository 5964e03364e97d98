//! Parses dracut's kernel arguments for bonds and VLANs, and combines them with those of `ip=`. It does no I/O.
//!
//! ```text
//! bond=NAME[:PORT,…[:OPTION=VALUE,…[:MTU]]]
//! vlan=NAME:PARENT
//! ```
//!
//! Each argument is translated to a `.netdev` file, so both forms accept the same values.

use crate::file::{Match, NetDev, NetworkFile, Stacking};

/// The bonding driver's options. Each has its key in a `.netdev` file, the unit of its value, and the words that its
/// numeric values stand for.
const BOND_OPTIONS: [(&str, &str, &str, &str); 11] = [
    ("mode", "Mode", "", "balance-rr active-backup balance-xor broadcast 802.3ad balance-tlb balance-alb"),
    ("miimon", "MIIMonitorSec", "ms", ""),
    ("updelay", "UpDelaySec", "ms", ""),
    ("downdelay", "DownDelaySec", "ms", ""),
    ("arp_interval", "ARPIntervalSec", "ms", ""),
    ("arp_ip_target", "ARPIPTargets", "", ""),
    ("fail_over_mac", "FailOverMACPolicy", "", "none active follow"),
    ("xmit_hash_policy", "TransmitHashPolicy", "", "layer2 layer3+4 layer2+3 encap2+3 encap3+4"),
    ("lacp_rate", "LACPTransmitRate", "", "slow fast"),
    ("ad_select", "AdSelect", "", "stable bandwidth count"),
    ("min_links", "MinLinks", "", ""),
];

/// A bond or VLAN of the kernel command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VirtualLink {
    pub(crate) netdev: NetDev,
    /// The ports of a bond, or the parent of a VLAN.
    lower: Vec<String>,
    /// The whole argument, for messages.
    argument: String,
}

impl VirtualLink {
    pub(crate) fn bond(value: &str) -> Result<Self, String> {
        let mut fields = value.splitn(4, ':');
        let mut next = |default| fields.next().filter(|field| !field.is_empty()).unwrap_or(default);
        let name = next("bond0");
        let ports = next("eth0,eth1");
        let options = next("mode=balance-rr");
        let mut lines = vec![format!("[NetDev]\nName={name}\nKind=bond")];
        match next("") {
            "" => {}
            mtu => lines.push(format!("MTUBytes={mtu}")),
        }
        lines.push("[Bond]".to_owned());
        // Without a monitor, a bond keeps sending to a port whose cable is pulled. An option may override this line.
        if !options.contains("arp_interval=") {
            lines.push("MIIMonitorSec=100ms".to_owned());
        }
        for option in options.split(',') {
            lines.push(bond_setting(option)?);
        }
        Self::new(format!("bond={value}"), &lines.join("\n"), ports.split(','))
    }

    pub(crate) fn vlan(value: &str) -> Result<Self, String> {
        let (name, parent) = value.split_once(':').ok_or("it is not NAME:PARENT, such as eth0.5:eth0")?;
        let digits = name.rsplit_once('.').map(|(_, id)| id).or_else(|| name.strip_prefix("vlan"));
        let id = digits.and_then(|digits| digits.parse::<u16>().ok());
        let id = id.ok_or("the name does not end with the VLAN's id, as eth0.5 and vlan5 do")?;
        Self::new(
            format!("vlan={value}"),
            &format!("[NetDev]\nName={name}\nKind=vlan\n[VLAN]\nId={id}"),
            [parent],
        )
    }

    fn new<'a>(
        argument: String,
        text: &str,
        lower: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, String> {
        let (netdev, warnings) = NetDev::parse(&[text]);
        if let Some(warning) = warnings.into_iter().next() {
            return Err(warning.message);
        }
        let netdev = netdev.ok_or("it declares no link")?;
        let lower: Vec<String> = lower.into_iter().map(str::to_owned).collect();
        if let Some(name) =
            lower.iter().find(|name| name.is_empty() || name.contains(':') || **name == netdev.name)
        {
            return Err(format!("{} cannot be on `{name}`", netdev.name));
        }
        Ok(Self { netdev, lower, argument })
    }
}

fn bond_setting(option: &str) -> Result<String, String> {
    let (name, value) = option.split_once('=').ok_or_else(|| format!("`{option}` has no value"))?;
    let Some((_, key, unit, words)) = BOND_OPTIONS.iter().find(|(known, ..)| *known == name) else {
        return Err(format!("`{name}` is not one of {}", BOND_OPTIONS.map(|(known, ..)| known).join(", ")));
    };
    let word = value.parse().ok().and_then(|number| words.split_whitespace().nth(number));
    Ok(format!("{key}={}{unit}", word.unwrap_or(value).replace(';', " ")))
}

/// Combines the `files` of the `ip=` arguments with the files that `links` need, in the order in which they are tried.
///
/// Unless `ip=` names a link, it uses DHCP if nothing is stacked on it, and has no address otherwise. A port that
/// carries only tagged frames would never get a lease.
pub(crate) fn stack(files: Vec<NetworkFile>, links: &[VirtualLink]) -> Vec<(NetworkFile, Stacking)> {
    let mut all: Vec<_> = files.into_iter().map(|file| (file, Stacking::default())).collect();
    let plain = |name: &str, link: &VirtualLink, dhcp4: bool| {
        let automatic = NetworkFile {
            name: link.argument.clone(),
            matching: Match::by_name(name),
            ..NetworkFile::automatic()
        };
        let file = if dhcp4 {
            automatic
        } else {
            NetworkFile { dhcp4, link_local: false, accept_ra: Some(false), ..automatic }
        };
        (file, Stacking::default())
    };
    let position = |all: &[(NetworkFile, Stacking)], name: &str| {
        all.iter().position(|(file, _)| file.matching == Match::by_name(name))
    };
    for link in links {
        for name in &link.lower {
            let index = position(&all, name).unwrap_or_else(|| {
                all.push(plain(name, link, false));
                all.len() - 1
            });
            let (file, stacking) = &mut all[index];
            // `ip=CARD:off` asks for no address, but the card must still be up.
            if file.unmanaged {
                *file = plain(name, link, false).0;
            }
            if link.netdev.kind == "vlan" {
                stacking.vlans.push(link.netdev.name.clone());
            } else {
                file.dhcp4 = false;
                stacking.controller = Some(("bond", link.netdev.name.clone()));
            }
        }
    }
    for link in links {
        if position(&all, &link.netdev.name).is_none() {
            all.push(plain(&link.netdev.name, link, true));
        }
    }
    // A pattern for ports, such as `eth*`, also matches the VLAN `eth0.5`, so that must be tried first.
    let is_virtual =
        |file: &NetworkFile| links.iter().any(|link| file.matching == Match::by_name(&link.netdev.name));
    all.sort_by_key(|(file, stacking)| {
        (file.matching.is_for_all(), !is_virtual(file), stacking.controller.is_none())
    });
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::CommandLine;

    /// Describes each file of a command line as its link, followed by what the link gets.
    fn outcome(line: &str) -> Vec<String> {
        let (parsed, warnings) = CommandLine::parse(line);
        assert_eq!(warnings, [""; 0]);
        let describe = |(file, stacking): (NetworkFile, Stacking)| {
            let mut words = vec![file.matching.full_names().next().unwrap_or("pattern").to_owned()];
            words.extend(file.dhcp4.then(|| "dhcp".to_owned()));
            words.extend(file.addresses.iter().map(|it| it.prefix.address.to_string()));
            words.extend(stacking.controller.map(|(_, bond)| format!("in {bond}")));
            words.extend(stacking.vlans.iter().map(|vlan| format!("under {vlan}")));
            words.join(" ")
        };
        stack(parsed.files, &parsed.links).into_iter().map(describe).collect()
    }

    #[test]
    fn only_the_top_link_gets_an_address_unless_ip_names_another() {
        assert_eq!(outcome("vlan=eth0.5:eth0"), ["eth0.5 dhcp", "eth0 under eth0.5"]);
        assert_eq!(outcome("vlan=vlan5:eth0 ip=eth0:dhcp"), ["vlan5 dhcp", "eth0 dhcp under vlan5"]);
        assert_eq!(
            outcome("ip=dhcp bond=bond0"),
            ["bond0 dhcp", "eth0 in bond0", "eth1 in bond0", "pattern dhcp"]
        );
        assert_eq!(
            outcome("vlan=bond0.7:bond0 ip=10.0.0.5:::24::bond0.7:none bond=bond0:eth*:mode=4"),
            ["bond0.7 10.0.0.5", "bond0 under bond0.7", "pattern in bond0"]
        );
    }

    #[test]
    fn options_mean_what_they_mean_in_a_netdev_file() {
        let of_file = |text: &str| NetDev::parse(&[&format!("[NetDev]\n{text}")]).0.unwrap();
        assert_eq!(
            VirtualLink::bond("b:x,y:mode=4,lacp_rate=1,miimon=200,xmit_hash_policy=layer3+4:9000")
                .unwrap()
                .netdev,
            of_file(
                "Name=b\nKind=bond\nMTUBytes=9000\n[Bond]\nMode=802.3ad\nLACPTransmitRate=fast\nMIIMonitorSec=0.2\n\
                 TransmitHashPolicy=layer3+4"
            )
        );
        assert_eq!(
            VirtualLink::bond("b:x:mode=1,arp_interval=1000,arp_ip_target=10.0.0.1;10.0.0.2").unwrap().netdev,
            of_file(
                "Name=b\nKind=bond\n[Bond]\nMode=active-backup\nARPIntervalSec=1\nARPIPTargets=10.0.0.1 10.0.0.2"
            )
        );
        assert_eq!(
            VirtualLink::vlan("vlan0005:x").unwrap().netdev,
            of_file("Name=vlan0005\nKind=vlan\n[VLAN]\nId=5")
        );
    }
}
