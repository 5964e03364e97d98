//! Machines as droplets of DigitalOcean.
//!
//! Responses get lost, and calls are repeated; so everything that is made carries a tag with the
//! machine's UUID, and is looked for by that tag before it is made again and when it is removed. What
//! is about to be made is written down before the call ([`files::CLEANUP`]), so that `rm` finds it even
//! if rmachine is killed in between.
//!
//! A droplet boots our disk image, which DigitalOcean imports from a URL, or a distribution on which the daemons are
//! installed over ssh.

mod actions;
mod api;
mod config;
mod driver;
mod droplets;
mod flags;
mod images;
mod inventory;
mod keys;
mod kind;

pub use api::{Api, ApiError};
pub use config::{DEFAULT_ENDPOINT, DropletConfig, TOKEN_VARIABLE};
pub use driver::DigitalOceanDriver;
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
