//! Manages the gateway bridge and the routing mesh ports, which carry traffic into and out of overlay networks.
//!
//! To the host, the ingress network's namespace is one more container on the gateway bridge that publishes ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use engine_api::network::{EndpointSettings, NetworkCreate};
use engine_core::record::Record;
use engine_core::{Error, Result};
use engine_host::random;
use engine_net::dual_stack::model::{DefaultRoutes, Endpoint, Protocol, PublishedPort};
use engine_net::dual_stack::overlay::{Overlay, UPLINK};
use engine_net::dual_stack::{Openings, bridge};
use engine_node_api::{IngressPort, Network, NetworkErrors};

use super::{Overlays, lock, translate};
use crate::networks::{NetRecord, Role};
use crate::{Daemon, publish};

/// The name of the gateway bridge. If a container is connected only to overlays, it reaches the outside through this
/// network. Users may create the network in advance.
pub(crate) const GATEWAY_BRIDGE: &str = "docker_gwbridge";
const UPLINK_FILE: &str = "uplink.json";

#[derive(Default)]
pub(super) struct Ingress {
    uplink: Option<Endpoint>,
    /// The bindings of each ingress port, one per host address.
    ports: BTreeMap<(Protocol, u16), Vec<PublishedPort>>,
}

impl Overlays {
    /// Returns the routing mesh ports that are open on this machine. This call blocks.
    pub(crate) fn ingress_ports(&self) -> Vec<IngressPort> {
        let kernel = lock(&self.kernel);
        let applied = self.applied().unwrap_or_default();
        let services = applied.networks.networks.values().flat_map(|network| &network.services);
        services
            .flat_map(|service| {
                service.ports.iter().map(|&port| IngressPort { service: service.name.clone(), port })
            })
            .filter(|it| {
                kernel.ingress.ports.contains_key(&(translate::protocol(&it.port), it.port.published))
            })
            .collect()
    }
}

impl Daemon {
    /// Creates the gateway bridge unless it exists. Blocking.
    pub(crate) fn gateway_bridge(&self) -> Result<NetRecord> {
        if let Ok(found) = self.networks.find(GATEWAY_BRIDGE) {
            return Ok(found);
        }
        let options = [("name", GATEWAY_BRIDGE), ("enable_icc", "false"), ("enable_ip_masquerade", "true")];
        let options =
            options.map(|(key, value)| (format!("com.docker.network.bridge.{key}"), value.to_owned()));
        let request = NetworkCreate {
            name: GATEWAY_BRIDGE.into(),
            options: options.into(),
            ..NetworkCreate::default()
        };
        let editor = self.edit_networks();
        editor.find(GATEWAY_BRIDGE).or_else(|_| editor.create_as(random::id(), Role::Gateway, &request))
    }

    /// Removes the gateway bridge, unless a user created it or a container uses it.
    pub(super) fn remove_gateway_bridge(&self) -> Result<()> {
        let editor = self.edit_networks();
        match editor.find(GATEWAY_BRIDGE) {
            Ok(network) if network.role == Role::Gateway => editor.remove_unused(&network.id).map(drop),
            _ => Ok(()),
        }
    }

    /// Opens the ports of the network's services and closes all others. A port that is in use is reported in `errors`.
    pub(super) fn open_ingress(
        &self,
        ingress: &mut Ingress,
        overlay: &Overlay,
        network: &Network,
        errors: &mut NetworkErrors,
    ) -> Result<()> {
        let gateway = self.gateway_bridge()?;
        if ingress.uplink.is_none() {
            self.networks
                .firewall
                .set_shadowed(Some((gateway.net.bridge.clone(), translate::subnet(network)?)))?;
            ingress.uplink = Some(self.connect_uplink(overlay)?);
        }
        let uplink = ingress.uplink.as_ref().and_then(|uplink| uplink.address);
        let uplink = uplink.ok_or_else(|| Error::internal(format!("{GATEWAY_BRIDGE} has no IPv4 subnet")))?;
        let mut closed = std::mem::take(&mut ingress.ports);
        let mut opened = Vec::new();
        for service in &network.services {
            for key in service.ports.iter().map(|port| (translate::protocol(port), port.published)) {
                let reserve =
                    || self.reserve_port(key, uplink, &gateway).inspect(|new| opened.extend_from_slice(new));
                match closed.remove(&key).map_or_else(reserve, Ok) {
                    Ok(published) => drop(ingress.ports.insert(key, published)),
                    Err(error) => {
                        drop(errors.insert(service.id.clone(), format!("service {}: {error}", service.name)))
                    }
                }
            }
        }
        self.change_ports(closed.into_values().flatten().collect(), opened)
    }

