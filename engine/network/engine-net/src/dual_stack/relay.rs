//! Proxies connections from a host port to a container when the firewall cannot redirect them. This applies to IPv6
//! clients of an IPv4-only container, to clients on `::1`, to containers that are isolated from each other, and to all
//! clients if the engine manages no firewall.
//!
//! The container sees the host's address as the source. The relay runs as tasks of this process, so it costs nothing
//! until a client connects. It stops when the port is released.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use connection_limit::{Limit, Permit};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};

use crate::dual_stack::ports::Socket;

/// The timeout for connecting to the container.
const CONNECT: Duration = Duration::from_secs(10);
/// The maximum number of concurrent connections per port. Further connections wait in the listener's queue.
const CONNECTIONS: usize = 4096;
/// The maximum number of concurrent UDP clients per port. Datagrams of further clients are dropped.
const CLIENTS: usize = 1024;
/// The time without a reply after which a UDP client is forgotten.
const IDLE: Duration = Duration::from_secs(90);
/// How long to wait when the process has run out of file descriptors.
const PAUSE: Duration = Duration::from_millis(50);
const LARGEST_DATAGRAM: usize = 65_535;

/// A running relay, which stops when it is dropped.
#[derive(Debug)]
pub(crate) struct Relay {
    task: AbortHandle,
}

impl Relay {
    pub(crate) fn start(socket: &Socket, target: SocketAddr) -> io::Result<Self> {
        let runtime = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
        let task = match socket {
            Socket::Tcp(listener) => {
                let listener = TcpListener::from_std(listener.try_clone()?)?;
                runtime.spawn(carry_connections(listener, target))
            }
            Socket::Udp(socket) => {
                let socket = UdpSocket::from_std(socket.try_clone()?)?;
                runtime.spawn(carry_datagrams(Arc::new(socket), target))
            }
        };
        Ok(Self { task: task.abort_handle() })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn carry_connections(listener: TcpListener, target: SocketAddr) {
    let mut open = JoinSet::new();
    // The limit serves only to keep file descriptors in reserve, so that a container's clients cannot use up the
    // engine's descriptors.
    let limit = Limit::new("published port", usize::MAX);
    loop {
        while open.try_join_next().is_some() {}
        if open.len() >= CONNECTIONS {
            open.join_next().await;
        }
        match listener.accept().await {
            Ok((client, _)) => {
                if let Ok(permit) = limit.admit(&client) {
                    open.spawn(carry_connection(client, target, permit));
                }
                // Let the new task open its socket to the container before the next client is admitted.
                tokio::task::yield_now().await;
            }
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

async fn carry_connection(mut client: TcpStream, target: SocketAddr, _permit: Permit) {
    let connected = tokio::time::timeout(CONNECT, TcpStream::connect(target)).await;
    let Ok(Ok(mut container)) = connected else { return };
    let _ = (client.set_nodelay(true), container.set_nodelay(true));
    // An error here concerns only the client and the container.
    let _ = tokio::io::copy_bidirectional(&mut client, &mut container).await;
}

async fn carry_datagrams(socket: Arc<UdpSocket>, target: SocketAddr) {
    let mut clients: HashMap<SocketAddr, (Arc<UdpSocket>, AbortHandle)> = HashMap::new();
    let mut answering = JoinSet::new();
    let limit = Limit::new("published port", usize::MAX);
    let mut buffer = vec![0; LARGEST_DATAGRAM];
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        while answering.try_join_next().is_some() {}
        if clients.get(&client).is_none_or(|(_, answers)| answers.is_finished()) {
            clients.retain(|_, (_, answers)| !answers.is_finished());
            if clients.len() >= CLIENTS {
                continue;
            }
            let Ok(container) = connect_udp(target).await else { continue };
            if limit.admit(&container).is_err() {
                continue;
            }
            let container = Arc::new(container);
            let answers = answering.spawn(carry_answers(container.clone(), socket.clone(), client));
            clients.insert(client, (container, answers));
        }
        if let Some((container, _)) = clients.get(&client) {
            let _ = container.send(&buffer[..length]).await;
        }
    }
}

async fn connect_udp(target: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(target).await?;
    Ok(socket)
}

async fn carry_answers(container: Arc<UdpSocket>, socket: Arc<UdpSocket>, client: SocketAddr) {
    let mut buffer = vec![0; LARGEST_DATAGRAM];
    loop {
        match tokio::time::timeout(IDLE, container.recv(&mut buffer)).await {
            Ok(Ok(length)) => drop(socket.send_to(&buffer[..length], client).await),
            // The container is not listening at the moment. The client may try again.
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {}
            Ok(Err(_)) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::dual_stack::model::Protocol;
    use crate::dual_stack::ports::{Ports, has_ipv6};

    const V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

    #[tokio::test]
    async fn connections_go_from_one_family_to_the_other_and_end_with_the_port() {
        if !has_ipv6() {
            return must_run::skip("this host has no IPv6");
        }
        let container = TcpListener::bind((V4, 0)).await.unwrap();
        let ports = Ports::new();
        let port = test_kit::free_port();
        ports.reserve(Protocol::Tcp, &[V6], Some(port..=port)).unwrap();
        ports.relay(Protocol::Tcp, V6, port, container.local_addr().unwrap()).unwrap();
        let mut client = TcpStream::connect((V6, port)).await.unwrap();
        client.write_all(b"question").await.unwrap();
        client.shutdown().await.unwrap();
        let (mut served, _) = container.accept().await.unwrap();
        let mut text = String::new();
        served.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "question", "a half that is closed leaves the other open");
        served.write_all(b"answer").await.unwrap();
        drop(served);
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "answer");
        ports.release(Protocol::Tcp, V6, port);
        let refused = async {
            while TcpStream::connect((V6, port)).await.is_ok() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), refused).await.expect("the port closes");
    }

    #[tokio::test]
    async fn datagrams_and_their_answers_find_their_client() {
        if !has_ipv6() {
            return must_run::skip("this host has no IPv6");
        }
        let container = UdpSocket::bind((V4, 0)).await.unwrap();
        let ports = Ports::new();
        let port = ports.reserve(Protocol::Udp, &[V6], None).unwrap();
        ports.relay(Protocol::Udp, V6, port, container.local_addr().unwrap()).unwrap();
        let clients = [UdpSocket::bind((V6, 0)).await.unwrap(), UdpSocket::bind((V6, 0)).await.unwrap()];
        let mut buffer = [0; 16];
        for round in 0..2 {
            for (number, client) in (0u8..).zip(&clients) {
                client.send_to(&[number, round], (V6, port)).await.unwrap();
                let received =
                    tokio::time::timeout(Duration::from_secs(10), container.recv_from(&mut buffer));
                let (length, from) = received.await.unwrap().unwrap();
                container.send_to(&buffer[..length], from).await.unwrap();
                let received = tokio::time::timeout(Duration::from_secs(10), client.recv(&mut buffer));
                let length = received.await.unwrap().unwrap();
                assert_eq!(buffer[..length], [number, round]);
            }
        }
    }
}
