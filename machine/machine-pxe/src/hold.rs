//! Assigns temporary addresses to machines that await approval, so that iPXE can run a script that retries. An address
//! is released after its machine has been silent for a minute.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::Mac;

/// The seconds of silence after which a machine's address is freed.
const SILENCE: u64 = 60;

/// The waiting machines and their addresses.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    addresses: Vec<Ipv4Addr>,
    held: BTreeMap<Mac, (Ipv4Addr, u64)>,
}

impl Hold {
    pub(crate) fn new(addresses: Vec<Ipv4Addr>) -> Self {
        Self { addresses, held: BTreeMap::new() }
    }

    /// The address that a machine was given, unless it was freed since.
    pub(crate) fn assigned(&self, mac: Mac) -> Option<Ipv4Addr> {
        self.held.get(&mac).map(|(address, _)| *address)
    }

    /// Returns the machine's temporary address, or `None` if all addresses are in use.
    pub(crate) fn address(&mut self, mac: Mac, now: u64) -> Option<Ipv4Addr> {
        self.held.retain(|held, (_, seen)| *held == mac || *seen + SILENCE > now);
        let known = self.assigned(mac);
        let is_free = |address: &&Ipv4Addr| !self.held.values().any(|(taken, _)| taken == *address);
        let address = known.or_else(|| self.addresses.iter().find(is_free).copied())?;
        self.held.insert(mac, (address, now));
        Some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_free_again_after_a_minute_of_silence() {
        let [a, b] = [3, 4].map(|last| Ipv4Addr::new(10, 0, 0, last));
        let mut hold = Hold::new(vec![a, b]);
        let mac = |last: u8| Mac([2, 0, 0, 0, 0, last]);
        assert_eq!((hold.address(mac(1), 0), hold.address(mac(2), 0)), (Some(a), Some(b)));
        assert_eq!(hold.address(mac(1), 50), Some(a));
        assert_eq!(hold.address(mac(3), 50), None, "all are taken");
        assert_eq!(hold.address(mac(3), 70), Some(b), "the second was silent");
        assert_eq!(hold.address(mac(1), 1000), Some(a), "whoever comes back finds its own");
    }
}
