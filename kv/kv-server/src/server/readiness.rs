//! Reports readiness with the log lines that etcd's launchers wait for, and with `READY=1` for systemd's `notify`
//! units.

use std::{
    ffi::OsStr,
    io,
    os::{
        fd::AsRawFd as _,
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    sync::Arc,
    time::{Duration, Instant},
};

use kv_api::ETCD_CLUSTER_VERSION;
use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockType, VsockAddr};

use super::Core;

const READY: &[u8] = b"READY=1\n";
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// How long the member waits for its client URLs to be published before it reports readiness anyway. The wait is
/// limited because a member can still serve reads when it cannot write, for example on a full disk.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until this member has caught up and the cluster lists its client URLs, and reports that it is ready.
pub(super) async fn report(core: Arc<Core>) {
    if let Some(limit) = core.config.tuning.experimental_wait_cluster_ready_timeout
        && tokio::time::timeout(limit, catch_up(&core)).await.is_err()
    {
        tracing::warn!("timed out waiting for a leader; only serializable reads are served");
        notify_ready();
    }
    catch_up(&core).await;
    let deadline = Instant::now() + PUBLISH_TIMEOUT;
    while !core.is_published() && Instant::now() < deadline {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let member = format!("{:x}", core.node.id());
    let cluster = format!("{:x}", core.cluster_id);
    tracing::info!(version = ETCD_CLUSTER_VERSION, "enabled capabilities for version");
    tracing::info!(member, cluster, "ready to serve client requests");
    notify_ready();
}

/// Waits until this member has caught up with the cluster. Readiness must wait for that, because a rolling restart
/// stops the next member as soon as this member is ready. A member with a full disk waits only for a leader: it cannot
/// catch up, but must still run.
async fn catch_up(core: &Core) {
    let node = &core.node;
    while !(node.has_leader() && (node.is_disk_full() || node.linearizable().await.is_ok())) {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Sends `READY=1` to the service manager, if there is one.
pub fn notify_ready() {
    let Some(address) = std::env::var_os("NOTIFY_SOCKET").filter(|address| !address.is_empty()) else {
        return;
    };
    if let Err(error) = notify(&address) {
        tracing::warn!(%error, "could not notify the service manager at $NOTIFY_SOCKET");
    }
}

/// Sends the notification to an sd_notify(3) address: a path, `@` and an abstract name, or `vsock:CID:PORT`.
fn notify(address: &OsStr) -> io::Result<()> {
    if let Some((kinds, to)) = address.to_str().and_then(vsock) {
        let send = |kind| {
            let socket = socket::socket(AddressFamily::Vsock, kind, SockFlag::SOCK_CLOEXEC, None)?;
            socket::connect(socket.as_raw_fd(), &to)?;
            socket::send(socket.as_raw_fd(), READY, MsgFlags::MSG_NOSIGNAL).map(drop)
        };
        return Ok(kinds[1..].iter().fold(send(kinds[0]), |sent, kind| sent.or_else(|_| send(*kind)))?);
    }
    let to = match address.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(address)?,
    };
    UnixDatagram::unbound()?.send_to_addr(READY, &to).map(drop)
}

/// Parses a vsock address, and returns it with the socket types to try.
fn vsock(address: &str) -> Option<(&'static [SockType], VsockAddr)> {
    let (scheme, rest) = address.split_once(':')?;
    let kinds: &[SockType] = match scheme {
        "vsock" => &[SockType::Datagram, SockType::SeqPacket],
        "vsock-dgram" => &[SockType::Datagram],
        "vsock-seqpacket" => &[SockType::SeqPacket],
        "vsock-stream" => &[SockType::Stream],
        _ => return None,
    };
    let (cid, port) = rest.split_once(':')?;
    Some((kinds, VsockAddr::new(cid.parse().ok()?, port.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abstract_socket_is_notified() {
        let name = format!("kvd-readiness-{}", rand::random::<u64>());
        let address = SocketAddr::from_abstract_name(&name).expect("short");
        let manager = UnixDatagram::bind_addr(&address).expect("bound");
        notify(format!("@{name}").as_ref()).expect("sent");
        let mut message = [0; 16];
        let length = manager.recv(&mut message).expect("received");
        assert_eq!(&message[..length], READY);
    }

    #[test]
    fn vsock_addresses_are_read() {
        assert_eq!(vsock("vsock-stream:2:99"), Some((&[SockType::Stream][..], VsockAddr::new(2, 99))));
        assert_eq!(vsock("vsock:2:99").map(|(kinds, _)| kinds.len()), Some(2));
        assert_eq!(vsock("/run/vsock:2:99"), None);
    }
}
