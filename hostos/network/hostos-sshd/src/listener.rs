//! Implements remote forwarding (`ssh -R`). It listens on this machine's ports and sockets, and relays their
//! connections to the client.
//!
//! Ports are open on loopback only, whatever address the client names, unless `GatewayPorts` says otherwise.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener as StdListener;
use std::sync::Arc;

use russh::server::Handle;
use tokio::net::{TcpListener, UnixListener};
use tokio::task::{AbortHandle, JoinSet};

use crate::accounts::Account;
use crate::forward::{self, CONNECTIONS};
use crate::identity::with_rights_of;

/// The lowest port on which users other than root may listen.
const FIRST_FREE_PORT: u16 = 1024;

/// The maximum number of listeners per client.
const LISTENERS: usize = 64;

/// A listening address exactly as the client requested it. The client cancels the forwarding with the same address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ListenAddress {
    Port(String, u32),
    Socket(String),
}

/// A client's listeners on this machine, which are closed on drop.
#[derive(Default)]
pub(crate) struct Listeners {
    tasks: HashMap<ListenAddress, Vec<AbortHandle>>,
}

impl Listeners {
    /// Listens on a port and returns its number. Port 0 selects any free port. `gateway` is the value of
    /// `GatewayPorts`.
    pub(crate) async fn open_port(
        &mut self,
        account: &Account,
        address: &str,
        port: u32,
        gateway: Option<&str>,
        client: &Handle,
    ) -> io::Result<u32> {
        let denied = || io::Error::from(io::ErrorKind::PermissionDenied);
        let wanted = u16::try_from(port).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
        if wanted != 0 && wanted < FIRST_FREE_PORT && account.uid != 0 {
            return Err(denied());
        }
        if self.tasks.len() >= LISTENERS {
            return Err(io::Error::other("too many forwarded ports"));
        }
        let hosts: [IpAddr; 2] = match (gateway, address.parse()) {
            (Some("clientspecified"), Ok(host)) => [host; 2],
            (Some("yes" | "clientspecified"), _) if gateway == Some("yes") || matches!(address, "" | "*") => {
                [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()]
            }
            _ => [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
        };
        let first = match TcpListener::bind((hosts[0], wanted)).await {
            Err(_) if hosts[0].is_ipv6() => TcpListener::bind((hosts[1], wanted)).await?,
            result => result?,
        };
        let port = first.local_addr()?.port();
        // The second listener is optional: binding fails on a machine without IPv6, or if the first listener serves
        // both families.
        let second = TcpListener::bind((hosts[1], port)).await.ok();
        let tasks = [Some(first), second].into_iter().flatten().map(|listener| {
            tokio::spawn(serve_port(listener, address.to_owned(), port.into(), client.clone())).abort_handle()
        });
        self.tasks.insert(ListenAddress::Port(address.to_owned(), port.into()), tasks.collect());
        Ok(port.into())
    }

    /// Opens a socket that only the account may connect to.
    pub(crate) fn open_socket(
        &mut self,
        account: &Arc<Account>,
        path: &str,
        client: &Handle,
    ) -> io::Result<()> {
        if self.tasks.len() >= LISTENERS {
            return Err(io::Error::other("too many forwarded sockets"));
        }
        let wanted = path.to_owned();
        let listener = with_rights_of(account, move || {
            let listener = StdListener::bind(&wanted)?;
            std::fs::set_permissions(&wanted, std::fs::Permissions::from_mode(0o600))?;
            Ok(listener)
        })?;
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        let task = tokio::spawn(serve_socket(listener, path.to_owned(), client.clone())).abort_handle();
        self.tasks.insert(ListenAddress::Socket(path.to_owned()), vec![task]);
        Ok(())
    }

    /// Closes a listener, and returns whether it existed.
    pub(crate) fn close(&mut self, address: &ListenAddress) -> bool {
        let tasks = self.tasks.remove(address);
        tasks.iter().flatten().for_each(AbortHandle::abort);
        tasks.is_some()
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        self.tasks.values().flatten().for_each(AbortHandle::abort);
    }
}

async fn serve_port(listener: TcpListener, address: String, port: u32, client: Handle) {
    let mut connections = JoinSet::new();
    while let Ok((stream, peer)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS {
            continue;
        }
        let address = address.clone();
        let client = client.clone();
        connections.spawn(async move {
            let host = peer.ip().to_string();
            let from = peer.port().into();
            if let Ok(channel) = client.channel_open_forwarded_tcpip(address, port, host, from).await {
                forward::relay(channel, stream).await;
            }
        });
    }
}

async fn serve_socket(listener: UnixListener, path: String, client: Handle) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS {
            continue;
        }
        let path = path.clone();
        let client = client.clone();
        connections.spawn(async move {
            if let Ok(channel) = client.channel_open_forwarded_streamlocal(path).await {
                forward::relay(channel, stream).await;
            }
        });
    }
}
