//! A machine's attributes under the names that Afterburn gives them, without the prefix `AFTERBURN_`.

use std::collections::BTreeMap;

use crate::platform::Platform;
use crate::service::{MetadataError, Service};

/// Attribute names, each with its path below the platform's base URL.
type Table = &'static [(&'static str, &'static str)];

const EC2: Table = &[
    ("AWS_AVAILABILITY_ZONE", "placement/availability-zone"),
    ("AWS_HOSTNAME", "hostname"),
    ("AWS_INSTANCE_ID", "instance-id"),
    ("AWS_INSTANCE_TYPE", "instance-type"),
    ("AWS_IPV4_LOCAL", "local-ipv4"),
    ("AWS_IPV4_PUBLIC", "public-ipv4"),
    ("AWS_IPV6", "ipv6"),
    ("AWS_PUBLIC_HOSTNAME", "public-hostname"),
    ("AWS_REGION", "placement/region"),
];

const OPENSTACK: Table = &[
    ("OPENSTACK_HOSTNAME", "hostname"),
    ("OPENSTACK_INSTANCE_ID", "instance-id"),
    ("OPENSTACK_INSTANCE_TYPE", "instance-type"),
    ("OPENSTACK_IPV4_LOCAL", "local-ipv4"),
    ("OPENSTACK_IPV4_PUBLIC", "public-ipv4"),
];

const HETZNER: Table = &[
    ("HETZNER_AVAILABILITY_ZONE", "availability-zone"),
    ("HETZNER_HOSTNAME", "hostname"),
    ("HETZNER_INSTANCE_ID", "instance-id"),
    ("HETZNER_PUBLIC_IPV4", "public-ipv4"),
    ("HETZNER_REGION", "region"),
];

impl Service {
    /// The attributes that have a value, such as `AWS_IPV4_LOCAL`.
    ///
    /// # Errors
    /// Fails if the service does not respond, or its response is invalid.
    pub fn attributes(&self) -> Result<BTreeMap<String, String>, MetadataError> {
        let mut all = match self.platform {
            Platform::DigitalOcean => self.droplet_attributes()?,
            Platform::Ec2 => self.table("/latest/meta-data", EC2)?,
            Platform::OpenStack => {
                let mut all = self.table("/latest/meta-data", OPENSTACK)?;
                let instance = self.json("/openstack/latest/meta_data.json")?;
                all.insert(
                    "OPENSTACK_INSTANCE_UUID".into(),
                    instance["uuid"].as_str().unwrap_or_default().into(),
                );
                all
            }
            Platform::Hetzner => {
                let mut all = self.table("/hetzner/v1/metadata", HETZNER)?;
                for (index, address) in self.hetzner_private_addresses()?.iter().enumerate() {
                    all.insert(format!("HETZNER_PRIVATE_IPV4_{index}"), address.to_string());
                }
                all
            }
        };
        all.retain(|_, value| !value.is_empty());
        Ok(all)
    }

    fn table(&self, base: &str, table: Table) -> Result<BTreeMap<String, String>, MetadataError> {
        let token = self.token()?;
        let value = |path| self.text(&format!("{base}/{path}"), token.as_deref());
        table.iter().map(|(name, path)| Ok(((*name).to_owned(), value(path)?))).collect()
    }

    fn droplet_attributes(&self) -> Result<BTreeMap<String, String>, MetadataError> {
        let droplet = self.json("/metadata/v1.json")?;
        let mut all = BTreeMap::new();
        let mut add = |name: &str, value: &serde_json::Value| {
            all.insert(format!("DIGITALOCEAN_{name}"), value.as_str().unwrap_or_default().to_owned());
        };
        add("HOSTNAME", &droplet["hostname"]);
        add("REGION", &droplet["region"]);
        for (side, key, name) in [
            ("public", "ipv4", "IPV4_PUBLIC"),
            ("public", "anchor_ipv4", "IPV4_ANCHOR"),
            ("public", "ipv6", "IPV6_PUBLIC"),
            ("private", "ipv4", "IPV4_PRIVATE"),
            ("private", "ipv6", "IPV6_PRIVATE"),
        ] {
            for (index, interface) in droplet["interfaces"][side].as_array().into_iter().flatten().enumerate()
            {
                add(&format!("{name}_{index}"), &interface[key]["ip_address"]);
            }
        }
        Ok(all)
    }
}
