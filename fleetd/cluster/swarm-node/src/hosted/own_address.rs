//! Detects that a machine has lost its cluster address, and writes the new address into the machine's settings and
//! certificate. Nothing here needs the store.
//!
//! The module records which interface had the address, for two reasons. First, a machine behind NAT never has its
//! cluster address on any interface, which must not be mistaken for a loss. Second, the new address should come from
//! the same interface, because an address on another network would be useless.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::keys::Keys;
use super::{services, settings};
use crate::address::{BEHIND_NAT, Network, networks};
use crate::state::write;

/// The name of the address record. It is stored beside the keys, so it is deleted when the machine leaves its cluster.
const NOTE: &str = ".address.json";
const MAX_FORMER: usize = 16;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Note {
    /// The machine's cluster address, as last seen on one of the host's interfaces.
    address: Option<Ipv4Addr>,
    interface: String,
    /// The broadcast address, which identifies the subnet of `address`.
    broadcast: Option<Ipv4Addr>,
    /// The address that was most recently chosen to replace `address`. It is recorded in case the host loses it too
    /// before the next check has seen it on an interface.
    next: Option<Ipv4Addr>,
    /// The machine's former addresses, most recent first. They are left out of its next certificate.
    former: Vec<Ipv4Addr>,
}

/// Returns the address that should replace `present`, if the host no longer has `present`.
pub fn successor(present: Ipv4Addr) -> Result<Option<Ipv4Addr>> {
    let stored = Note::load();
    let mut note = stored.clone();
    let next = note.observe(present, &networks()?);
    if note != stored
        && let Err(error) = note.save()
    {
        tracing::debug!(error = %format!("{error:#}"), "could not record the machine's address");
    }
    Ok(next)
}

/// Changes the address in the settings, and restarts the store. fleetd's own setting is changed last, so that an
/// interrupted change is detected and repeated.
pub async fn change(old: Ipv4Addr, new: Ipv4Addr) -> Result<()> {
    let mut note = Note::load();
    note.former.retain(|address| *address != old);
    note.former.insert(0, old);
    note.former.truncate(MAX_FORMER);
    note.save()?;
    settings::replace_address(old, new)?;
    if services::has_store() {
        services::restart_store().await?;
    }
    settings::set_address(new)
}

/// Whether the machine has ever changed its address in this cluster.
#[must_use]
pub fn has_moved() -> bool {
    !Note::load().former.is_empty()
}

/// Returns the names for the next certificate of a machine that has moved to `address`, or `None` if `certified`
/// already includes the address.
#[must_use]
pub fn names_after_move(certified: &[String], address: IpAddr) -> Option<Vec<String>> {
    Note::load().names_after_move(certified, address)
}

/// Returns whether the machine still needs a new certificate from [`certify`].
#[must_use]
pub fn lacks_certificate(address: IpAddr) -> bool {
    let keys = Keys::default();
    let Ok((chain, _)) = keys.identity().load() else { return false };
    keys.path("ca-key.pem").exists() && names_after_move(&fleet_join::names_of(&chain[0]), address).is_some()
}

/// Signs a new certificate for a manager whose address has changed. The other store members refuse to connect to the
/// manager until its certificate names the new address.
pub fn certify(machine: &str, address: IpAddr) -> Result<()> {
    if !lacks_certificate(address) {
        return Ok(());
    }
    let keys = Keys::default();
    let certified = fleet_join::names_of(&keys.identity().load()?.0[0]);
    if let Some(names) = names_after_move(&certified, address)
        && let Some(next) = keys.load()?.signed_for(machine, &names)?
    {
        keys.save_without_unlock_key(&next)?;
    }
    Ok(())
}

impl Note {
    fn load() -> Self {
        serde_json::from_slice(&std::fs::read(Keys::default().path(NOTE)).unwrap_or_default())
            .unwrap_or_default()
    }

    fn save(&self) -> Result<()> {
        write(&Keys::default().path(NOTE), &serde_json::to_string(self)?)
    }

