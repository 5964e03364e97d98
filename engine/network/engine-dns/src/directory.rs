//! An in-memory index of all DNS entries by network and name. This module does no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use engine_net::dual_stack::Reverse;

use crate::{Client, Entry, Zone};

#[derive(Default)]
pub(crate) struct Directory {
    entries: BTreeMap<String, Entry>,
    /// The addresses by network and lower-case name. An address appears once for each record that names it.
    index: BTreeMap<(String, String), Vec<IpAddr>>,
}

impl Directory {
    pub(crate) fn set(&mut self, key: &str, entry: Option<Entry>) {
        for (name, address) in self.entries.remove(key).iter().flat_map(index_rows) {
            let Some(addresses) = self.index.get_mut(&name) else { continue };
            if let Some(position) = addresses.iter().position(|other| *other == address) {
                addresses.swap_remove(position);
            }
            if addresses.is_empty() {
                self.index.remove(&name);
            }
        }
        let Some(entry) = entry else { return };
        for (name, address) in index_rows(&entry) {
            self.index.entry(name).or_default().push(address);
        }
        self.entries.insert(key.to_owned(), entry);
    }

    pub(crate) fn client(&self, key: &str) -> Option<&Client> {
        self.entries.get(key)?.client.as_ref()
    }

    /// The addresses of a lower-case name in the first of the client's networks that has it.
    pub(crate) fn addresses(&self, client: &Client, name: &str) -> Option<Vec<IpAddr>> {
        let qualified = |zone: &Zone| {
            self.addresses_in(zone, name.strip_suffix(&zone.name.to_ascii_lowercase())?.strip_suffix('.')?)
        };
        let plain = client.zones.iter().find_map(|zone| self.addresses_in(zone, name));
        plain.or_else(|| client.zones.iter().find_map(qualified))
    }

    fn addresses_in(&self, zone: &Zone, name: &str) -> Option<Vec<IpAddr>> {
        let name = zone.links.get(name).map_or(name, String::as_str);
        let mut addresses = self.index.get(&(zone.network.clone(), name.to_ascii_lowercase()))?.clone();
        addresses.sort_unstable();
        addresses.dedup();
        Some(addresses)
    }

    pub(crate) fn name_of(&self, client: &Client, address: IpAddr) -> Reverse {
        let zone =
            client.zones.iter().find(|zone| zone.subnets.iter().any(|subnet| subnet.contains(address)));
        let Some(zone) = zone else { return Reverse::Foreign };
        let records = self.entries.values().flat_map(|entry| &entry.records);
        records
            .filter(|record| record.address == address && record.network == zone.network)
            .find_map(|record| record.reverse.as_ref())
            .map_or(Reverse::Nobody, |name| Reverse::Name(format!("{name}.{}", zone.name)))
    }
}

fn index_rows(entry: &Entry) -> impl Iterator<Item = ((String, String), IpAddr)> {
    entry.records.iter().flat_map(|record| {
        record.names.iter().map(|name| ((record.network.clone(), name.to_ascii_lowercase()), record.address))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn entry(network: &str, last: u8, name: &str) -> Option<Entry> {
        let record = Record {
            network: network.into(),
            address: ip(last),
            names: vec![name.into()],
            reverse: Some(name.into()),
        };
        Some(Entry { records: vec![record], client: None })
    }

    fn client() -> Client {
        let zone = Zone {
            network: "n1".into(),
            name: "My.App".into(),
            subnets: vec!["10.0.0.0/24".parse().unwrap()],
            links: [("sql".into(), "DB".into())].into(),
        };
        Client { zones: vec![zone], ..Client::default() }
    }

    #[test]
    fn names_resolve_only_within_shared_networks() {
        let mut directory = Directory::default();
        directory.set("a", entry("n1", 2, "DB"));
        directory.set("b", entry("n2", 3, "hidden"));
        for name in ["db", "db.my.app", "sql"] {
            assert_eq!(directory.addresses(&client(), name), Some(vec![ip(2)]), "{name}");
        }
        for name in ["hidden", "db.app", "dbmy.app"] {
            assert_eq!(directory.addresses(&client(), name), None, "{name}");
        }
        assert_eq!(directory.name_of(&client(), ip(2)), Reverse::Name("DB.My.App".into()));
        assert_eq!(directory.name_of(&client(), ip(3)), Reverse::Nobody);
        assert_eq!(directory.name_of(&client(), [192, 0, 2, 1].into()), Reverse::Foreign);
    }

    #[test]
    fn a_name_stays_until_its_last_entry_goes() {
        let mut directory = Directory::default();
        let keys = ["container", "overlay"];
        keys.iter().for_each(|key| directory.set(key, entry("n1", 2, "db")));
        for key in keys {
            assert_eq!(directory.addresses(&client(), "db"), Some(vec![ip(2)]));
            directory.set(key, None);
        }
        assert!(directory.index.is_empty());
    }
}
