//! Inspects, creates and deletes stacked links, such as bonds and VLANs, through rtnetlink.

use std::path::Path;

use rtnetlink::LinkUnspec;
use rtnetlink::packet_core::DefaultNla;
use rtnetlink::packet_route::link::{
    InfoBond, InfoBridge, InfoData, InfoKind, InfoVlan, LinkAttribute, LinkFlags, LinkInfo, LinkLayerType,
    LinkMessage, Prop,
};

use crate::file::NetDev;
use crate::links::{Link, Links, NetworkError};
use crate::names;

/// A link, with the properties needed to evaluate `[Match]` and to stack virtual links on it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Device {
    pub(crate) link: Link,
    pub(crate) alternative_names: Vec<String>,
    /// The permanent hardware address. It can differ from the current address, because a bond's port takes the address
    /// of the bond.
    pub(crate) permanent: Vec<u8>,
    /// The kind of virtual link, such as `bond`. It is empty for hardware.
    pub(crate) kind: String,
    /// The index of the bond or bridge that this link is a port of.
    pub(crate) controller: Option<u32>,
    /// The link that a VLAN is on.
    pub(crate) parent: Option<u32>,
    pub(crate) is_up: bool,
    /// How often the carrier has come or gone.
    pub(crate) carrier_changes: u32,
    pub(crate) mtu: Option<u32>,
}

impl Device {
    pub(crate) fn from_message(message: LinkMessage) -> Self {
        let header = message.header;
        let link = Link {
            index: header.index,
            carrier: header.flags.contains(LinkFlags::LowerUp),
            ..Link::default()
        };
        let mut device = Self { link, is_up: header.flags.contains(LinkFlags::Up), ..Self::default() };
        for attribute in message.attributes {
            device.note(attribute);
        }
        device.link.physical = header.link_layer_type == LinkLayerType::Ether
            && Path::new("/sys/class/net").join(&device.link.name).join("device").exists();
        device
    }

    fn note(&mut self, attribute: LinkAttribute) {
        match attribute {
            LinkAttribute::IfName(name) => self.link.name = name,
            LinkAttribute::Address(mac) => self.link.mac = mac,
            LinkAttribute::CarrierChanges(count) => self.carrier_changes = count,
            LinkAttribute::Mtu(mtu) => self.mtu = Some(mtu),
            LinkAttribute::PermHwaddr(address) => self.permanent = address,
            LinkAttribute::Controller(index) => self.controller = Some(index),
            LinkAttribute::Link(index) => self.parent = Some(index),
            LinkAttribute::PropList(properties) => {
                for property in properties {
                    if let Prop::AltIfName(name) = property {
                        self.alternative_names.push(name);
                    }
                }
            }
            LinkAttribute::LinkInfo(infos) => {
                for info in infos {
                    if let LinkInfo::Kind(kind) = info {
                        self.kind = kind.to_string();
                    }
                }
            }
            _ => {}
        }
    }
}

fn failed(what: String) -> impl Fn(rtnetlink::Error) -> NetworkError {
    move |source| NetworkError::Request { what: what.clone(), source }
}

impl Links {
    /// Adds a physical link's predictable names as alternative names.
    pub(crate) async fn add_names(&self, device: &mut Device) {
        for name in names::predictable(Path::new("/sys"), &device.link.name, &device.permanent) {
            // Firmware may give two cards the same index or slot: the first keeps the name.
            let request = self.handle.link().property_add_altname(device.link.index, [&name]);
            if request.execute().await.is_ok() {
                device.alternative_names.push(name);
            }
        }
    }

    /// Creates a link. For a VLAN, `parent` is the underlying link.
    pub(crate) async fn create(&self, netdev: &NetDev, parent: Option<u32>) -> Result<(), NetworkError> {
        let options = netdev.options.iter().map(|(number, bytes)| DefaultNla::new(*number, bytes.clone()));
        let data = match netdev.kind.as_str() {
            "bond" => Some(InfoData::Bond(options.map(InfoBond::Other).collect())),
            "bridge" => Some(InfoData::Bridge(options.map(InfoBridge::Other).collect())),
            "vlan" => Some(InfoData::Vlan(options.map(InfoVlan::Other).collect())),
            _ => None,
        };
        let mut info = vec![LinkInfo::Kind(InfoKind::from(netdev.kind.as_str()))];
        info.extend(data.map(LinkInfo::Data));
        let mut message = LinkMessage::default();
        message.attributes = vec![LinkAttribute::IfName(netdev.name.clone()), LinkAttribute::LinkInfo(info)];
        message.attributes.extend(netdev.mtu.map(LinkAttribute::Mtu));
        message.attributes.extend(netdev.mac.clone().map(LinkAttribute::Address));
        message.attributes.extend(parent.map(LinkAttribute::Link));
        let request = self.handle.link().add(message);
        request.execute().await.map_err(failed(format!("create the {} {}", netdev.kind, netdev.name)))
    }

    /// Deletes a link, which also deletes its VLANs and releases its ports.
    pub(crate) async fn delete(&self, link: &Link) -> Result<(), NetworkError> {
        self.handle
            .link()
            .del_ifindex(link.index)
            .execute()
            .await
            .map_err(failed(format!("delete {}", link.name)))
    }

    /// Attaches `port` to a bond or bridge, or detaches it. The port is down afterwards, unless a bond brings it up.
    pub(crate) async fn set_controller(
        &self,
        port: &Link,
        controller: Option<&Link>,
    ) -> Result<(), NetworkError> {
        let failed = failed(match controller {
            Some(controller) => format!("add {} to {}", port.name, controller.name),
            None => format!("release {}", port.name),
        });
        let change = || LinkUnspec::new_with_ifindex(port.index);
        for message in [change().down(), change().controller(controller.map_or(0, |it| it.index))] {
            self.handle.link().set(message.build()).execute().await.map_err(&failed)?;
        }
        Ok(())
    }

    /// Makes a bond use this port whenever it can.
    pub(crate) async fn set_primary(&self, bond: &Link, port: &Link) -> Result<(), NetworkError> {
        let data = LinkInfo::Data(InfoData::Bond(vec![InfoBond::Primary(port.index)]));
        let mut message = LinkUnspec::new_with_ifindex(bond.index).build();
        message.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bond), data]));
        let request = self.handle.link().change(message);
        request
            .execute()
            .await
            .map_err(failed(format!("make {} the primary port of {}", port.name, bond.name)))
    }
}
