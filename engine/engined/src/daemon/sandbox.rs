//! A container's network while it runs: its namespace, its places in networks, its way out, its names.
//!
//! Changes are made to a working copy of the record, under the lifecycle lock, and stored by `Record::set_network`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine_api::network::EndpointSettings;
use engine_core::network::gateway::Gateways;
use engine_core::network::{endpoint, ports};
use engine_core::record::Record;
use engine_core::{Error, Result, names};
use engine_net::model::{DefaultRoutes, Endpoint};
use engine_net::{DnsServer, Netns, Openings, address_by_mac, bridge, mac_of};
use engine_runtime::spec::{Mount, Namespace};
use engine_types::error::chain;

use super::container::Container;
use super::netfiles::file_mounts;
use super::networks::NetRecord;
use super::{Daemon, dns, publish, random};

/// What must be given back when the program ends.
pub(crate) struct Sandbox {
    pub(crate) ns: Netns,
    /// With their networks' names.
    pub(crate) endpoints: Vec<(String, Endpoint)>,
    /// Where its default routes lead; not known of a container that was taken over.
    gateways: Option<Gateways>,
    /// What the firewall has open for it.
    pub(crate) openings: Openings,
    dns: Option<DnsServer>,
}

impl Sandbox {
    fn new(ns: Netns) -> Sandbox {
        Sandbox { ns, endpoints: Vec::new(), gateways: None, openings: Openings::default(), dns: None }
    }
}

impl Daemon {
    /// Makes the network of a container that is about to start, and the files that tell it about it.
    pub(crate) async fn build_sandbox(
        self: &Arc<Self>,
        container: &Arc<Container>,
        record: &mut Record,
    ) -> Result<(Namespace, Vec<Mount>)> {
        self.networks.are_up().await;
        let mode = record.host.network().to_owned();
        let net = if mode == "host" {
            Namespace::Host
        } else if let Some(other) = record.host.network_of() {
            return self.share_network(container, self.containers.find(other)?, record);
        } else if mode == "none" || record.config.network_disabled {
            Namespace::New
        } else {
            let (daemon, own) = (self.clone(), container.clone());
            let copy = record.clone();
            let connected = tokio::task::spawn_blocking(move || daemon.connect_all(&own, copy)).await;
            *record = connected.map_err(|e| Error::internal(format!("the network failed: {e}")))??;
            self.start_dns(container, record)?;
            Namespace::Join(record.sandbox.clone().into())
        };
        for (name, settings) in &mut record.networks {
            if let Ok(network) = self.networks.find(name) {
                settings.network_id = network.id;
                if network.net.embedded_dns {
                    endpoint::add_own_name(&container.id, settings);
                }
            }
        }
        self.write_files(container, record)?;
        record.joined = true;
        container.record().set_network(record);
        self.emit_networks(&container.id, record.networks.keys(), "connect");
        Ok((net, file_mounts(&container.dir, record.host.readonly_rootfs)))
    }

    fn share_network(
        &self,
        container: &Container,
        other: Arc<Container>,
        record: &mut Record,
    ) -> Result<(Namespace, Vec<Mount>)> {
        if other.id == container.id {
            return Err(Error::internal("cannot join own network"));
        }
        let program = other.program().filter(|_| other.record().state.is_alive());
        let program = program.ok_or_else(|| {
            Error::conflict(format!("cannot join network of a non running container: {}", other.id))
        })?;
        record.config.hostname = other.record().config.hostname.clone();
        container.record().set_network(record);
        let readonly = record.host.readonly_rootfs;
        let files = self.network_owner(other);
        Ok((Namespace::Join(program.namespace("net")), file_mounts(&files.dir, readonly)))
    }

    /// The container whose network it is that this one has, by way of however many others.
    fn network_owner(&self, mut container: Arc<Container>) -> Arc<Container> {
        // None can join one that was made after it, so this comes to an end.
        loop {
            let next = container.record().host.network_of().and_then(|name| self.containers.find(name).ok());
            match next {
                Some(next) if next.id != container.id => container = next,
                _ => return container,
            }
        }
    }

    /// Blocking.
    fn connect_all(&self, container: &Container, mut record: Record) -> Result<Record> {
        let path = self.netns_path(&container.id);
        let mut sandbox = Sandbox::new(Netns::create(&path)?);
        record.sandbox = path.display().to_string();
        let done = self.fill(&mut sandbox, &mut record);
        // Stored also after a failure, for `release_sandbox`.
        container.record().set_network(&record);
        *container.network.lock().expect("no code panics holding it") = Some(sandbox);
        done.map(|()| record)
    }