    /// Records which interface has the address `present`. If the host has lost that address, returns the address to use
    /// instead.
    fn observe(&mut self, present: Ipv4Addr, host: &[Network]) -> Option<Ipv4Addr> {
        if let Some(own) = host.iter().find(|network| network.address == present) {
            self.address = Some(present);
            self.interface.clone_from(&own.interface);
            self.broadcast = own.broadcast;
            self.next = None;
            return None;
        }
        if self.next == Some(present) {
            self.address = self.next;
        }
        if self.address != Some(present) {
            return None;
        }
        // An address without a subnet is a virtual address of a service such as keepalived.
        let mut usable = host.iter().filter(|network| {
            network.broadcast.is_some() && !network.address.is_link_local() && network.address != BEHIND_NAT
        });
        let on_same_interface = usable.clone().find(|network| network.interface == self.interface);
        // The cable may be in another port now.
        let in_same_subnet = usable.find(|network| network.broadcast == self.broadcast);
        self.next = on_same_interface.or(in_same_subnet).map(|network| network.address);
        self.next
    }

    fn names_after_move(&self, certified: &[String], address: IpAddr) -> Option<Vec<String>> {
        let address = address.to_string();
        if self.former.is_empty() || certified.contains(&address) {
            return None;
        }
        let kept = certified.iter().filter(|name| !name.parse().is_ok_and(|it| self.former.contains(&it)));
        Some(kept.cloned().chain([address]).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRESENT: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 5);

    fn host(text: &str) -> Vec<Network> {
        let network = |word: &str| {
            let (interface, address) = word.split_once('=').unwrap();
            let address: Ipv4Addr = address.trim_end_matches("/32").parse().unwrap();
            let broadcast = (!word.ends_with("/32")).then_some(address | Ipv4Addr::new(0, 0, 0, 255));
            Network { interface: interface.to_owned(), address, broadcast }
        };
        text.split_whitespace().map(network).collect()
    }

    #[test]
    fn the_successor_is_on_the_interface_that_lost_the_address() {
        for (before, after, expected) in [
            ("eth0=10.1.0.5", "eth0=10.2.0.9", "10.2.0.9"),
            ("eth0=10.1.0.5", "eth0=10.1.0.9 eth0=10.1.0.5", ""),
            ("eth0=10.1.0.5", "eth0=10.1.0.50/32 eth0=169.254.1.1 vpn0=10.8.0.1", ""),
            ("eth0=10.1.0.5", "eth1=10.1.0.9", "10.1.0.9"),
            ("eth0=192.0.2.1 eth1=10.1.0.5", "eth0=192.0.2.2", ""),
            ("eth0=192.0.2.1 eth1=10.1.0.5", "eth0=192.0.2.2 eth1=10.1.0.6", "10.1.0.6"),
            ("eth1=10.1.0.5", "eth0=10.0.2.15", ""),
            ("eth0=10.1.0.5", "eth1=10.2.0.9", ""),
            // Behind NAT.
            ("eth0=172.31.0.4", "eth0=172.31.0.5", ""),
        ] {
            let mut note = Note::default();
            assert_eq!(note.observe(PRESENT, &host(before)), None);
            assert_eq!(note.observe(PRESENT, &host(after)), expected.parse().ok(), "{before}, then {after}");
        }
    }

    #[test]
    fn two_changes_in_a_row_are_followed() {
        let mut note = Note::default();
        note.observe(PRESENT, &host("eth0=10.1.0.5"));
        let second = note.observe(PRESENT, &host("eth0=10.1.0.6")).unwrap();
        assert_eq!(note.observe(second, &[]), None);
        assert_eq!(note.observe(second, &host("eth0=10.1.0.7")), "10.1.0.7".parse().ok());
    }

    #[test]
    fn a_certificate_loses_only_former_addresses() {
        let certified = ["a", "10.1.0.5", "192.0.2.1"].map(String::from);
        let new = IpAddr::from([10, 1, 0, 6]);
        assert_eq!(Note::default().names_after_move(&certified, new), None);
        let note = Note { former: vec![PRESENT], ..Note::default() };
        assert_eq!(note.names_after_move(&certified, new).unwrap(), ["a", "192.0.2.1", "10.1.0.6"]);
        assert_eq!(note.names_after_move(&certified, PRESENT.into()), None);
    }
}
