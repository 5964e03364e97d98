//! Manages the network namespace, endpoints, gateways and names of a running container.
//!
//! Changes are made to a working copy of the record, under the lifecycle lock, and stored by `Record::set_network`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine_api::network::EndpointSettings;
use engine_core::network::gateway::Gateways;
use engine_core::network::{endpoint, ports};
use engine_core::record::Record;
use engine_core::{Error, Result, names};
use engine_net::dual_stack::model::{DefaultRoutes, Endpoint};
use engine_net::dual_stack::{NetError, Netns, Openings, bridge};
use engine_runtime::spec::{Mount, Namespace};
use engine_types::error::chain;

use super::container::Container;
use super::netfiles::file_mounts;
use super::networks::NetRecord;
use super::overlays::GATEWAY_BRIDGE;
use super::sandbox_repair::Journal;
use super::{Daemon, publish};

/// The network resources of a running container, which are released when its program exits.
pub(crate) struct Sandbox {
    pub(crate) ns: Netns,
    /// The endpoints, each with the name of its network.
    pub(crate) endpoints: Vec<(String, Endpoint)>,
    /// The networks that provide the default routes. Unknown for a container adopted from the previous engine process.
    gateways: Option<Gateways>,
    /// The container's firewall openings.
    pub(crate) openings: Openings,
    /// The journal of interface changes that are not saved in the record yet. `None` while the container is starting,
    /// because an interrupted start leaves no namespace that would need repair.
    pub(crate) journal: Option<Journal>,
}

impl Sandbox {
    fn new(ns: Netns) -> Sandbox {
        Sandbox { ns, endpoints: Vec::new(), gateways: None, openings: Openings::default(), journal: None }
    }

    /// Returns the first interface name with this prefix that no endpoint uses or requests.
    fn next_interface(&self, record: &Record, prefix: &str) -> String {
        let used = self.endpoints.iter().map(|(_, endpoint)| endpoint.interface.as_str());
        let used: Vec<&str> =
            used.chain(record.networks.values().filter_map(endpoint::interface_name)).collect();
        let mut names = (0..=used.len()).map(|number| format!("{prefix}{number}"));
        names.find(|name| !used.contains(&name.as_str())).expect("there are more names than used ones")
    }

    /// Records an endpoint's interface in the journal. Call it before adding or deleting the interface.
    fn announce(&self, endpoint: &Endpoint) -> Result<()> {
        Ok(self.journal.iter().try_for_each(|journal| journal.add(endpoint))?)
    }

    fn unplug(&mut self, record: &mut Record, endpoint: &Endpoint) -> Result<()> {
        self.announce(endpoint)?;
        self.ns.disconnect(endpoint)?;
        self.forget(record, endpoint);
        Ok(())
    }

    pub(crate) fn forget(&mut self, record: &mut Record, endpoint: &Endpoint) {
        self.endpoints.retain(|(_, e)| e.id != endpoint.id);
        record.endpoints.retain(|e| e.id != endpoint.id);
    }
}

