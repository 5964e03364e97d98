//! Handles a host that loses its node's address, for example after a new DHCP lease.
//!
//! An address that was chosen automatically or by interface name is chosen again. An explicit address is kept, and its
//! loss is reported. An address counts as lost only if a record shows that the host once had it, because a host behind
//! NAT never has its advertised address on any interface.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::address::{Addresses, own_addresses};
use crate::state::{Directories, write};
use crate::wire::EntryRequest;

/// The address flags of `init` or `join`, and the addresses that they first resolved to.
#[derive(Serialize, Deserialize)]
struct Choice {
    listen: String,
    advertise: String,
    data_path: String,
    first: Addresses,
}

/// Stores how a node's addresses were chosen.
pub fn save_choice(directories: &Directories, request: &EntryRequest, first: Addresses) -> Result<()> {
    let EntryRequest { listen_addr: listen, advertise_addr: advertise, data_path_addr: data_path, .. } =
        request.clone();
    write(
        &directories.address_choice(),
        &serde_json::to_string(&Choice { listen, advertise, data_path, first })?,
    )
}

/// Returns the addresses that a node should use now, with its ports unchanged. Returns `None` if there is no record of
/// how the node's addresses were first chosen, or if no address can be chosen now.
pub async fn choose_again(
    directories: &Directories,
    present: Addresses,
    managers: &[SocketAddr],
) -> Option<Addresses> {
    let choice: Choice = serde_json::from_slice(&std::fs::read(directories.address_choice()).ok()?).ok()?;
    let host = own_addresses().ok()?;
    let is_usable = |it: &Addresses| {
        [it.listen.ip(), it.advertise.ip(), it.data_path]
            .iter()
            .all(|ip| ip.is_unspecified() || host.contains(ip))
    };
    // Prefer the addresses that were chosen first. The node may have left them only because another interface came up
    // sooner.
    if let Some(usable) = [choice.first, present].into_iter().find(is_usable) {
        return Some(usable);
    }
    let request = EntryRequest {
        listen_addr: choice.listen,
        advertise_addr: choice.advertise,
        data_path_addr: choice.data_path,
        remote_addrs: managers.iter().map(SocketAddr::to_string).collect(),
        ..EntryRequest::default()
    };
    let mut next = Addresses::resolve(&request).await.ok()?;
    next.listen.set_port(present.listen.port());
    next.advertise.set_port(present.advertise.port());
    Some(next)
}

/// Records which of a node's `addresses` the host has. An address stays recorded even if the host has since lost it.
pub fn note_local(record: &Path, addresses: &[IpAddr]) -> Result<()> {
    let host = own_addresses()?;
    let known = recorded(record);
    let local = addresses.iter().filter(|it| host.contains(it) || known.contains(it));
    if local.clone().all(|it| known.contains(it)) {
        return Ok(());
    }
    write(record, &local.map(|it| format!("{it}\n")).collect::<String>())
}

/// Returns one of the node's addresses that the host once had but has lost.
#[must_use]
pub fn lost(record: &Path, addresses: &[IpAddr]) -> Option<IpAddr> {
    let host = own_addresses().ok()?;
    let known = recorded(record);
    addresses.iter().copied().find(|it| known.contains(it) && !host.contains(it))
}

fn recorded(record: &Path) -> Vec<IpAddr> {
    std::fs::read_to_string(record).unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_the_host_never_had_is_not_lost() {
        let directory = tempfile::tempdir().unwrap();
        let record = directory.path().join("record");
        let public = [IpAddr::from([203, 0, 113, 7])];
        note_local(&record, &public).unwrap();
        assert_eq!(lost(&record, &public), None);
        write(&record, "203.0.113.7\n").unwrap();
        note_local(&record, &public).unwrap();
        assert_eq!(lost(&record, &public), Some(public[0]));
    }
}
