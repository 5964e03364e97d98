//! Makes `$(rmachine ip NAME)` usable in `docker swarm init` and `join` on local QEMU machines.
//!
//! `rmachine ip` prints 127.0.0.1, because that is where the workstation reaches a machine. Other machines must use the
//! machine's address on rmachine's virtual switch instead, so this module translates the address.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::address::{BEHIND_NAT, own_addresses, with_port};
use crate::wire::EntryRequest;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces the address 127.0.0.1 in a request, if this host is a local QEMU machine. As the advertised address,
/// 127.0.0.1 becomes this machine's address on the virtual switch. As a manager's address, it becomes the addresses of
/// all neighbours that listen on the given port. The digest in the join token then selects the right swarm among those
/// neighbours.
pub async fn translate(request: &mut EntryRequest) -> Result<()> {
    let Some(own) = address_on_switch(&own_addresses()?) else { return Ok(()) };
    for address in [&mut request.listen_addr, &mut request.advertise_addr, &mut request.data_path_addr] {
        if loopback_port(address).is_some() {
            *address = address.replacen("127.0.0.1", &own.to_string(), 1);
        }
    }
    if let Some(port) = request.remote_addrs.first().and_then(|it| loopback_port(it)) {
        let neighbours = listening(own, port).await;
        if !neighbours.is_empty() {
            request.remote_addrs = neighbours;
        }
    }
    Ok(())
}

fn address_on_switch(host: &[IpAddr]) -> Option<Ipv4Addr> {
    let on_switch = |address: &IpAddr| match address {
        IpAddr::V4(address) if matches!(address.octets(), [10, 67, 0, _] | [10, 66, _, _]) => Some(*address),
        _ => None,
    };
    if host.contains(&BEHIND_NAT) { host.iter().find_map(on_switch) } else { None }
}

fn loopback_port(address: &str) -> Option<u16> {
    with_port(address).ok()?.strip_prefix("127.0.0.1:")?.parse().ok()
}

async fn listening(own: Ipv4Addr, port: u16) -> Vec<String> {
    let [a, b, c, _] = own.octets();
    let probe = |host| async move {
        let address = SocketAddr::from(([a, b, c, host], port));
        tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
        Some(address.to_string())
    };
    (2..255).map(probe).collect::<JoinSet<_>>().join_all().await.into_iter().flatten().collect()
}
