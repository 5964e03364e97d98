//! Outgoing connections that this machine opens for a client.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use russh::server::{ChannelOpenHandle, Msg};
use russh::{Channel, ChannelOpenFailure};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::accounts::Account;

const CONNECT_LIMIT: Duration = Duration::from_secs(20);

/// The maximum number of concurrent forwarded connections. It applies separately to a client's outgoing connections, to
/// each of its listeners, and to each agent socket.
pub(crate) const CONNECTIONS: usize = 256;

/// Forwards a channel to `host:port`. This machine resolves the host name.
pub(crate) async fn tcp(channel: Channel<Msg>, host: String, port: u32, reply: ChannelOpenHandle) {
    join(channel, timeout(CONNECT_LIMIT, connect(host, port)).await, reply).await;
}

/// Connects to the first of the host's addresses that answers, as OpenSSH does.
async fn connect(host: String, port: u32) -> io::Result<TcpStream> {
    let port = u16::try_from(port).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    let deadline = Instant::now() + CONNECT_LIMIT;
    let lookup = tokio::task::spawn_blocking(move || hostos_names::lookup(&host, deadline));
    let addresses = lookup.await.map_err(io::Error::other)??;
    let addresses: Vec<SocketAddr> = addresses.into_iter().map(|it| SocketAddr::new(it, port)).collect();
    TcpStream::connect(addresses.as_slice()).await
}

/// Forwards a channel to a unix socket, if `account` may write to it.
pub(crate) async fn unix(
    channel: Channel<Msg>,
    path: String,
    account: Arc<Account>,
    reply: ChannelOpenHandle,
) {
    if !may_write(Path::new(&path), &account) {
        return reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await;
    }
    join(channel, timeout(CONNECT_LIMIT, UnixStream::connect(&path)).await, reply).await;
}

async fn join<S: AsyncRead + AsyncWrite + Unpin, E>(
    channel: Channel<Msg>,
    connected: Result<io::Result<S>, E>,
    reply: ChannelOpenHandle,
) {
    match connected {
        Ok(Ok(stream)) => {
            reply.accept().await;
            relay(channel, stream).await;
        }
        _ => reply.reject(ChannelOpenFailure::ConnectFailed).await,
    }
}

/// Copies data both ways until both sides have closed.
pub(crate) async fn relay<S: AsyncRead + AsyncWrite + Unpin>(channel: Channel<Msg>, mut stream: S) {
    let _ = copy_bidirectional(&mut channel.into_stream(), &mut stream).await;
}

/// Whether `account` may write to `path`. The server connects as root, so it must do the kernel's permission check
/// itself.
fn may_write(path: &Path, account: &Account) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let mut ancestors = path.ancestors();
    let Some(socket) = ancestors.next() else { return false };
    allowed(socket, account, 0o2) && ancestors.all(|dir| allowed(dir, account, 0o1))
}

fn allowed(path: &Path, account: &Account, bit: u32) -> bool {
    let Ok(meta) = fs::metadata(path) else { return false };
    let shift = if account.uid == meta.uid() {
        6
    } else if account.groups.contains(&meta.gid()) {
        3
    } else {
        0
    };
    account.uid == 0 || meta.mode() >> shift & bit != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_have_addresses() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port().into();
        for host in ["localhost", "127.0.0.1", "[127.0.0.1]"] {
            connect(host.into(), port).await.expect(host);
        }
        assert!(connect("localhost".into(), 65_536).await.is_err());
    }

    #[test]
    fn an_account_reaches_only_what_it_may_write() {
        let dir = std::env::temp_dir().join(format!("hostos-sshd-forward-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let socket = dir.join("s");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        fs::set_permissions(&socket, std::os::unix::fs::PermissionsExt::from_mode(0o660)).unwrap();
        let other_user = Account {
            has_private_group: false,
            name: "x".into(),
            uid: 54321,
            gid: 54321,
            groups: vec![54321],
            home: "/".into(),
            shell: "/bin/sh".into(),
        };
        assert!(!may_write(&socket, &other_user));
        let member = Account { groups: vec![fs::metadata(&socket).unwrap().gid()], ..other_user };
        assert!(may_write(&socket, &member));
        fs::remove_dir_all(dir).unwrap();
    }
}