impl Daemon {
    /// Sets up the network of a container that is about to start. Returns the network namespace and the mounts for the
    /// container's network files.
    pub(crate) async fn build_sandbox(
        self: &Arc<Self>,
        container: &Arc<Container>,
        record: &mut Record,
    ) -> Result<(Namespace, Vec<Mount>)> {
        self.networks.are_up().await;
        let mode = record.host.network().to_owned();
        // `network connect` and `disconnect` may have replaced the network of `--network`.
        let is_none = record.networks.contains_key("none") || (mode == "none" && record.networks.is_empty());
        let net = if mode == "host" {
            Namespace::Host
        } else if let Some(other) = record.host.network_of() {
            return self.share_network(container, self.containers.find(other)?, record);
        } else if is_none || record.config.network_disabled {
            Namespace::New
        } else {
            self.obtain_networks(record).await?;
            self.networks.leaving.make_way_for(record).await;
            let daemon = self.clone();
            let own = container.clone();
            let copy = record.clone();
            let connected = tokio::task::spawn_blocking(move || daemon.connect_all(&own, copy)).await;
            *record = connected.map_err(|e| Error::internal(format!("the network failed: {e}")))??;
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
        let mut files = file_mounts(&container.dir, record.host.readonly_rootfs);
        files.extend(self.task_file_mounts(&container.id)?);
        Ok((net, files))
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
        other.expect_sidecars();
        let program = other.program();
        let program = program.ok_or_else(|| {
            Error::conflict(format!("cannot join network of a non running container: {}", other.id))
        })?;
        record.config.hostname = other.record().config.hostname.clone();
        container.record().set_network(record);
        let readonly = record.host.readonly_rootfs;
        let files = self.network_owner(other)?;
        Ok((joined_network(program.namespace("net")), file_mounts(&files.dir, readonly)))
    }

    /// Follows a chain of `--network container:` references, and returns the container that owns the network.
    fn network_owner(&self, mut container: Arc<Container>) -> Result<Arc<Container>> {
        // A reference to a container that did not exist yet remains a name, so a rename can create a cycle.
        let mut visited = BTreeSet::new();
        while visited.insert(container.id.clone()) {
            let next = container.record().host.network_of().and_then(|name| self.containers.find(name).ok());
            match next {
                Some(next) if next.id != container.id => container = next,
                _ => return Ok(container),
            }
        }
        Err(Error::conflict(format!(
            "cannot join the network of container {}, whose `--network container:` references form a cycle: \
             join the container that owns the network instead",
            container.id
        )))
    }

    /// Connects a starting container to all of its networks. Blocking.
    fn connect_all(&self, container: &Container, mut record: Record) -> Result<Record> {
        let path = self.netns_path(&container.id);
        let mut sandbox = Sandbox::new(Netns::create(&path)?);
        record.sandbox = path.display().to_string();
        let done = self.join_networks(&mut sandbox, &mut record);
        // Store the sandbox even after a failure, so that `release_sandbox` can clean it up.
        container.record().set_network(&record);
        *container.network.lock().expect("no code panics holding it") = Some(sandbox);
        done.map(|()| record)
    }

    fn join_networks(&self, sandbox: &mut Sandbox, record: &mut Record) -> Result<()> {
        let mode = self.network_name(record.host.network());
        let mut order: Vec<String> = record.networks.keys().cloned().collect();
        // The network of --network comes first: it is eth0.
        order.sort_by_key(|name| *name != mode);
        let gateways = self.gateways(record);
        for name in &order {
            let interface = self
                .requested_interface(sandbox, record, name)
                .unwrap_or_else(|| sandbox.next_interface(record, "eth"));
            self.join_network(sandbox, record, name, &interface, gateways.by(name))?;
        }
        self.use_gateway_bridge(sandbox, record, &gateways, gateways.by(GATEWAY_BRIDGE))?;
        // Check the gateways again. Until the container had an address in a network, that network could be replaced by
        // another with the same name.
        if self.gateways(record) != gateways {
            return self.choose_gateways(sandbox, record);
        }
        sandbox.gateways = Some(gateways);
        self.publish(sandbox, record)?;
        self.publish_names(record)
    }

    /// Returns the interface name that the endpoint's or the network's options request, if any.
    fn requested_interface(&self, sandbox: &Sandbox, record: &Record, network: &str) -> Option<String> {
        if let Some(name) = record.networks.get(network).and_then(endpoint::interface_name) {
            return Some(name.to_owned());
        }
        let options = self.networks.find(network).ok()?.options;
        let prefix = options.get("com.docker.network.container_iface_prefix").filter(|it| !it.is_empty())?;
        Some(sandbox.next_interface(record, prefix))
    }

    /// The networks that provide a container's default routes.
    fn gateways(&self, record: &Record) -> Gateways {
        let candidate = |(name, settings): (&String, &EndpointSettings)| {
            Some(self.networks.find(name).ok()?.candidate(record, settings))
        };
        let mut gateways = Gateways::choose(record.networks.iter().filter_map(candidate).collect());
        let is_open_overlay =
            |name: &String| self.networks.find(name).is_ok_and(|it| it.is_overlay() && !it.internal);
        if gateways.ipv4.is_none() && record.networks.keys().any(is_open_overlay) {
            gateways.ipv4 = Some(GATEWAY_BRIDGE.into());
        }
        gateways
    }

    /// Connects the container to the gateway bridge, or disconnects it, as `gateways` requires. The gateway bridge is
    /// not listed among the container's networks.
    fn use_gateway_bridge(
        &self,
        sandbox: &mut Sandbox,
        record: &mut Record,
        gateways: &Gateways,
        routes: DefaultRoutes,
    ) -> Result<()> {
        let joined = sandbox.endpoints.iter().find(|(name, _)| name == GATEWAY_BRIDGE).cloned();
        match (joined, gateways.by(GATEWAY_BRIDGE).ipv4) {
            (None, true) => {
                self.gateway_bridge()?;
                let interface = sandbox.ns.free_interface()?;
                self.join_network(sandbox, record, GATEWAY_BRIDGE, &interface, routes)
            }
            (Some((name, endpoint)), false) if !record.networks.contains_key(&name) => {
                sandbox.unplug(record, &endpoint)?;
                self.release_addresses(&endpoint);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Publishes a container's ports through its current gateway networks, and withdraws them from other networks.
    fn publish(&self, sandbox: &mut Sandbox, record: &mut Record) -> Result<()> {
        let gateways = sandbox.gateways.clone().unwrap_or_default();
        let find = |name: &Option<String>| {
            let (name, endpoint) = sandbox.endpoints.iter().find(|(own, _)| Some(own) == name.as_ref())?;
            Some((endpoint, self.networks.find(name).ok()?.net))
        };
        let v4 = find(&gateways.ipv4);
        let v6 = find(&gateways.ipv6);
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

    /// Chooses the gateways again after networks were connected or disconnected, and updates ports and names.
    pub(crate) fn choose_gateways(&self, sandbox: &mut Sandbox, record: &mut Record) -> Result<()> {
        let mut joined = record.clone();
        joined.networks.retain(|name, _| sandbox.endpoints.iter().any(|(own, _)| own == name));
        let new = self.gateways(&joined);
        self.use_gateway_bridge(sandbox, record, &new, DefaultRoutes::default())?;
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
        self.publish(sandbox, record)?;
        self.publish_names(record)
    }

    /// Gives the container its addresses and an interface in a network.
    fn join_network(
        &self,
        sandbox: &mut Sandbox,
        record: &mut Record,
        name: &str,
        interface: &str,
        routes: DefaultRoutes,
    ) -> Result<()> {
        let settings = record.networks.get(name).cloned().unwrap_or_default();
        let (network, mut endpoint) = self.take_addresses(name, record, &settings)?;
        endpoint.interface = interface.to_owned();
        sandbox
            .announce(&endpoint)
            .and_then(|()| self.plug_in(&sandbox.ns, &network, &endpoint, routes))
            .inspect_err(|_| self.release_addresses(&endpoint))?;
        self.networks.supersede(&sandbox.ns, &endpoint);
        if let Some(shown) = record.networks.get_mut(name) {
            endpoint::show(shown, &endpoint, network.internal);
        }
        record.endpoints.push(endpoint.clone());
        sandbox.endpoints.push((name.to_owned(), endpoint));
        Ok(())
    }

    fn plug_in(
        &self,
        namespace: &Netns,
        network: &NetRecord,
        endpoint: &Endpoint,
        routes: DefaultRoutes,
    ) -> Result<()> {
        if network.is_overlay() {
            return self.networks.overlays.connect(namespace, endpoint);
        }
        namespace.connect(endpoint, &network.net, routes).or_else(|error| {
            // Another program may have deleted the bridge.
            bridge::ensure(&network.net)?;
            tracing::debug!(error = %chain(&error), "connecting once more");
            Ok(namespace.connect(endpoint, &network.net, routes)?)
        })
    }

    /// Connects a running container to a network. After a failure, the caller must disconnect it. Blocking.
    pub(crate) fn join_running(&self, container: &Container, name: &str) -> Result<()> {
        if name == "none" {
            return Ok(());
        }
        let mut slot = container.network.lock().expect("no code panics holding it");
        let mut record = container.record().clone();
        let journal = Journal::begin(container)?;
        if slot.is_none() && !record.config.network_disabled {
            // The container was started in the network `none`, with a namespace that the shim made.
            let path = self.netns_path(&container.id);
            *slot = Some(Sandbox::new(Netns::pin(&container.running_program()?.namespace("net"), &path)?));
            record.sandbox = path.display().to_string();
            container.record().set_network(&record);
            container.save_state();
        }
        let sandbox =
            slot.as_mut().ok_or_else(|| Error::internal("the container has no network of its own"))?;
        sandbox.journal = Some(journal);
        let interface = self
            .requested_interface(sandbox, &record, name)
            .map_or_else(|| sandbox.ns.free_interface(), Ok)?;
        self.join_network(sandbox, &mut record, name, &interface, DefaultRoutes::default())?;
        let done = self.choose_gateways(sandbox, &mut record);
        container.record().set_network(&record);
        done
    }

    /// Disconnects a running container from a network. Blocking.
    pub(crate) fn leave_running(&self, container: &Container, name: &str) -> Result<()> {
        let mut slot = container.network.lock().expect("no code panics holding it");
        let Some(sandbox) = slot.as_mut() else { return Ok(()) };
        let found = sandbox.endpoints.iter().find(|(own, _)| own == name);
        let Some((_, endpoint)) = found.cloned() else { return Ok(()) };
        sandbox.journal = Some(Journal::begin(container)?);
        let mut record = container.record().clone();
        let done = self.take_off(sandbox, &mut record, &endpoint);
        container.record().set_network(&record);
        done
    }

    fn take_off(&self, sandbox: &mut Sandbox, record: &mut Record, endpoint: &Endpoint) -> Result<()> {
        sandbox.unplug(record, endpoint)?;
        let done = self.choose_gateways(sandbox, record);
        self.release_addresses(endpoint);
        done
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

    /// Restores the network state of a container that kept running while the engine was down.
    pub(crate) async fn adopt_sandbox(self: &Arc<Self>, container: &Arc<Container>) -> Result<()> {
        let mut record = container.record().clone();
        if record.sandbox.is_empty() {
            return Ok(());
        }
        let ns = Netns::open(Path::new(&record.sandbox))?;
        let reclaim = |endpoint: &Endpoint| Some((self.reclaim_addresses(endpoint)?, endpoint.clone()));
        let endpoints = record.endpoints.iter().filter_map(reclaim).collect();
        record.published.retain(|port| {
            let number = port.host_port;
            let Err(error) = self.networks.ports.reserve(port.protocol, &[port.host_ip], Some(number..=number)) else {
                return true;
            };
            tracing::warn!(container = %container.id, error = %chain(&error), "could not take the published port again");
            // `PortAllocated` means that another container got the port before this record was updated, so drop the
            // port from the record.
            !matches!(error, NetError::PortAllocated { .. })
        });
        container.record().set_network(&record);
        let mut sandbox = Sandbox { endpoints, ..Sandbox::new(ns) };
        let opened = self.open_firewall(&record, &mut sandbox);
        // Store the sandbox even after a failure, so that `release_sandbox` can clean it up.
        *container.network.lock().expect("no code panics holding it") = Some(sandbox);
        opened?;
        if self.config.relay {
            publish::relay(&self.networks.ports, &record.published)?;
        }
        self.publish_names(&record)?;
        self.repair_sandbox(container)
    }

    /// Releases a container's network resources. The kernel deletes the namespace and its interfaces when their last
    /// user is gone.
    pub(crate) async fn release_sandbox(&self, container: &Container) {
        container.unplug_sidecars().await;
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
        // Remove the firewall rules and DNS names before releasing the addresses, which another container may then
        // reuse.
        if let Some(sandbox) = &sandbox
            && let Err(error) = self.networks.firewall.change(&sandbox.openings, &Openings::default())
        {
            tracing::error!(error = %chain(&error), "could not update the firewall");
        }
        self.withdraw_names(&container.id);
        self.networks.moved.add(&published);
        // Without a sandbox, the ports were reserved by an earlier engine process. Do not release them, because another
        // container may hold them by now.
        if sandbox.is_some() {
            for port in &published {
                self.networks.ports.release(port.protocol, port.host_ip, port.host_port);
            }
        }
        for endpoint in &endpoints {
            self.release_addresses(endpoint);
        }
        self.close_links_to(container);
        drop(sandbox);
        Journal::end(container);
        if !path.is_empty()
            && let Err(error) = Netns::remove(Path::new(&path))
        {
            tracing::warn!(container = %container.id, %error, "could not remove the network namespace");
        }
        if std::mem::take(&mut container.record().joined) {
            let networks: Vec<String> = container.record().networks.keys().cloned().collect();
            self.emit_networks(&container.id, networks.iter(), "disconnect");
        }
        self.networks.overlays.update_attachments(container);
        self.remove_task_files(&container.id);
    }

    fn netns_path(&self, id: &str) -> PathBuf {
        self.config.exec_root.join("netns").join(names::short(id))
    }
}

/// Returns the namespace setting for joining another container's network. If that container uses the host's network,
/// returns `Namespace::Host` instead of the path, so that the joining container is not allowed to set the host's
/// sysctls.
fn joined_network(namespace: std::path::PathBuf) -> Namespace {
    match (rustix::fs::stat(&namespace), rustix::fs::stat("/proc/self/ns/net")) {
        (Ok(joined), Ok(own)) if (joined.st_dev, joined.st_ino) == (own.st_dev, own.st_ino) => {
            Namespace::Host
        }
        _ => Namespace::Join(namespace),
    }
}