    pub(super) fn close_ingress(&self, ingress: &mut Ingress, overlay: Option<&Overlay>) -> Result<()> {
        let Ingress { uplink, ports } = std::mem::take(ingress);
        let (Some(uplink), Some(overlay)) = (uplink, overlay) else { return Ok(()) };
        self.change_ports(ports.into_values().flatten().collect(), Vec::new())?;
        overlay.namespace().disconnect(&uplink)?;
        self.release_addresses(&uplink);
        Ok(self.networks.firewall.set_shadowed(None)?)
    }

    /// Returns the uplink, which is the endpoint that connects the ingress overlay to the gateway bridge. Adopts the
    /// uplink of the previous engine process if possible, and otherwise creates a new uplink.
    fn connect_uplink(&self, overlay: &Overlay) -> Result<Endpoint> {
        let overlays = &self.networks.overlays;
        if overlay.has_uplink()?
            && let Some(uplink) = overlays.load::<Endpoint>(UPLINK_FILE)
            && self.reclaim_addresses(&uplink).is_some()
        {
            return Ok(uplink);
        }
        let (gateway, mut uplink) =
            self.take_addresses(GATEWAY_BRIDGE, &Record::default(), &EndpointSettings::default())?;
        uplink.interface = UPLINK.into();
        overlays.store(UPLINK_FILE, &uplink);
        bridge::ensure(&gateway.net)
            .and_then(|()| overlay.namespace().disconnect(&uplink))
            .and_then(|()| {
                overlay.namespace().connect(&uplink, &gateway.net, DefaultRoutes { ipv4: true, ipv6: false })
            })
            .inspect_err(|_| self.release_addresses(&uplink))?;
        self.networks.supersede(overlay.namespace(), &uplink);
        Ok(uplink)
    }

    fn reserve_port(
        &self,
        (protocol, port): (Protocol, u16),
        uplink: Ipv4Addr,
        gateway: &NetRecord,
    ) -> Result<Vec<PublishedPort>> {
        let mut addresses = vec![IpAddr::V4(Ipv4Addr::UNSPECIFIED)];
        addresses.extend(
            (self.config.relay && engine_net::dual_stack::has_ipv6())
                .then_some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
        );
        self.networks.ports.reserve(protocol, &addresses, Some(port..=port))?;
        let published = |host_ip| PublishedPort {
            protocol,
            host_ip,
            host_port: port,
            container_ip: uplink.into(),
            container_port: port,
            bridge: gateway.net.bridge.clone(),
        };
        Ok(addresses.into_iter().map(published).collect())
    }

    fn change_ports(&self, closed: Vec<PublishedPort>, opened: Vec<PublishedPort>) -> Result<()> {
        if closed.is_empty() && opened.is_empty() {
            return Ok(());
        }
        let networks = &self.networks;
        let [closed, opened] = [closed, opened].map(|ports| Openings { ports, links: Vec::new() });
        let changed = networks.firewall.change(&closed, &opened);
        closed
            .ports
            .iter()
            .for_each(|port| networks.ports.release(port.protocol, port.host_ip, port.host_port));
        networks.moved.add(closed.ports.iter().chain(&opened.ports));
        if self.config.relay {
            publish::relay(&networks.ports, &opened.ports)?;
        }
        // This event notifies the clients that mirror the machine's ports.
        self.emit_network(&networks.find(GATEWAY_BRIDGE)?, "update", "ingress-sbox");
        Ok(changed?)
    }
}
