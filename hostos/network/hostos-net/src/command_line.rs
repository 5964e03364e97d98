//! Parses `ip=` and `nameserver=` on the kernel command line, in both the kernel's and dracut's syntax. It does no I/O.
//! Bonds and VLANs are in [`crate::virtual_link`].
//!
//! ```text
//! ip=METHOD
//! ip=CARD:METHOD[:MTU[:MAC]]
//! ip=ADDRESS:SERVER:GATEWAY:NETMASK:HOSTNAME:CARD:METHOD[:DNS[:DNS[:NTP]] | :MTU[:MAC]]
//! ```

use std::net::{IpAddr, Ipv4Addr};

use crate::dhcp::message::class_prefix;
use crate::file::{Dhcp6Start, Match, NetworkFile, Prefix, StaticAddress, StaticRoute, mac};
use crate::virtual_link::VirtualLink;

/// The network arguments of dracut that are not supported. They cause a warning.
const UNSUPPORTED: [&str; 4] = ["bridge", "ifname", "rd.route", "team"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandLine {
    /// The configuration of each card.
    pub(crate) files: Vec<NetworkFile>,
    pub(crate) links: Vec<VirtualLink>,
    pub(crate) dns: Vec<IpAddr>,
    pub(crate) hostname: Option<String>,
}

impl CommandLine {
    /// Parses a kernel command line. An invalid argument is ignored as a whole, with a warning.
    pub(crate) fn parse(line: &str) -> (Self, Vec<String>) {
        let line = line.replace('"', "");
        let arguments = line.split_whitespace().filter_map(|word| word.split_once('='));
        let boot_card = arguments.clone().find(|(key, _)| *key == "BOOTIF");
        // PXELINUX prefixes the MAC address with the hardware type, such as `01-`.
        let boot_card = boot_card.and_then(|(_, value)| mac(value).or_else(|| mac(value.get(3..)?)));
        let boot_card = boot_card.map_or_else(|| Match::by_name("eth0"), Match::by_mac);
        let mut all = Self::default();
        let mut warnings = Vec::new();
        for (key, value) in arguments {
            let result = match key {
                "ip" => parse_ip(value, &boot_card).map(|file| all.add(file)),
                "bond" => VirtualLink::bond(value).map(|link| all.links.push(link)),
                "vlan" => VirtualLink::vlan(value).map(|link| all.links.push(link)),
                "nameserver" => address(value).map(|server| all.dns.extend(server)),
                _ if UNSUPPORTED.contains(&key) => Err("use .network and .netdev files instead".to_owned()),
                _ => Ok(()),
            };
            if let Err(reason) = result {
                warnings.push(format!("the kernel argument {key}={value} is ignored: {reason}"));
            }
        }
        all.files.sort_by_key(|file| file.matching.is_for_all());
        (all, warnings)
    }

    fn add(&mut self, new: NetworkFile) {
        self.hostname = new.dhcp.hostname.clone().or(self.hostname.take());
        let Some(file) = self.files.iter_mut().find(|file| file.matching == new.matching) else {
            return self.files.push(new);
        };
        file.addresses.extend(new.addresses);
        file.routes.extend(new.routes);
        file.dns.extend(new.dns);
        file.ntp.extend(new.ntp);
        file.dhcp4 |= new.dhcp4;
        file.unmanaged &= new.unmanaged;
        file.dhcp.use_mtu &= new.dhcp.use_mtu;
        file.dhcp.hostname = new.dhcp.hostname.or(file.dhcp.hostname.take());
        file.mtu = new.mtu.or(file.mtu);
        file.mac = new.mac.or(file.mac.take());
        if new.dhcp6.start == Dhcp6Start::Alone {
            file.dhcp6 = new.dhcp6;
        }
    }
}

fn parse_ip(value: &str, boot_card: &Match) -> Result<NetworkFile, String> {
    let fields = split(value);
    let field = |at: usize| fields.get(at).copied().unwrap_or_default();
    let mut file = NetworkFile { name: format!("ip={value}"), ..NetworkFile::automatic() };
    let (card, method, rest) = if !value.starts_with(|c: char| c.is_ascii_alphabetic()) {
        // The server of an NFS root, or the one that PXELINUX booted from, means nothing to the link.
        address(field(1))?;
        set_address(&mut file, field(0), field(2), field(3))?;
        file.dhcp.hostname = match field(4) {
            "" => None,
            name if crate::is_name(name) && name.len() <= 64 => Some(name.to_owned()),
            name => return Err(format!("`{name}` is not a valid host name")),
        };
        (field(5), field(6), fields.get(7..))
    } else if fields.len() == 1 {
        ("", value, None)
    } else {
        (field(0), field(1), fields.get(2..))
    };
    set_method(&mut file, method)?;
    set_rest(&mut file, rest.unwrap_or_default())?;
    file.matching = match card {
        "" if file.unmanaged => return Err("it has neither an address nor a card to leave alone".to_owned()),
        "" if file.addresses.is_empty() && file.mac.is_none() => Match::by_name("*"),
        "" => boot_card.clone(),
        name => Match::by_name(name),
    };
    Ok(file)
}

/// Splits at the colons outside of brackets.
fn split(value: &str) -> Vec<&str> {
    let mut is_inside = false;
    let is_separator = |c: char| {
        is_inside = c == '[' || is_inside && c != ']';
        c == ':' && !is_inside
    };
    value.split(is_separator).collect()
}

fn address(field: &str) -> Result<Option<IpAddr>, String> {
    if field.is_empty() {
        return Ok(None);
    }
    let parsed = field.trim_matches(['[', ']']).parse::<IpAddr>();
    let address = parsed.map_err(|_| format!("`{field}` is not a valid IP address"))?;
    Ok((!address.is_unspecified()).then_some(address))
}

fn set_address(file: &mut NetworkFile, own: &str, gateway: &str, mask: &str) -> Result<(), String> {
    let own = address(own)?;
    if let Some(address) = own {
        let bits = prefix_length(address, mask).ok_or_else(|| format!("`{mask}` is not a valid netmask"))?;
        file.addresses.push(StaticAddress::plain(Prefix { address, bits }));
    }
    if let Some(gateway) = address(gateway)? {
        if own.is_some_and(|own| own.is_ipv4() != gateway.is_ipv4()) {
            return Err("the address and the gateway are of different IP versions".to_owned());
        }
        // Hosting providers give out single addresses, whose gateway is outside of their network.
        file.routes.push(StaticRoute { on_link: true, ..StaticRoute::default_through(gateway) });
    }
    Ok(())
}

fn prefix_length(address: IpAddr, mask: &str) -> Option<u8> {
    match (address, mask.parse().map(Ipv4Addr::to_bits)) {
        (IpAddr::V4(address), _) if mask.is_empty() => Some(class_prefix(address)),
        (IpAddr::V6(_), _) if mask.is_empty() => Some(64),
        (IpAddr::V4(_), Ok(mask)) => {
            (mask.leading_ones() == mask.count_ones()).then_some(mask.count_ones() as u8)
        }
        _ => Some(format!("{address}/{mask}").parse::<Prefix>().ok()?.bits),
    }
}

fn set_method(file: &mut NetworkFile, methods: &str) -> Result<(), String> {
    file.dhcp4 = false;
    for method in methods.split(',') {
        match method {
            "" => file.dhcp4 |= file.addresses.is_empty(),
            "none" | "off" | "static" => file.unmanaged = file.addresses.is_empty(),
            "dhcp" | "on" | "any" => file.dhcp4 = true,
            "dhcp6" => file.dhcp6.start = Dhcp6Start::Alone,
            "auto6" | "either6" => {}
            _ => return Err(format!("`{method}` is not one of none, dhcp, dhcp6 and auto6")),
        }
    }
    Ok(())
}

fn set_rest(file: &mut NetworkFile, rest: &[&str]) -> Result<(), String> {
    let Some((first, others)) = rest.split_first() else { return Ok(()) };
    let servers: Result<Vec<_>, _> = rest.iter().map(|field| address(field)).collect();
    if let (Ok(servers), ..=3) = (servers, rest.len()) {
        file.dns.extend(servers.iter().take(2).flatten());
        file.ntp.extend(servers.iter().skip(2).flatten().map(ToString::to_string));
        return Ok(());
    }
    let invalid = || format!("`{}` is neither DNS:DNS:NTP nor MTU:MAC", rest.join(":"));
    if !first.is_empty() {
        file.mtu = Some(first.parse::<u16>().ok().filter(|mtu| *mtu >= 68).ok_or_else(invalid)?.into());
        file.dhcp.use_mtu = false;
    }
    let digits = others.concat();
    if !digits.is_empty() {
        file.mac = Some(mac(&digits).ok_or_else(invalid)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(line: &str) -> Vec<NetworkFile> {
        let (parsed, warnings) = CommandLine::parse(line);
        assert_eq!(warnings, [""; 0]);
        parsed.files
    }

    #[test]
    fn arguments_for_one_card_add_up_and_come_before_those_for_all() {
        let files = files(
            "ip=dhcp ip=10.0.0.5::10.0.0.1:255.255.254.0:vps:eth1:none:10.0.0.53::10.0.0.123 \
             ip=[fd00::5]::[fe80::1]:56::eth1:off:1400:02:00:00:00:00:07",
        );
        let [card, others] = files.as_slice() else { panic!("{files:?}") };
        let prefixes: Vec<Prefix> = card.addresses.iter().map(|it| it.prefix).collect();
        assert_eq!(prefixes, ["10.0.0.5/23", "fd00::5/56"].map(|it| it.parse().unwrap()));
        assert_eq!(card.dns, [IpAddr::from([10, 0, 0, 53])]);
        assert_eq!(card.ntp, ["10.0.0.123"]);
        assert_eq!((card.routes.len(), card.mtu, &card.mac), (2, Some(1400), &Some(vec![2, 0, 0, 0, 0, 7])));
        assert!(!card.dhcp4 && others.dhcp4 && others.matching.is_for_all());
    }

    #[test]
    fn an_address_without_a_card_goes_to_one_card() {
        let line = "ip=10.0.0.5:10.0.0.2:10.0.0.1:255.255.255.0";
        assert_eq!(files(line)[0].matching, Match::by_name("eth0"));
        let booted = files(&format!("{line} BOOTIF=01-02-00-00-00-00-07"));
        assert_eq!(booted[0].matching, Match::by_mac(vec![2, 0, 0, 0, 0, 7]));
    }

    #[test]
    fn methods_apply_to_their_cards() {
        let files = files("ip=eth0:dhcp,dhcp6:9000 ip=eth1:off ip=:::::eth2:auto6 other.ip=1");
        let seen: Vec<_> = files.iter().map(|it| (it.dhcp4, it.unmanaged, it.mtu)).collect();
        assert_eq!(seen, [(true, false, Some(9000)), (false, true, None), (false, false, None)]);
        assert_eq!(files[0].dhcp6.start, Dhcp6Start::Alone);
    }

    #[test]
    fn a_mistake_is_named_and_changes_nothing() {
        for (line, reason) in [
            ("ip=10.0.0.256:::24:a", "`10.0.0.256` is not"),
            ("ip=10.0.0.5:::255.0.255.0", "netmask"),
            ("ip=10.0.0.5:::33", "netmask"),
            ("ip=10.0.0.5::[fe80::1]", "versions"),
            ("ip=10.0.0.5:::24:a/b", "host name"),
            ("ip=ibft", "`ibft` is not"),
            ("ip=off", "neither an address"),
            ("ip=eth0:dhcp:big", "`big` is neither"),
            ("nameserver=dns.test", "IP address"),
            ("bridge=br0:eth0", ".netdev"),
            ("vlan=eth0.5", "NAME:PARENT"),
            ("vlan=office:eth0", "the VLAN's id"),
            ("vlan=eth0.5000:eth0", "up to 4094"),
            ("bond=bond0:eth0,,eth1", "cannot be on"),
            ("bond=bond0:eth0:mode=lacp", "802.3ad"),
            ("bond=bond0:eth0:colour=red", "`colour` is not"),
        ] {
            let (parsed, warnings) = CommandLine::parse(line);
            assert_eq!(parsed, CommandLine::default());
            assert!(warnings[0].contains(line) && warnings[0].contains(reason), "{warnings:?}");
        }
    }
}
