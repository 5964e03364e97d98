//! Configures a machine's network from `.network` and `.netdev` files. This covers links, addresses, routes, DHCP,
//! router advertisements and the resolver file.
//!
//! Everything goes through rtnetlink and plain sockets; no helper program is started. IPv6 addresses come from router
//! advertisements, which the kernel handles, or from DHCPv6 if the advertisements say so. This crate reads the name
//! servers in advertisements.

mod backoff;
mod command_line;
mod configuration;
mod control;
mod devices;
pub mod dhcp;
mod dhcp6;
mod domains;
mod events;
pub mod file;
mod filter;
mod lease;
mod lifetime;
mod links;
mod manager;
mod names;
pub mod ra;
pub mod resolver;
mod routes;
mod virtual_link;

pub use configuration::Configuration;
pub use control::{CONTROL_SOCKET, networkctl};
pub use lease::{Lease, LeaseRoute, LeaseStore};
pub use links::{Link, Links, NetworkError};
pub use manager::{Network, NetworkPaths, NetworkUpError, Online};

#[deprecated = "use `NetworkPaths`"]
#[doc(hidden)]
pub type Places = NetworkPaths;

/// Whether `text` is safe to write into a file as a host or domain name.
pub(crate) fn is_name(text: &str) -> bool {
    let harmless = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    !text.is_empty() && text.len() <= 253 && text.chars().all(harmless)
}

/// Sleeps until the deadline, or for ever if there is none.
pub(crate) async fn sleep_until(deadline: Option<std::time::Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
