//! Opens port forwards in a running QEMU. QEMU itself binds each port, so there is no race between choosing and
//! binding. QEMU cannot listen on IPv6, so the machine's companion process serves IPv6 forwards, and this module only
//! checks them.
//!
//! If a recorded port is in use, another port is chosen and a warning is printed. A port that the user chose is never
//! changed.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::time::Duration;

use machine_core::driver::{DriverError, Forward, Protocol};
use scaled_timeout::scaled;
use uuid::Uuid;

use crate::backlog;
use crate::config::PortRange;
use crate::qmp::Qmp;

const LIMIT: Duration = Duration::from_secs(5);
const ATTEMPTS: u16 = 64;
/// The number of consecutive ports that are tried before jumping to another part of the range.
const RUN: u16 = 16;

/// Opens a port forward on its previous host port, or else on a free port.
///
/// With `pinned`, only the given host port is tried.
pub(crate) fn open(
    qmp: &mut Qmp,
    id: Uuid,
    range: PortRange,
    wanted: &Forward,
    pinned: bool,
) -> Result<Forward, DriverError> {
    let opened = choose(qmp, id, range, wanted, pinned)?;
    backlog::raise_descriptor_limit(qmp);
    backlog::raise(qmp);
    Ok(opened)
}

/// Opens a port forward like [`open`], but leaves the listen backlog at 1.
pub(crate) fn choose(
    qmp: &mut Qmp,
    id: Uuid,
    range: PortRange,
    wanted: &Forward,
    pinned: bool,
) -> Result<Forward, DriverError> {
    if wanted.host_port != 0 {
        if bind(qmp, wanted)? {
            return Ok(wanted.clone());
        } else if pinned {
            return Err(taken(wanted));
        }
    }
    for attempt in 0..ATTEMPTS {
        let forward =
            Forward { host_port: candidate(id, range, wanted.guest_port, attempt), ..wanted.clone() };
        if bind(qmp, &forward)? {
            return Ok(forward);
        }
    }
    Err(DriverError::failed(format!(
        "found no free port on {} between {} and {} for port {} of the machine",
        wanted.host_address, range.first, range.last, wanted.guest_port
    ))
    .hint("stop some machines or programs that listen there"))
}

/// Lists the port forwards of a running QEMU.
pub(crate) fn existing(qmp: &mut Qmp) -> Result<Vec<Forward>, DriverError> {
    Ok(table(qmp)?.lines().filter_map(parse_usernet).collect())
}

/// QEMU's own list of its sockets.
pub(crate) fn table(qmp: &mut Qmp) -> Result<String, DriverError> {
    qmp.human("info usernet", scaled(LIMIT))
        .map_err(|error| DriverError::failed("could not list the machine's ports").source(error))
}

/// Parses a line of `info usernet`, such as `TCP[HOST_FORWARD]  12  127.0.0.1 20022  10.0.2.15  22  0  0`.
fn parse_usernet(line: &str) -> Option<Forward> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [kind, _, host_address, host_port, _, guest_port, ..] = words[..] else { return None };
    let protocol = match kind.strip_suffix("[HOST_FORWARD]")? {
        "TCP" => Protocol::Tcp,
        "UDP" => Protocol::Udp,
        _ => return None,
    };
    Some(Forward {
        protocol,
        host_address: if host_address == "*" {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            host_address.parse().ok()?
        },
        host_port: host_port.parse().ok()?,
        guest_port: guest_port.parse().ok()?,
    })
}

/// Closes a port forward, unless the companion process serves it instead of QEMU.
pub(crate) fn close(qmp: &mut Qmp, forward: &Forward) -> Result<(), DriverError> {
    let Forward { protocol, host_address, host_port, .. } = forward;
    if host_address.is_ipv6() {
        return Ok(());
    }
    let output = qmp
        .human(&format!("hostfwd_remove net0 {protocol}:{host_address}:{host_port}"), scaled(LIMIT))
        .map_err(|error| DriverError::failed(format!("could not close {forward}")).source(error))?;
    if output.contains("removed") || output.contains("not found") || output.is_empty() {
        Ok(())
    } else {
        Err(DriverError::failed(format!("could not close {forward}: {output}")))
    }
}

/// Opens the forward on exactly its host port, and returns whether that port was free.
pub(crate) fn bind(qmp: &mut Qmp, forward: &Forward) -> Result<bool, DriverError> {
    let Forward { protocol, host_address, host_port, guest_port } = forward;
    if host_address.is_ipv6() {
        return Ok(match protocol {
            Protocol::Tcp => TcpListener::bind((*host_address, *host_port)).is_ok(),
            Protocol::Udp => UdpSocket::bind((*host_address, *host_port)).is_ok(),
        });
    }
    let command = format!("hostfwd_add net0 {protocol}:{host_address}:{host_port}-:{guest_port}");
    let output = qmp
        .human(&command, scaled(LIMIT))
        .map_err(|error| DriverError::failed(format!("could not open {forward}")).source(error))?;
    if output.is_empty() {
        Ok(true)
    } else if output.contains("Could not set up host forwarding rule") {
        Ok(false)
    } else {
        Err(DriverError::failed(format!("could not open {forward}: {output}")))
    }
}

fn taken(forward: &Forward) -> DriverError {
    DriverError::failed(format!(
        "port {} of {} is taken, or this user may not bind it",
        forward.host_port, forward.host_address
    ))
    .hint(format!("see who has it with `ss -ltnp 'sport = :{}'`, or choose another port", forward.host_port))
}

/// Returns the host port to try at this attempt. The sequence of ports is the same at every start, and differs between
/// machines. Attempts come in runs of consecutive ports, so that every port of a small range is tried.
fn candidate(id: Uuid, range: PortRange, guest_port: u16, attempt: u16) -> u16 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    let round = attempt / RUN;
    let step = attempt % RUN;
    for byte in id.as_bytes().iter().copied().chain(guest_port.to_be_bytes()).chain(round.to_be_bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    let count = u64::from(range.last - range.first) + 1;
    range.first + u16::try_from((hash + u64::from(step)) % count).expect("below the number of ports")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_ports_of_a_running_qemu_are_read() {
        let line = "  TCP[HOST_FORWARD]  12       127.0.0.1 20022       10.0.2.15    22     0     0";
        assert_eq!(parse_usernet(line).expect("a port").to_string(), "127.0.0.1:20022 -> 22/tcp");
        let line = "  UDP[HOST_FORWARD]  12               * 53       10.0.2.15    53     0     0";
        assert_eq!(parse_usernet(line).expect("a port").to_string(), "0.0.0.0:53 -> 53/udp");
        for other in [
            "Hub -1 (net0):",
            "  Protocol[State]    FD  Source Address  Port",
            "  TCP[ESTABLISHED] 1 a 1 b 2 0 0",
        ] {
            assert_eq!(parse_usernet(other), None);
        }
    }

    #[test]
    fn choices_are_stable_and_spread() {
        let id = Uuid::from_u128(42);
        let range = PortRange::default();
        assert_eq!(candidate(id, range, 22, 0), candidate(id, range, 22, 0));
        let all: BTreeSet<u16> = (0..500).map(|n| candidate(Uuid::from_u128(n), range, 2376, 0)).collect();
        assert!(all.len() > 450, "{}", all.len());
        assert!(all.iter().all(|port| (range.first..=range.last).contains(port)));
        let small = PortRange { first: 40_000, last: 40_009 };
        let all: BTreeSet<u16> = (0..ATTEMPTS).map(|n| candidate(id, small, 22, n)).collect();
        assert_eq!(all.len(), 10, "none is left untried");
    }
}
