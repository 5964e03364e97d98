//! Shared code for driver tests: provider mocks that follow the providers' documentation, a docker-machine plugin, and
//! a fake host to install on. Everything listens on loopback. As test code, it panics on a request that it cannot
//! parse.

mod digitalocean;
mod ec2;
mod fixture;
mod habits;
mod hetzner;
mod host;
mod mock;
mod plugin;
mod proxmox;
mod server;
mod sftp;

pub use digitalocean::DigitalOceanMock;
pub use ec2::Ec2Mock;
pub use fixture::{Fixture, QUICK};
pub use habits::{HABITS, Habit, Habits};
pub use hetzner::HetznerMock;
pub use host::Host;
pub use mock::{Fault, Mock, Request, Response, Service, World};
pub use plugin::{Account, Plugin, write_program};
pub use proxmox::ProxmoxMock;

/// The credential that every mock accepts.
pub const SECRET: &str = "s3cret-of-the-mock";
