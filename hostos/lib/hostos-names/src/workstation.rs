//! The names that a machine on a workstation has from there: `host.docker.internal` and the workstation's hosts file.

use std::net::IpAddr;

use crate::{local_addresses, resolv_conf};

/// Written at boot, in the format of `/etc/hosts`. Other machines and hosts do not have it.
pub const HOSTS: &str = "/run/hostos/hosts";

/// The addresses of such a name.
#[must_use]
pub fn addresses(name: &str) -> Option<Vec<IpAddr>> {
    local_addresses(&resolv_conf::read(HOSTS), name)
}

/// The workstation's own addresses; none unless this is a machine on one.
#[must_use]
pub fn own_addresses() -> Vec<IpAddr> {
    addresses("host.docker.internal").unwrap_or_default()
}
