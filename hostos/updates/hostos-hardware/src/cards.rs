//! Lists the computer's network cards, leaving out bridges, tunnels and other virtual interfaces.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use install_api::Card;

use crate::{entries_with, text, wake_on_lan};

const CLASS: &str = "/sys/class/net";
/// The hardware type `ARPHRD_ETHER`.
const ETHERNET: &str = "1";

/// All Ethernet cards, in the order of their names.
#[must_use]
pub fn all() -> Vec<Card> {
    let names = entries_with(Path::new(CLASS), "device").into_iter();
    names.filter(|name| text(format!("{CLASS}/{name}/type")) == ETHERNET).map(describe).collect()
}

/// Whether `peer` is in one of the card's networks.
#[must_use]
pub fn faces(card: &Card, peer: Ipv4Addr) -> bool {
    let contains = |network: &String| {
        let (address, prefix) = network.split_once('/')?;
        let differing = address.parse::<Ipv4Addr>().ok()?.to_bits() ^ peer.to_bits();
        Some(differing.leading_zeros() >= prefix.parse::<u32>().ok()?)
    };
    card.addresses.iter().any(|network| contains(network) == Some(true))
}

fn describe(name: String) -> Card {
    let directory = Path::new(CLASS).join(&name);
    let driver = fs::read_link(directory.join("device/driver")).unwrap_or_default();
    let mut card = Card::default();
    // The ports of a bond all show the bond's address, but the firmware and the user know a card by its own.
    let own = directory.join("bonding_slave/perm_hwaddr");
    card.mac = text(if own.exists() { own } else { directory.join("address") });
    card.driver = driver.file_name().unwrap_or_default().to_string_lossy().into_owned();
    card.connected = text(directory.join("carrier")) == "1";
    card.addresses = with_upper_links(&directory).iter().flat_map(|link| addresses(link)).collect();
    card.wake_on_lan = wake_on_lan::is_supported(&name);
    card.name = name;
    card
}

/// Returns the name of the link at `directory`, and those of the bonds, bridges and VLANs that are stacked on it. They
/// have the addresses that a card is reached by. The kernel allows no cycle among them.
fn with_upper_links(directory: &Path) -> Vec<String> {
    let mut names = Vec::from_iter(directory.file_name().map(|name| name.to_string_lossy().into_owned()));
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if let Some(upper) = entry.file_name().to_string_lossy().strip_prefix("upper_") {
            names.extend(with_upper_links(&directory.with_file_name(upper)));
        }
    }
    names
}

fn addresses(name: &str) -> Vec<String> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    all.filter(|entry| entry.interface_name == name)
        .filter_map(|entry| {
            let prefix = entry.netmask?.as_sockaddr_in()?.ip().to_bits().leading_ones();
            Some(format!("{}/{prefix}", entry.address?.as_sockaddr_in()?.ip()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_card_is_reached_by_the_vlan_on_its_bond() {
        let class = tempfile::tempdir().unwrap();
        for path in
            ["eth0", "eth1/upper_bond0", "bond0/lower_eth1", "bond0/upper_bond0.20", "bond0.20/lower_bond0"]
        {
            fs::create_dir_all(class.path().join(path)).unwrap();
        }
        assert_eq!(with_upper_links(&class.path().join("eth0")), ["eth0"]);
        assert_eq!(with_upper_links(&class.path().join("eth1")), ["eth1", "bond0", "bond0.20"]);
    }

    #[test]
    fn a_card_faces_the_hosts_of_its_networks() {
        let mut card = Card::default();
        card.addresses = vec!["10.0.0.1/8".into(), "192.168.2.7/23".into()];
        assert!(faces(&card, Ipv4Addr::new(192, 168, 3, 255)));
        assert!(!faces(&card, Ipv4Addr::new(192, 168, 1, 7)));
    }
}
