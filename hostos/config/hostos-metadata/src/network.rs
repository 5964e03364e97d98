//! Fetches the network settings that a cloud announces only in its metadata. At Hetzner, that is a server's IPv6
//! address. At OpenStack, it is the addresses in networks without DHCP.

use std::net::{IpAddr, Ipv6Addr};

use yaml_rust2::{Yaml, YamlLoader};

use crate::platform::Platform;
use crate::service::{MetadataError, Service};

/// The path of Hetzner's network config, which has version 1 of cloud-init's format.
const HETZNER: &str = "/hetzner/v1/metadata/network-config";

impl Service {
    /// OpenStack's `network_data.json`, if the cloud has one.
    ///
    /// # Errors
    /// Fails if the service does not respond, or its response is invalid.
    pub fn network_data(&self) -> Result<Option<String>, MetadataError> {
        if self.platform != Platform::OpenStack {
            return Ok(None);
        }
        Ok(Some(self.text("/openstack/latest/network_data.json", None)?).filter(|text| !text.is_empty()))
    }

    /// A `.network` file for the public link, if DHCP alone does not configure it.
    ///
    /// # Errors
    /// Fails if the service does not respond, or its response is invalid.
    pub fn network_file(&self) -> Result<Option<String>, MetadataError> {
        if self.platform != Platform::Hetzner {
            return Ok(None);
        }
        let documents = YamlLoader::load_from_str(&self.text(HETZNER, None)?)
            .map_err(|error| self.wrong(HETZNER, format!("invalid YAML: {error}")))?;
        let is_static_ipv6 =
            |subnet: &&Yaml| subnet["address"].as_str().is_some_and(|address| address.contains(':'));
        let mut links = documents.iter().flat_map(|document| items(&document["config"]));
        let found = links.find_map(|link| Some((link, items(&link["subnets"]).find(is_static_ipv6)?)));
        let invalid = || self.wrong(HETZNER, "an invalid IPv6 subnet".to_owned());
        found.map(|(link, subnet)| network_file(link, subnet).ok_or_else(invalid)).transpose()
    }
}

/// Builds a link's `.network` file. DHCP stays on even without a public IPv4 address, because the metadata service is
/// reached over IPv4.
fn network_file(link: &Yaml, subnet: &Yaml) -> Option<String> {
    let mac =
        link["mac_address"].as_str().filter(|mac| mac.chars().all(|c| c == ':' || c.is_ascii_hexdigit()))?;
    let (address, bits) = subnet["address"].as_str()?.split_once('/')?;
    let address: Ipv6Addr = address.parse().ok()?;
    let bits: u8 = bits.parse().ok()?;
    let gateway: Ipv6Addr = subnet["gateway"].as_str()?.parse().ok()?;
    let mut text = format!(
        "[Match]\nMACAddress={mac}\n\n[Network]\nDHCP=ipv4\nAddress={address}/{bits}\nGateway={gateway}\n"
    );
    for server in items(&subnet["dns_nameservers"]) {
        text += &format!("DNS={}\n", server.as_str()?.parse::<IpAddr>().ok()?);
    }
    Some(text)
}

fn items(list: &Yaml) -> impl Iterator<Item = &Yaml> {
    list.as_vec().into_iter().flatten()
}
