//! The part of `config.json` that describes a droplet. It starts with docker-machine's keys, and never holds the token.
//!
//! The layout differs from that of the other clouds, because scripts and earlier releases read it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// DigitalOcean's own API.
pub const DEFAULT_ENDPOINT: &str = "https://api.digitalocean.com";
/// The environment variable that holds the API token.
pub const TOKEN_VARIABLE: &str = "DIGITALOCEAN_ACCESS_TOKEN";

/// The settings of a droplet that are stored in `config.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DropletConfig {
    /// The droplet's public address; empty before it has one.
    #[serde(rename = "IPAddress")]
    pub ip_address: String,
    /// The machine's name.
    pub machine_name: String,
    /// User to log in as.
    #[serde(rename = "SSHUser")]
    pub ssh_user: String,
    /// The droplet's ssh port.
    #[serde(rename = "SSHPort")]
    pub ssh_port: u16,
    /// Private key, relative to the store.
    #[serde(rename = "SSHKeyPath")]
    pub ssh_key_path: String,
    /// The droplet's id, or 0 before it is created.
    #[serde(rename = "DropletID")]
    pub droplet_id: u64,
    /// The id or URL of our disk image, or the slug of a distribution.
    pub image: String,
    /// The droplet's region.
    pub region: String,
    /// The slug of the droplet's size.
    pub size: String,
    /// Whether the droplet also has an IPv6 address.
    #[serde(rename = "IPv6")]
    pub ipv6: bool,
    /// Whether DigitalOcean backs the droplet up.
    pub backups: bool,
    /// Whether DigitalOcean monitors the droplet.
    pub monitoring: bool,
    /// Additional tags for the droplet.
    pub tags: Vec<String>,
    /// The URL of the API, if it is not DigitalOcean's own.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub endpoint: String,
    /// The machine's id, which is part of the tag on its resources.
    pub id: Uuid,
}

impl DropletConfig {
    /// A droplet with the defaults of the flags.
    #[must_use]
    pub fn new(name: &str, id: Uuid, image: &str) -> Self {
        Self {
            ip_address: String::new(),
            machine_name: name.to_owned(),
            ssh_user: "core".into(),
            ssh_port: 22,
            ssh_key_path: format!("machines/{name}/id_ed25519"),
            droplet_id: 0,
            image: image.to_owned(),
            region: "nyc3".into(),
            size: "s-1vcpu-1gb".into(),
            ipv6: false,
            backups: false,
            monitoring: false,
            tags: Vec::new(),
            endpoint: String::new(),
            id,
        }
    }

    /// Returns whether the image is one of DigitalOcean's distributions. Only those are named by a slug instead of an
    /// id or a URL.
    pub(crate) fn boots_distribution(&self) -> bool {
        !self.image.contains("://") && self.image.parse::<u64>().is_err()
    }

    /// Returns the tag that identifies all resources of this machine.
    #[must_use]
    pub fn tag(&self) -> String {
        format!("rmachine-{}", self.id)
    }

    /// URL of the API.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        if self.endpoint.is_empty() { DEFAULT_ENDPOINT } else { &self.endpoint }
    }
}

/// The additional fields in the record of a droplet that docker-machine created. Such a droplet lacks our tag.
#[derive(Deserialize)]
pub(crate) struct Adopted {
    #[serde(rename = "AccessToken")]
    pub(crate) token: String,
    #[serde(rename = "SSHKeyID", default)]
    key: u64,
    /// The ssh key's fingerprint, set only if the account had the key before the droplet.
    #[serde(rename = "SSHKeyFingerprint", default)]
    fingerprint: String,
}

impl Adopted {
    /// The ssh key that docker-machine added for this droplet alone.
    pub(crate) fn own_key(&self) -> Option<u64> {
        (self.key != 0 && self.fingerprint.is_empty()).then_some(self.key)
    }
}
