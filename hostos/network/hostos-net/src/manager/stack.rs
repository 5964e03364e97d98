//! Creates the virtual links that `.netdev` files declare: VLANs, and bonds and bridges with their ports.
//!
//! A failed step causes a warning, and the remaining steps still run.

use std::collections::BTreeSet;
use std::error::Error as _;

use crate::configuration::Configuration;
use crate::devices::Device;
use crate::file::NetDev;
use crate::links::{Links, NetworkError};

/// The maximum depth of stacked links, such as a bridge on a VLAN on a bond.
const MAX_ROUNDS: usize = 6;

/// Creates and deletes virtual links so that they match `configuration`, and returns all links. `old` is the previous
/// configuration. A link becomes a port of a bond or bridge only if `may_join` returns true for it.
pub(super) async fn build(
    links: &Links,
    configuration: &Configuration,
    old: &Configuration,
    may_join: &(dyn Fn(&Device) -> bool + Sync),
    warnings: &mut BTreeSet<String>,
) -> Result<Vec<Device>, NetworkError> {
    let mut devices = links.devices().await?;
    for device in devices.iter_mut().filter(|it| it.link.physical && it.alternative_names.is_empty()) {
        links.add_names(device).await;
    }
    if configuration.netdevs.is_empty() && old.netdevs.is_empty() {
        return Ok(devices);
    }
    let mut builder = Builder { links, configuration, warnings, devices };
    builder.remove_outdated(old).await?;
    for netdev in configuration.netdevs.iter().filter(|netdev| netdev.kind != "vlan") {
        builder.create(netdev, None).await;
    }
    for _ in 0..MAX_ROUNDS {
        builder.devices = links.devices().await?;
        // Add ports before VLANs: a VLAN inherits its parent's MAC address, which the parent may take from a port.
        if !builder.add_ports(may_join).await && !builder.add_vlans().await {
            break;
        }
    }
    links.devices().await
}

struct Builder<'a> {
    links: &'a Links,
    configuration: &'a Configuration,
    warnings: &'a mut BTreeSet<String>,
    devices: Vec<Device>,
}

impl Builder<'_> {
    fn named(&self, name: &str) -> Option<&Device> {
        self.devices.iter().find(|device| device.link.name == name)
    }

    fn succeeded(&mut self, result: Result<(), NetworkError>) -> bool {
        let Err(error) = result else { return true };
        self.warnings
            .insert(format!("{error}: {}", error.source().map(ToString::to_string).unwrap_or_default()));
        false
    }

    /// Returns the link that a VLAN is on, which is the link whose `.network` file names the VLAN in `VLAN=`.
    fn parent_of(&self, vlan: &str) -> Option<&Device> {
        let carries = |device: &&Device| {
            let declared = self.configuration.declared(device);
            device.link.name != vlan
                && declared.is_some_and(|(_, it)| it.vlans.iter().any(|name| name == vlan))
        };
        self.devices.iter().find(carries)
    }

    /// The bond or bridge that a link is to be a port of.
    fn controller_of(&self, device: &Device) -> Option<&Device> {
        let (kind, name) = self.configuration.declared(device)?.1.controller.as_ref()?;
        self.named(name).filter(|it| it.kind == *kind && it.link.index != device.link.index)
    }

    /// Deletes outdated links. Most options cannot be changed on a link in use, so a changed link is created again.
    async fn remove_outdated(&mut self, old: &Configuration) -> Result<(), NetworkError> {
        for netdev in &old.netdevs {
            let Some(device) = self.named(&netdev.name) else { continue };
            let parent = self.parent_of(&netdev.name).map(|parent| parent.link.index);
            if !self.configuration.netdevs.contains(netdev)
                || netdev.kind == "vlan" && parent != device.parent
            {
                let result = self.links.delete(&device.link).await;
                self.succeeded(result);
                self.devices = self.links.devices().await?;
            }
        }
        for device in self.devices.clone() {
            let was_port = old.declared(&device).is_some_and(|(_, it)| it.controller.is_some());
            if was_port && device.controller.is_some() && self.controller_of(&device).is_none() {
                let result = self.links.set_controller(&device.link, None).await;
                self.succeeded(result);
            }
        }
        Ok(())
    }

    /// Creates a link, and returns whether it is new.
    async fn create(&mut self, netdev: &NetDev, parent: Option<u32>) -> bool {
        match self.named(&netdev.name) {
            Some(device) if device.kind == netdev.kind => false,
            _ => {
                let result = self.links.create(netdev, parent).await;
                self.succeeded(result)
            }
        }
    }

    /// Attaches ports to their bonds and bridges. Returns whether any port was added.
    async fn add_ports(&mut self, may_join: &(dyn Fn(&Device) -> bool + Sync)) -> bool {
        let mut is_changed = false;
        let configuration = self.configuration;
        for port in self.devices.clone() {
            if !may_join(&port) {
                continue;
            }
            let Some(controller) = self.controller_of(&port).map(|it| it.link.clone()) else { continue };
            let Some((file, stacking)) = configuration.declared(&port) else { continue };
            if port.controller != Some(controller.index) {
                // Set the MAC address and MTU first, because a bond controls both once the port has joined it.
                let result = self.links.reshape(&port.link, file.mac.as_deref(), file.mtu).await;
                self.succeeded(result);
                let result = self.links.set_controller(&port.link, Some(&controller)).await;
                is_changed |= self.succeeded(result);
            }
            if stacking.is_primary {
                let result = self.links.set_primary(&controller, &port.link).await;
                self.succeeded(result);
            }
        }
        is_changed
    }

    /// Creates the missing VLANs. Returns whether any was added.
    async fn add_vlans(&mut self) -> bool {
        let mut is_changed = false;
        let configuration = self.configuration;
        for netdev in configuration.netdevs.iter().filter(|netdev| netdev.kind == "vlan") {
            let Some(parent) = self.parent_of(&netdev.name).cloned() else { continue };
            if let Some((file, _)) = configuration.declared(&parent)
                && self.named(&netdev.name).is_none()
            {
                // A VLAN's MTU cannot exceed its parent's.
                let result = self.links.reshape(&parent.link, file.mac.as_deref(), file.mtu).await;
                self.succeeded(result);
            }
            is_changed |= self.create(netdev, Some(parent.link.index)).await;
        }
        is_changed
    }
}
