//! Resolves the names that a local machine gets from its workstation: `host.docker.internal` and the workstation's
//! hosts file.

use std::net::IpAddr;

use crate::{local_addresses, resolv_conf};

/// The file with the workstation's names, in the format of `/etc/hosts`. It is written at boot, and only on local
/// machines.
pub const HOSTS: &str = "/run/hostos/hosts";

/// Looks up a name among the workstation's names.
#[must_use]
pub fn addresses(name: &str) -> Option<Vec<IpAddr>> {
    local_addresses(&resolv_conf::read(HOSTS), name)
}

/// Returns the workstation's addresses. The list is empty unless this machine runs on a workstation.
#[must_use]
pub fn own_addresses() -> Vec<IpAddr> {
    addresses("host.docker.internal").unwrap_or_default()
}
