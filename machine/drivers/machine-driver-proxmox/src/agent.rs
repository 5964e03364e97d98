//! The address of a machine that uses DHCP, as its guest agent reports it through Proxmox.

use std::net::{IpAddr, Ipv4Addr};

use machine_cloud::ApiResult;
use machine_core::cluster::mac;
use machine_core::driver::MachineDir;
use machine_store::{Image, Store};
use serde::Deserialize;

use crate::Proxmox;
use crate::api::Api;

#[derive(Deserialize)]
struct Interfaces {
    result: Vec<Interface>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Interface {
    hardware_address: String,
    ip_addresses: Vec<Address>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Address {
    ip_address: String,
}

/// Returns whether a new machine's image is known to have no guest agent. The image is looked up in the store by its
/// id, which is the file name of the disk image.
pub(crate) fn is_missing(settings: &Proxmox, machine: &MachineDir) -> bool {
    let id = settings.disk_image.file_stem().unwrap_or_default().to_string_lossy();
    let image = Store::at(&machine.store).ok().and_then(|store| Image::find(&store, &id).ok());
    image.is_some_and(|image| image.manifest.features.iter().all(|it| it != boot_disk::GUEST_AGENT_FEATURE))
}

/// Returns the IPv4 address of the machine's own network interface. Returns `None` while the agent does not respond or
/// the interface has no DHCP lease.
pub(crate) fn address(api: &Api<'_>, id: &str, machine: &MachineDir) -> ApiResult<Option<IpAddr>> {
    let interfaces: Option<Interfaces> = api.query_agent(id, "network-get-interfaces")?;
    let card = mac(machine.id, 0);
    let found = interfaces
        .into_iter()
        .flat_map(|interfaces| interfaces.result)
        .filter(|interface| interface.hardware_address.eq_ignore_ascii_case(&card))
        .flat_map(|interface| interface.ip_addresses)
        .filter_map(|address| address.ip_address.parse::<Ipv4Addr>().ok())
        .find(|address| !address.is_link_local());
    Ok(found.map(IpAddr::V4))
}
