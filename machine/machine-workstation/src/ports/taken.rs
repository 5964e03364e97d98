//! Finds the ports that other programs use on this workstation. A container must not publish such a port, because
//! `localhost` would lead its clients to the other program.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use machine_core::driver::Protocol;
use machine_core::published::{Binding, Bindings, MachinePort};

use super::front::{LOCALHOST, probe};

/// The maximum number of ports that `list` returns. The list must fit into a command line.
const MAX_LISTED: usize = 4096;
/// The timeout for probing a port. A probe on the loopback ends at once, unless the server's backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// A published port, and the address of this workstation at which it is in use.
pub(super) type Conflict = (MachinePort, SocketAddr);

/// Returns the error message for the first port that is in use by something other than the machine.
pub(crate) fn conflict(
    bindings: &Bindings,
    is_on_lan: bool,
    is_own: impl Fn(MachinePort) -> bool,
) -> Option<String> {
    conflicts(bindings, is_on_lan, is_own).first().map(message)
}

/// Returns the ports among `bindings` that are in use by something other than the machine.
pub(super) fn conflicts(
    bindings: &Bindings,
    is_on_lan: bool,
    is_own: impl Fn(MachinePort) -> bool,
) -> Vec<Conflict> {
    let foreign = bindings.keys().filter(|(port, _)| !is_own(*port));
    foreign.filter_map(|binding| Some((binding.0, taken_address(*binding, is_on_lan)?))).collect()
}

/// Returns the error for a container that must not start.
pub(super) fn message((port, address): &Conflict) -> String {
    format!(
        "failed to bind host port {address}/{}: address already in use on the workstation; \
         stop the program or machine that has it (`ss -lntup` names it), or publish another port",
        port.protocol
    )
}

/// Returns the TCP ports that the engine should avoid when it chooses a port number. A second machine or a local Docker
/// chooses from the same range, so their ports would otherwise clash.
pub(crate) fn list(is_own: impl Fn(MachinePort) -> bool) -> Vec<u16> {
    let all = BTreeSet::from_iter(workstation_os::listening_ports()).into_iter();
    all.filter(|&port| !is_own(MachinePort { protocol: Protocol::Tcp, port })).take(MAX_LISTED).collect()
}

/// Returns the addresses at which the companion would listen.
pub(crate) fn addresses((port, only_at): Binding, is_on_lan: bool) -> impl Iterator<Item = SocketAddr> {
    let addresses: Vec<IpAddr> = match only_at {
        Some(address) if address.is_loopback() => vec![address],
        None if is_on_lan => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::LOCALHOST.into()],
        _ => vec![LOCALHOST, Ipv6Addr::LOCALHOST.into()],
    };
    addresses.into_iter().map(move |address| SocketAddr::new(address, port.port))
}

fn taken_address(binding @ (port, _): Binding, is_on_lan: bool) -> Option<SocketAddr> {
    addresses(binding, is_on_lan).find(|address| {
        match probe(port.protocol, *address).map_err(|it| it.kind()) {
            Err(ErrorKind::AddrInUse) => true,
            // For a privileged port, `PermissionDenied` hides `AddrInUse`.
            Err(ErrorKind::PermissionDenied) if port.protocol == Protocol::Tcp => is_served(*address),
            Err(ErrorKind::PermissionDenied) => receives_datagrams(*address),
            _ => false,
        }
    })
}

/// Returns whether a client of this address reaches a server. A server on another address, like systemd's resolver,
/// does not count.
fn is_served(address: SocketAddr) -> bool {
    if !workstation_os::listening_ports().contains(&address.port()) {
        return false;
    }
    match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
        Ok(_) => true,
        Err(error) => error.kind() == ErrorKind::TimedOut,
    }
}

/// Returns whether a UDP datagram sent to this address reaches a server, as [`is_served`] does for TCP.
fn receives_datagrams(address: SocketAddr) -> bool {
    let target = if address.ip().is_unspecified() { LOCALHOST } else { address.ip() };
    let receives = |own: IpAddr| own == target || (own.is_unspecified() && own.is_ipv4() == target.is_ipv4());
    workstation_os::udp_listeners().iter().any(|it| it.port() == address.port() && receives(it.ip()))
}
