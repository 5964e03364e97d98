//! Manages the WireGuard underlay and its peers. The underlay exists while this machine has an encrypted overlay open.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use engine_core::Result;
use engine_net::dual_stack::overlay::{Key, Underlay};
use engine_node_api::encryption::{OPTION, PublicKeys, is_encrypted, is_public};
use engine_node_api::{Endpoint, Network, Networks};
use engine_types::error::chain;

use super::{Kernel, Overlays, lock};

/// The name of the underlay's file. It cannot collide with the overlays' files in the same directory, because those
/// files are named after network IDs, which are longer.
const UNDERLAY_FILE: &str = "underlay";

impl Overlays {
    /// Sets the public keys of the nodes that share an encrypted network with this node. Returns this node's public
    /// key, if it has one. Blocking.
    pub(crate) fn set_public_keys(&self, keys: &PublicKeys) -> Result<Option<String>> {
        let mut kernel = lock(&self.kernel);
        let Some(underlay) = &mut kernel.underlay else { return Ok(None) };
        let applied = self.applied().unwrap_or_default();
        if let Some(own) = endpoints(&applied.networks).find(|endpoint| endpoint.local) {
            underlay.set_peers(own.host, &peers(&applied.networks, keys))?;
        }
        Ok(Some(hex::encode(underlay.public_key()?)))
    }

    /// Returns the warning about overlay encryption for `docker info`.
    pub(crate) fn encryption_warning(&self) -> Option<String> {
        let applied = self.applied()?;
        let exposed = applied.networks.networks.values().filter(|network| is_exposed(network));
        let names: Vec<_> = exposed.map(|network| network.spec.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            format!(
                "WARNING: These overlay networks use public addresses and are not encrypted: {}. Create them again with --opt encrypted, or with --opt encrypted=false to accept that",
                names.join(", ")
            )
        })
    }

    /// Returns the WireGuard underlay, opening it if necessary. It listens on the network's VXLAN port plus one.
    pub(super) fn underlay<'a>(
        &self,
        open: &'a mut Option<Underlay>,
        network: &Network,
    ) -> Result<&'a Underlay> {
        let ensure = || Underlay::ensure(&self.dir.join(UNDERLAY_FILE), network.port.saturating_add(1));
        let underlay = open.take().map_or_else(ensure, Ok)?;
        Ok(open.insert(underlay))
    }

    pub(super) fn remove_unused_underlay(&self, kernel: &mut Kernel, networks: &Networks) {
        let path = self.dir.join(UNDERLAY_FILE);
        if networks.networks.values().any(|network| is_encrypted(network.vni)) || !path.exists() {
            return;
        }
        kernel.underlay = None;
        if let Err(error) = Underlay::remove(&path) {
            tracing::warn!(error = %chain(&error), "could not remove the WireGuard device");
        }
    }
}

/// Returns the endpoints of all encrypted networks.
fn endpoints(networks: &Networks) -> impl Iterator<Item = &Endpoint> {
    networks
        .networks
        .values()
        .filter(|network| is_encrypted(network.vni))
        .flat_map(|network| &network.endpoints)
}

/// Returns the WireGuard peers. A node without a valid key is omitted, and is therefore unreachable.
fn peers(networks: &Networks, keys: &PublicKeys) -> BTreeMap<Key, IpAddr> {
    let hosts: BTreeSet<_> = endpoints(networks).filter(|it| !it.local).map(|it| it.host).collect();
    let key_of = |host: &IpAddr| Key::try_from(hex::decode(keys.get(host)?).ok()?).ok();
    hosts.into_iter().filter_map(|host| Some((key_of(&host)?, host))).collect()
}

/// Whether a network sends unencrypted traffic over the internet without the user having chosen that.
fn is_exposed(network: &Network) -> bool {
    !network.spec.options.contains_key(OPTION)
        && network.endpoints.iter().any(|endpoint| !endpoint.local && is_public(endpoint.host))
}

#[cfg(test)]
mod tests {
    use engine_node_api::Owner;
    use engine_node_api::encryption::MARK;

    use super::*;

    fn host(number: u8) -> IpAddr {
        [203, 0, 113, number].into()
    }

    /// Builds a network in which this machine is host 1.
    fn network(vni: u32, hosts: &[u8]) -> Network {
        let endpoint = |&number: &u8| Endpoint {
            address: [10, 0, 0, number].into(),
            owner: Owner::Balancer,
            host: host(number),
            local: number == 1,
            names: Vec::new(),
        };
        Network { vni, endpoints: hosts.iter().map(endpoint).collect(), ..Network::default() }
    }

    #[test]
    fn peers_share_an_encrypted_network_and_have_a_valid_key() {
        let networks = [("a".into(), network(MARK | 1, &[1, 2, 3, 4])), ("b".into(), network(2, &[1, 5]))];
        let networks = Networks { networks: networks.into(), ..Networks::default() };
        let mut keys = PublicKeys::from([1, 2, 5, 6].map(|number| (host(number), hex::encode([number; 32]))));
        keys.insert(host(3), "0303".into());
        assert_eq!(peers(&networks, &keys), BTreeMap::from([([2; 32], host(2))]));
    }

    #[test]
    fn plain_traffic_to_a_public_address_is_reported_unless_it_was_chosen() {
        let mut shared = network(1, &[1, 2]);
        assert!(is_exposed(&shared) && !is_exposed(&network(1, &[1])));
        shared.spec.options.insert(OPTION.into(), "false".into());
        assert!(!is_exposed(&shared));
    }
}
