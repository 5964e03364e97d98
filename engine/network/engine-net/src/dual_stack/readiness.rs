//! Waits until a new interface carries packets.
//!
//! The kernel processes a new carrier or IPv6 address asynchronously. An ARP request or neighbour solicitation that is
//! sent too early is lost, and is retried only after a second.

use std::net::Ipv6Addr;
use std::time::Duration;

use crate::dual_stack::netlink::{ACK, Message, NetlinkError, Socket};
use crate::dual_stack::route::link_header;

/// Waits until a bridge forwards to its new port.
pub(crate) fn wait_for_port(socket: &mut Socket, port: &str, bridge: u32) -> Result<(), NetlinkError> {
    // Query the port before the bridge. Since Linux 6.8, a query completes the link's pending state change, and the
    // bridge gets its carrier from the port.
    wait(|| {
        Ok(is_running(socket, link_query(0).text(libc::IFLA_IFNAME, port))?
            && is_running(socket, &mut link_query(bridge))?)
    })
}

/// Waits until an interface answers solicitations for its new address.
pub(crate) fn wait_for_ipv6(
    socket: &mut Socket,
    interface: u32,
    address: Ipv6Addr,
) -> Result<(), NetlinkError> {
    wait(|| Ok(is_running(socket, &mut link_query(interface))? && is_local(socket, address)))
}

/// Polls `is_ready` for up to about a quarter of a second. A timeout is not an error, because a bridge with STP takes
/// much longer to become ready but works afterwards.
fn wait(mut is_ready: impl FnMut() -> Result<bool, NetlinkError>) -> Result<(), NetlinkError> {
    for _ in 0..1000 {
        if is_ready()? {
            break;
        }
        std::thread::sleep(Duration::from_micros(200));
    }
    Ok(())
}

fn link_query(index: u32) -> Message {
    Message::new(libc::RTM_GETLINK, ACK, &link_header(index, false), "read the state of an interface")
}

fn is_running(socket: &mut Socket, query: &mut Message) -> Result<bool, NetlinkError> {
    let mut flags = 0;
    socket.dump(query, |_, link| {
        flags = link.get(8..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| i32::from_ne_bytes(*bytes));
    })?;
    Ok(flags & libc::IFF_RUNNING != 0)
}

/// Returns whether the kernel has added the local route for `address`. Adding that route is the last step in setting up
/// an address.
fn is_local(socket: &mut Socket, address: Ipv6Addr) -> bool {
    // `struct rtmsg` begins with the family and the prefix length, and has the type at 7.
    let mut header = [0; 12];
    header[..2].copy_from_slice(&[libc::AF_INET6 as u8, 128]);
    let mut query = Message::new(libc::RTM_GETROUTE, ACK, &header, "look up a route");
    query.attribute(libc::RTA_DST, &address.octets());
    let mut kind = None;
    socket.dump(&mut query, |_, route| kind = route.get(7).copied()).is_ok() && kind == Some(libc::RTN_LOCAL)
}
