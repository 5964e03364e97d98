//! Raises the listen backlog of QEMU's forwarded ports, so that they accept bursts of connections.
//!
//! QEMU listens with a backlog of 1 and has no setting for it. Calling `listen` on a copy of QEMU's descriptor raises
//! the backlog in place. The kernel provides such a copy only to a process that may trace QEMU. Under Yama's
//! `ptrace_scope=1`, only QEMU's ancestors may do that.

use std::io;
use std::os::fd::{AsFd as _, RawFd};

use crate::forward;
use crate::qmp::Qmp;

/// The requested listen backlog. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;
/// The limit of open files to give QEMU. Each port and connection needs a descriptor, and QEMU 7 keeps the usual soft
/// limit of 1,024.
const DESCRIPTORS: u64 = 65_536;

/// Raises the backlog of all forwarded TCP ports; `false` if the kernel does not allow it.
pub(crate) fn raise(qmp: &mut Qmp) -> bool {
    let raised = peer(qmp).and_then(|qemu| {
        let table = forward::table(qmp).map_err(io::Error::other)?;
        raise_in(qemu, &table)
    });
    raised.inspect_err(|error| tracing::debug!(%error, "QEMU keeps its backlog of 1")).is_ok()
}

/// Raises QEMU's limit of open files, as far as this user may.
pub(crate) fn raise_descriptor_limit(qmp: &Qmp) {
    if let Err(error) = peer(qmp).and_then(|qemu| workstation_os::set_descriptor_limit(qemu, DESCRIPTORS)) {
        tracing::debug!(%error, "QEMU keeps its limit of open files");
    }
}

fn peer(qmp: &Qmp) -> io::Result<i32> {
    workstation_os::peer_pid(qmp.as_fd())?.ok_or_else(|| io::Error::other("QEMU is in another pid namespace"))
}

/// Raises the backlog of the listeners in the output of `info usernet`.
fn raise_in(pid: i32, table: &str) -> io::Result<()> {
    workstation_os::set_backlogs(pid, &table.lines().filter_map(tcp_listener).collect::<Vec<_>>(), BACKLOG)
}

/// Returns the file descriptor from a line of `info usernet`, if that line describes a forwarded TCP port.
fn tcp_listener(line: &str) -> Option<RawFd> {
    line.trim_start().strip_prefix("TCP[HOST_FORWARD]")?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd as _;
    use std::time::Duration;

    use rustix::net::sockopt::socket_acceptconn;
    use rustix::net::{AddressFamily, SocketType, listen, socket};

    use super::*;

    #[test]
    fn a_listener_takes_a_burst_and_other_sockets_stay_as_they_are() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listen(&listener, 1).unwrap();
        let other = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        let table = format!(
            "  TCP[HOST_FORWARD] {} 127.0.0.1 1 10.0.2.15 22 0 0\n  TCP[HOST_FORWARD] {} * 2 10.0.2.15 23 0 0",
            listener.as_raw_fd(),
            other.as_raw_fd()
        );
        raise_in(std::process::id().try_into().unwrap(), &table).unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| TcpStream::connect_timeout(&address, Duration::from_millis(900)).unwrap();
        drop((0..100).map(connect).collect::<Vec<_>>());
        assert_eq!(socket_acceptconn(&other), Ok(false));
    }
}