    fn fill(&self, sandbox: &mut Sandbox, record: &mut Record) -> Result<()> {
        let mode = self.network_name(record.host.network());
        let mut order: Vec<String> = record.networks.keys().cloned().collect();
        // The network of --network comes first: it is eth0.
        order.sort_by_key(|name| *name != mode);
        let gateways = self.gateways(record);
        for (number, name) in order.iter().enumerate() {
            let interface = format!("eth{number}");
            self.join_network(sandbox, record, name, &interface, gateways.by(name))?;
        }
        sandbox.gateways = Some(gateways);
        self.publish(sandbox, record)
    }

    /// The networks that lead a container out.
    fn gateways(&self, record: &Record) -> Gateways {
        let candidate = |(name, settings): (&String, &EndpointSettings)| {
            Some(self.networks.find(name).ok()?.candidate(record, settings))
        };
        Gateways::choose(record.networks.iter().filter_map(candidate).collect())
    }

    /// Publishes a container's ports by way of its gateways, and no more by others.
    fn publish(&self, sandbox: &mut Sandbox, record: &mut Record) -> Result<()> {
        let gateways = sandbox.gateways.clone().unwrap_or_default();
        let find = |name: &Option<String>| {
            let (name, endpoint) = sandbox.endpoints.iter().find(|(own, _)| Some(own) == name.as_ref())?;
            Some((endpoint, self.networks.find(name).ok()?.net))
        };
        let (v4, v6) = (find(&gateways.ipv4), find(&gateways.ipv6));
        let target = publish::Target {
            host_address: v4.as_ref().or(v6.as_ref()).and_then(|(_, net)| net.host_address),
            ipv4: v4.and_then(|(endpoint, net)| Some((endpoint.address?, net.bridge))),
            ipv6: v6.and_then(|(endpoint, net)| Some((endpoint.address6?, net.bridge))),
            relay: self.config.relay,
        };
        let mut published = std::mem::take(&mut record.published);
        let done = publish::publish(&self.networks.ports, record, &target, &mut published);
        record.ports = ports::shown(&published);
        record.published = published;
        done?;
        if self.config.relay {
            publish::relay(&self.networks.ports, &record.published)?;
        }
        self.open_firewall(record, sandbox)
    }

    /// Chooses the way out anew once networks have come or gone.
    fn choose_gateways(&self, sandbox: &mut Sandbox, record: &mut Record) -> Result<()> {
        let mut joined = record.clone();
        joined.networks.retain(|name, _| sandbox.endpoints.iter().any(|(own, _)| own == name));
        let new = self.gateways(&joined);
        let old = sandbox.gateways.replace(new.clone());
        let route = |name: &Option<String>, ipv6: bool| {
            let (_, endpoint) = sandbox.endpoints.iter().find(|(own, _)| Some(own) == name.as_ref())?;
            if ipv6 { endpoint.gateway6.map(IpAddr::V6) } else { endpoint.gateway.map(IpAddr::V4) }
        };
        if old.as_ref().is_none_or(|old| old.ipv4 != new.ipv4) {
            sandbox.ns.set_default_route(false, route(&new.ipv4, false))?;
        }
        if old.as_ref().is_none_or(|old| old.ipv6 != new.ipv6) {
            sandbox.ns.set_default_route(true, route(&new.ipv6, true))?;
        }
        self.publish(sandbox, record)
    }

    /// Gives the container its addresses and an interface in a network.
    fn join_network(
        &self,
        sandbox: &mut Sandbox,
        record: &mut Record,
        name: &str,
        interface: &str,
        routes: DefaultRoutes,
    ) -> Result<Endpoint> {
        let settings = record.networks.get(name).cloned().unwrap_or_default();
        let (network, mut endpoint) = self.take_addresses(name, record, &settings)?;
        endpoint.interface = interface.to_owned();
        let connected = sandbox.ns.connect(&endpoint, &network.net, routes).or_else(|error| {
            // Somebody may have taken the bridge away.
            bridge::ensure(&network.net)?;
            tracing::debug!(error = %chain(&error), "connecting once more");
            sandbox.ns.connect(&endpoint, &network.net, routes)
        });
        if let Err(error) = connected {
            self.release_addresses(&endpoint);
            return Err(error.into());
        }
        if let Some(shown) = record.networks.get_mut(name) {
            endpoint::show(shown, &endpoint, network.internal);
        }
        record.endpoints.push(endpoint.clone());
        sandbox.endpoints.push((name.to_owned(), endpoint.clone()));
        Ok(endpoint)
    }

