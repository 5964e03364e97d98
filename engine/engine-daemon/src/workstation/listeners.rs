//! Finds the listening ports of containers in the host's network. The kernel sends no event when a socket starts
//! listening, so its socket tables are polled while any host-network container runs. The search for the processes that
//! own the sockets runs only when the tables have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use engine_types::network::Protocol;
use tokio::time::{sleep, timeout};

use super::{ContainerPorts, Port};
use crate::{Container, Daemon, blocking};

/// The first polling interval after a container starts or exits. The interval then doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of ports reported per container.
const MAX_PORTS: usize = 256;
/// The start of the ephemeral range, from which Linux assigns ports to clients. UDP sockets at or above this port are
/// ignored, because a UDP client's socket looks the same as a server's.
const FIRST_EPHEMERAL: u16 = 32768;
/// The ports of DHCP, SSDP and mDNS. They are not reported, for two reasons. These protocols need broadcasts, which are
/// not forwarded. Also, the workstation uses these ports itself.
const BROADCAST_PORTS: [u16; 4] = [67, 68, 1900, 5353];

/// Listening sockets, by inode.
type Sockets = BTreeMap<u64, Port>;

/// Keeps the list of listening ports up to date. Never returns.
pub(super) async fn follow(daemon: &Daemon) {
    let (_, mut events) = daemon.subscribe(None);
    let mut known: Option<Sockets> = None;
    let mut pause = FIRST_PAUSE;
    loop {
        let mut containers = daemon.containers();
        containers
            .retain(|container| container.program().is_some() && container.record().host.network() == "host");
        let is_idle = containers.is_empty();
        let before = known.take();
        if let Ok((sockets, found)) = blocking(move || Ok(search(&containers, before.as_ref()))).await {
            known = Some(sockets);
            if let Some(found) = found {
                let status = &daemon.workstation.status;
                status.send_if_modified(|it| std::mem::replace(&mut it.listeners, found) != it.listeners);
            }
        }
        let is_relevant = |action: &str| matches!(action, "start" | "die" | "rename");
        let change = async { while events.recv().await.is_ok_and(|event| !is_relevant(&event.action)) {} };
        if is_idle {
            change.await;
        } else if timeout(pause, change).await.is_err() {
            pause = (pause * 2).min(MAX_PAUSE);
            continue;
        }
        // Wait briefly, so that one scan covers all the containers that Compose starts together.
        sleep(FIRST_PAUSE).await;
        events = events.resubscribe();
        known = None;
        pause = FIRST_PAUSE;
    }
}

/// Returns the host's listening sockets and, if they differ from `known`, the ports of each container.
fn search(containers: &[Arc<Container>], known: Option<&Sockets>) -> (Sockets, Option<Vec<ContainerPorts>>) {
    let mut sockets = Sockets::new();
    if containers.is_empty() {
        return (sockets, Some(Vec::new()));
    }
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        for family in ["", "6"] {
            let table = fs::read_to_string(format!("/proc/net/{protocol}{family}")).unwrap_or_default();
            sockets.extend(table.lines().filter_map(|line| parse(protocol, line)));
        }
    }
    let of_container = |container: &Arc<Container>| {
        let inodes: BTreeSet<u64> =
            container.pids().unwrap_or_default().into_iter().flat_map(inodes).collect();
        let ports = inodes.iter().filter_map(|inode| sockets.get(inode)).take(MAX_PORTS).copied().collect();
        ContainerPorts { names: [container.name()], ports }
    };
    let found = (known != Some(&sockets)).then(|| containers.iter().map(of_container).collect());
    (sockets, found)
}

/// The sockets that a process has open.
fn inodes(pid: i32) -> impl Iterator<Item = u64> {
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().filter_map(|descriptor| {
        fs::read_link(descriptor.path())
            .ok()?
            .to_str()?
            .strip_prefix("socket:[")?
            .strip_suffix(']')?
            .parse()
            .ok()
    })
}

/// Parses a line of the kernel's socket table into the socket's inode and port. Returns `None` unless the socket
/// belongs to a server that the workstation can reach.
fn parse(protocol: Protocol, line: &str) -> Option<(u64, Port)> {
    const LISTENING: &str = "0A";
    const UNCONNECTED: &str = "07";
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, local, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    let (address, number) = local.split_once(':')?;
    let port =
        Port { protocol, address: parse_address(address)?, number: u16::from_str_radix(number, 16).ok()? };
    let is_server = match protocol {
        Protocol::Tcp => state == LISTENING,
        Protocol::Udp => {
            let is_forwarded = port.address.is_unspecified() && !BROADCAST_PORTS.contains(&port.number);
            is_forwarded && state == UNCONNECTED && port.number < FIRST_EPHEMERAL
        }
    };
    is_server.then_some((inode.parse().ok()?, port))
}

/// Parses an address written as 32-bit words in native byte order. `::` is returned as `0.0.0.0`, because a socket on
/// `::` usually accepts IPv4 too.
fn parse_address(text: &str) -> Option<IpAddr> {
    let words = hex::decode(text).ok()?;
    let bytes: Vec<u8> =
        words.as_chunks::<4>().0.iter().flat_map(|it| u32::from_be_bytes(*it).to_ne_bytes()).collect();
    let address = match <[u8; 16]>::try_from(&bytes[..]) {
        Ok(six) => IpAddr::from(six).to_canonical(),
        Err(_) => IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?),
    };
    Some(if address.is_unspecified() { Ipv4Addr::UNSPECIFIED.into() } else { address })
}

#[test]
fn only_servers_count() {
    for (protocol, local, state, expected) in [
        (Protocol::Tcp, "0100007F:0050", "0A", "127.0.0.1 80"),
        (Protocol::Tcp, "0100007F:0050", "01", ""),
        (Protocol::Tcp, "00000000000000000000000000000000:9000", "0A", "0.0.0.0 36864"),
        (Protocol::Tcp, "00000000000000000000000001000000:0050", "0A", "::1 80"),
        (Protocol::Tcp, "0000000000000000FFFF00000100007F:0050", "0A", "127.0.0.1 80"),
        (Protocol::Udp, "00000000:0035", "07", "0.0.0.0 53"),
        (Protocol::Udp, "00000000:9000", "07", ""),
        (Protocol::Udp, "00000000:14E9", "07", ""),
    ] {
        let found = parse(protocol, &format!("0: {local} 00000000:0000 {state} 0:0 0:0 0 0 0 77 1"));
        assert_eq!(
            found.map(|(_, it)| format!("{} {}", it.address, it.number)).unwrap_or_default(),
            expected
        );
    }
}
