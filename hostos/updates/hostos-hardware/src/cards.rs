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
    card.addresses = addresses(&name);
    card.wake_on_lan = wake_on_lan::is_supported(&name);
    card.name = name;
    card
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
    fn a_card_faces_the_hosts_of_its_networks() {
        let mut card = Card::default();
        card.addresses = vec!["10.0.0.1/8".into(), "192.168.2.7/23".into()];
        assert!(faces(&card, Ipv4Addr::new(192, 168, 3, 255)));
        assert!(!faces(&card, Ipv4Addr::new(192, 168, 1, 7)));
    }
}
