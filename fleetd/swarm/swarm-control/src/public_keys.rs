//! Distributes the nodes' public keys for encrypted networks. A worker cannot read another node's records, so the
//! leader copies each key to a place that all nodes may read. The copy is kept for as long as the key's owner remains a
//! node of the swarm.

use std::collections::BTreeMap;

use swarm_core::State;
use swarm_store::Entry;

/// The length of a public key: 32 bytes in hexadecimal.
const KEY_LENGTH: usize = 64;

/// The announced and the published keys, by machine id.
#[derive(Default)]
pub(crate) struct PublicKeys {
    announced: BTreeMap<String, String>,
    published: BTreeMap<String, String>,
}

impl PublicKeys {
    /// Updates the announced or published keys from a store entry that has changed. `entry.key` is relative to the
    /// prefix `keys::STATE`.
    pub(crate) fn absorb(&mut self, entry: &Entry) {
        let announcer = entry.key.strip_prefix("machine/").and_then(|rest| rest.strip_suffix("/key"));
        if let Some(machine) = announcer.filter(|machine| !machine.contains('/')) {
            entry.apply_to(&mut self.announced, machine);
            self.announced.retain(|_, key| key.len() == KEY_LENGTH);
        } else if let Some(machine) = entry.key.strip_prefix("mesh/key/") {
            entry.apply_to(&mut self.published, machine);
        }
    }

    /// Returns the machines whose published key is out of date. Each machine is paired with the key to publish, or with
    /// `None` if its key must be withdrawn.
    pub(crate) fn changes(&self, state: &State) -> Vec<(&str, Option<&String>)> {
        let desired = |machine: &String| {
            if state.nodes.contains_key(machine) { self.announced.get(machine) } else { None }
        };
        let new = self.announced.keys().filter(|machine| !self.published.contains_key(*machine));
        let outdated = self.published.keys().chain(new).filter(|it| desired(it) != self.published.get(*it));
        outdated.map(|machine| (machine.as_str(), desired(machine))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_valid_key_of_each_node_is_published() {
        let old = "0".repeat(KEY_LENGTH);
        let new = "1".repeat(KEY_LENGTH);
        let before = old.as_str();
        let after = new.as_str();
        let mut keys = PublicKeys::default();
        for (key, value) in [
            ("machine/same/key", before),
            ("mesh/key/same", before),
            ("machine/rebooted/key", after),
            ("mesh/key/rebooted", before),
            ("machine/removed/key", before),
            ("mesh/key/removed", before),
            ("machine/joined/key", after),
            ("machine/stranger/key", after),
            ("machine/invalid/key", "1"),
        ] {
            keys.absorb(&Entry { key: key.into(), value: Some(swarm_store::encode(&value)), revision: 1 });
        }
        let nodes =
            ["same", "rebooted", "joined", "invalid"].map(|name| (name.to_owned(), Default::default()));
        let state = State { nodes: nodes.into(), ..State::default() };
        assert_eq!(
            keys.changes(&state),
            [("rebooted", Some(&new)), ("removed", None), ("joined", Some(&new))]
        );
    }
}
