//! Machines as DigitalOcean droplets. `machine_cloud` provides the life cycle, retries and cleanup.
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
mod regions;
mod sizes;
mod token;

pub use api::{Api, ApiError};
pub use config::{DEFAULT_ENDPOINT, DropletConfig, TOKEN_VARIABLE};
pub use driver::DigitalOceanDriver;
pub use droplets::Droplet;
pub use keys::fingerprint;
pub use kind::{DRIVER, DigitalOceanKind};
pub use machine_cloud::Timing;

/// The name of the driver, as given after `-d`.
pub const NAME: &str = "digitalocean";

/// Files in a machine's directory.
pub mod files {
    /// The list of resources that may exist at DigitalOcean and must be removed with the machine.
    pub const CLEANUP: &str = "digitalocean.cleanup.json";
    /// The public key that a droplet is made with.
    pub const PUBLIC_KEY: &str = "id_ed25519.pub";
}