    /// Connects a container that runs. Blocking.
    pub(crate) fn join_running(&self, container: &Container, name: &str) -> Result<()> {
        let mut slot = container.network.lock().expect("no code panics holding it");
        let sandbox =
            slot.as_mut().ok_or_else(|| Error::internal("the container has no network of its own"))?;
        let interface = sandbox.ns.free_interface()?;
        let mut record = container.record().clone();
        let endpoint = self.join_network(sandbox, &mut record, name, &interface, DefaultRoutes::default())?;
        let mut done = self.choose_gateways(sandbox, &mut record);
        if done.is_err() {
            // A port may be taken on the new route: roll back.
            done = self.take_off(sandbox, &mut record, &endpoint).and(done);
        }
        container.record().set_network(&record);
        done
    }

    /// Takes a container that runs off a network. Blocking.
    pub(crate) fn leave_running(&self, container: &Container, network: &NetRecord) -> Result<()> {
        let mut slot = container.network.lock().expect("no code panics holding it");
        let Some(sandbox) = slot.as_mut() else { return Ok(()) };
        let found = sandbox.endpoints.iter().find(|(_, e)| e.network == network.id);
        let Some((_, endpoint)) = found.cloned() else { return Ok(()) };
        let mut record = container.record().clone();
        let done = self.take_off(sandbox, &mut record, &endpoint);
        container.record().set_network(&record);
        done
    }

    fn take_off(&self, sandbox: &mut Sandbox, record: &mut Record, endpoint: &Endpoint) -> Result<()> {
        sandbox.ns.disconnect(endpoint)?;
        sandbox.endpoints.retain(|(_, e)| e.id != endpoint.id);
        record.endpoints.retain(|e| e.id != endpoint.id);
        let done = self.choose_gateways(sandbox, record);
        self.release_addresses(endpoint);
        done
    }

    /// An endpoint without an interface yet.
    fn take_addresses(
        &self,
        name: &str,
        record: &Record,
        settings: &EndpointSettings,
    ) -> Result<(NetRecord, Endpoint)> {
        let ipam = settings.ipam_config.clone().unwrap_or_default();
        let wanted = |family: &str, text: &str| match text {
            "" => Ok(None),
            text => text
                .parse::<IpAddr>()
                .map(Some)
                .map_err(|_| Error::bad(format!("invalid {family} address: {text}"))),
        };
        let (want4, want6) = (wanted("IPv4", &ipam.ipv4_address)?, wanted("IPv6", &ipam.ipv6_address)?);
        let id = random::id();
        let found = self.networks.find(name)?.id;
        let mut all = self.networks.all();
        let network =
            all.get_mut(&found).ok_or_else(|| Error::missing(format!("network {name} not found")))?;
        let mut endpoint = Endpoint {
            host_interface: format!("veth{}", &id[..7]),
            network: network.id.clone(),
            container: record.id.clone(),
            sysctls: endpoint::sysctls(settings),
            link_local: ipam.link_local_ips.iter().flatten().filter_map(|text| text.parse().ok()).collect(),
            id,
            ..Endpoint::default()
        };
        if let Some(pool) = &mut network.net.pool {
            let address = pool.allocate(&endpoint.id, want4)?;
            endpoint.address = v4(address);
            (endpoint.prefix, endpoint.gateway) = (pool.subnet.prefix(), pool.router().and_then(v4));
        }
        endpoint.mac.clone_from(&settings.mac_address);
        if let (true, Some(address)) = (endpoint.mac.is_empty(), endpoint.address) {
            endpoint.mac = mac_of(address);
        }
        let is_default = !network.net.embedded_dns;
        if let Some(pool) = network.net.pool6.as_mut().filter(|_| endpoint::uses_ipv6(record, settings)) {
            let by_mac = || address_by_mac(pool.subnet, &endpoint.mac).filter(|_| is_default);
            let wanted = want6.or_else(by_mac);
            let address = pool.allocate(&endpoint.id, wanted).inspect_err(|_| {
                if let (Some(pool), Some(address)) = (&mut network.net.pool, endpoint.address) {
                    pool.release(address.into(), &endpoint.id);
                }
            })?;
            endpoint.address6 = v6(address);
            (endpoint.prefix6, endpoint.gateway6) = (pool.subnet.prefix(), pool.router().and_then(v6));
        }
        if let (true, Some(address)) = (endpoint.mac.is_empty(), endpoint.address6) {
            endpoint.mac = mac_of(address);
        }
        Ok((network.clone(), endpoint))
    }

    pub(crate) fn release_addresses(&self, endpoint: &Endpoint) {
        if let Some(network) = self.networks.all().get_mut(&endpoint.network) {
            for (address, _) in endpoint.addresses() {
                if let Some(pool) = network.net.pool_of(address) {
                    pool.release(address, &endpoint.id);
                }
            }
        }
    }

