//! Machines as droplets of DigitalOcean. Life cycle, retries and cleanup are `machine_cloud`'s.
//!
//! A droplet boots our disk image, which DigitalOcean imports from a URL, or a distribution on which the daemons are
//! installed over ssh.

mod api;
mod client;
mod cluster;
mod config;
mod driver;
mod droplets;
mod firewall;
mod flags;
mod images;
mod inventory;
mod keys;
mod kind;
mod provider;
mod token;

pub use api::{Api, ApiError};
pub use config::{DEFAULT_ENDPOINT, DropletConfig, TOKEN_VARIABLE};
pub use driver::DigitalOceanDriver;
pub use droplets::Droplet;
pub use keys::fingerprint;
pub use kind::{DRIVER, DigitalOceanKind};
pub use machine_cloud::Timing;

/// Name of the driver, as after `-d`.
pub const NAME: &str = "digitalocean";

/// Files in a machine's directory.
pub mod files {
    /// What may exist at DigitalOcean and must be removed with the machine.
    pub const CLEANUP: &str = "digitalocean.cleanup.json";
    /// The public key that a droplet is made with.
    pub const PUBLIC_KEY: &str = "id_ed25519.pub";
}