    /// Containers on networks of users ask the engine for names.
    pub(crate) fn start_dns(self: &Arc<Self>, container: &Arc<Container>, record: &Record) -> Result<()> {
        let mut slot = container.network.lock().expect("no code panics holding it");
        let Some(sandbox) = slot.as_mut().filter(|s| s.dns.is_none()) else { return Ok(()) };
        let embedded = sandbox
            .endpoints
            .iter()
            .any(|(name, _)| self.networks.find(name).is_ok_and(|n| n.net.embedded_dns));
        if embedded {
            let names = Arc::new(dns::ContainerNames::new(self, container, record));
            sandbox.dns = Some(DnsServer::start(&sandbox.ns, names)?);
        }
        Ok(())
    }

    fn emit_networks<'a>(&self, container: &str, networks: impl Iterator<Item = &'a String>, action: &str) {
        for network in networks.filter_map(|name| self.networks.find(name).ok()) {
            self.emit_network(&network, action, container);
        }
    }

    pub(crate) fn emit_network(&self, network: &NetRecord, action: &str, container: &str) {
        let mut attributes =
            super::events::attributes([("name", network.name.as_str()), ("type", network.driver.as_str())]);
        if !container.is_empty() {
            attributes.insert("container".into(), container.to_owned());
        }
        self.events.emit("network", action, &network.id, attributes);
    }

    /// Finds the network of a container that ran on without the engine.
    pub(crate) async fn adopt_sandbox(self: &Arc<Self>, container: &Arc<Container>) -> Result<()> {
        let record = container.record().clone();
        if record.sandbox.is_empty() {
            return Ok(());
        }
        let ns = Netns::open(Path::new(&record.sandbox))?;
        let mut endpoints = Vec::new();
        for endpoint in &record.endpoints {
            let mut all = self.networks.all();
            let Some(network) = all.get_mut(&endpoint.network) else { continue };
            for (address, _) in endpoint.addresses() {
                // An address that is taken twice would be a broken state file; the container has it anyway.
                let _ = network.net.pool_of(address).map(|pool| pool.allocate(&endpoint.id, Some(address)));
            }
            endpoints.push((network.name.clone(), endpoint.clone()));
        }
        for port in &record.published {
            if let Err(error) = self.networks.ports.reserve(
                port.protocol,
                &[port.host_ip],
                Some(port.host_port..=port.host_port),
            ) {
                tracing::warn!(container = %container.id, error = %chain(&error), "could not take the published port again");
            }
        }
        let mut sandbox = Sandbox { endpoints, ..Sandbox::new(ns) };
        if self.config.relay {
            publish::relay(&self.networks.ports, &record.published)?;
        }
        self.open_firewall(&record, &mut sandbox)?;
        *container.network.lock().expect("no code panics holding it") = Some(sandbox);
        self.start_dns(container, &record)
    }

    /// Gives everything back. The namespace goes with its last process; the kernel takes its interfaces along.
    pub(crate) async fn release_sandbox(&self, container: &Container) {
        let sandbox = container.network.lock().expect("no code panics holding it").take();
        let (path, endpoints, published) = {
            let mut record = container.record();
            for settings in record.networks.values_mut() {
                endpoint::clear(settings);
            }
            record.ports.clear();
            let sandbox = std::mem::take(&mut record.sandbox);
            (sandbox, std::mem::take(&mut record.endpoints), std::mem::take(&mut record.published))
        };
        // First nothing leads there any more, then another may have the addresses.
        if let Some(sandbox) = &sandbox
            && let Err(error) = self.networks.firewall.change(&sandbox.openings, &Openings::default())
        {
            tracing::error!(error = %chain(&error), "could not update the firewall");
        }
        self.networks.moved.add(&published);
        for port in &published {
            self.networks.ports.release(port.protocol, port.host_ip, port.host_port);
        }
        for endpoint in &endpoints {
            self.release_addresses(endpoint);
        }
        self.close_links_to(container);
        drop(sandbox);
        if !path.is_empty()
            && let Err(error) = Netns::remove(Path::new(&path))
        {
            tracing::warn!(container = %container.id, %error, "could not remove the network namespace");
        }
        if std::mem::take(&mut container.record().joined) {
            let networks: Vec<String> = container.record().networks.keys().cloned().collect();
            self.emit_networks(&container.id, networks.iter(), "disconnect");
        }
    }

    fn netns_path(&self, id: &str) -> PathBuf {
        self.config.exec_root.join("netns").join(names::short(id))
    }
}

fn v4(address: IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(v4) = address { Some(v4) } else { None }
}

fn v6(address: IpAddr) -> Option<Ipv6Addr> {
    if let IpAddr::V6(v6) = address { Some(v6) } else { None }
}
