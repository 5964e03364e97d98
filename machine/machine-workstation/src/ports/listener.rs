//! Ports that the companion listens on itself, and the relay of their connections and datagrams.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use connection_limit::Limit;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The listen backlog. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;
/// The limit on the connections of all ports together.
static CONNECTIONS: LazyLock<Limit> = LazyLock::new(|| Limit::new("forwarded ports", 8192));
const BUFFER: usize = 64 << 10;
/// The pause before retrying an `accept` that failed for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);
/// The timeout of one connection attempt. It can be this short because a loopback connection normally succeeds at once.
/// If the SYN was dropped, a new attempt is faster than waiting.
const ATTEMPT: Duration = Duration::from_millis(2);
const CONNECT_LIMIT: Duration = Duration::from_secs(60);
/// The maximum number of UDP clients of one port; datagrams of further clients are dropped.
const UDP_CLIENTS: usize = 1024;
/// How long a UDP client is remembered after the last reply to it.
const UDP_IDLE: Duration = Duration::from_secs(90);

/// An open port. Accepted connections outlive the listener, so that a container's last response arrives complete.
pub(super) struct Listener {
    pub(super) address: SocketAddr,
    task: JoinSet<()>,
}

impl Listener {
    /// Hands each connection to `serve`.
    pub(super) fn tcp<F: Future<Output = ()> + Send + 'static>(
        address: SocketAddr,
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> io::Result<Self> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let listener = socket.listen(BACKLOG)?;
        Ok(Self::new(listener.local_addr()?, accept(listener, serve)))
    }

    /// Relays connections to a port of QEMU.
    pub(super) fn tcp_relay(address: SocketAddr, backend: &Arc<Backend>) -> io::Result<Self> {
        let backend = Arc::clone(backend);
        Self::tcp(address, move |client| Arc::clone(&backend).relay(client))
    }

    /// Relays datagrams to an IPv4 port of this workstation, and the replies back.
    pub(super) fn udp_relay(address: SocketAddr, to: SocketAddr) -> io::Result<Self> {
        let socket = std::net::UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        let socket = UdpSocket::from_std(socket)?;
        Ok(Self::new(socket.local_addr()?, relay_datagrams(Arc::new(socket), to)))
    }

    fn new(address: SocketAddr, work: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut task = JoinSet::new();
        task.spawn(work);
        Self { address, task }
    }

    /// Closes the listener, and waits until the port is free.
    pub(super) async fn close(mut self) {
        self.task.shutdown().await;
    }
}

async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    serve: impl Fn(TcpStream) -> F,
) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        let Ok(permit) = CONNECTIONS.admit(&client) else { continue };
        // The client has already decided when to send, so the relay adds no delay. A failure only costs latency.
        let _ = client.set_nodelay(true);
        let connection = serve(client);
        // The task ends when either side closes the connection, at the latest when the machine stops.
        tokio::spawn(async move {
            connection.await;
            drop(permit);
        });
    }
}

/// A loopback port that connections are relayed to. Its listen backlog may be as small as 1.
pub(super) struct Backend {
    address: SocketAddr,
    /// The lock that allows only one connection attempt at a time. Overlapping handshakes could be left half completed,
    /// and would then wait a second for the kernel's retransmission.
    turn: Mutex<()>,
}

impl Backend {
    pub(super) fn new(address: SocketAddr) -> Arc<Self> {
        Arc::new(Self { address, turn: Mutex::default() })
    }

    async fn relay(self: Arc<Self>, mut client: TcpStream) {
        // Without a machine behind the port the client sees its connection close.
        let Ok(Ok(mut machine)) = timeout(CONNECT_LIMIT, self.connect()).await else { return };
        let _ = machine.set_nodelay(true);
        // Errors are ignored, because either side may drop the connection at any time.
        let _ = copy_bidirectional_with_sizes(&mut client, &mut machine, BUFFER, BUFFER).await;
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let _turn = self.turn.lock().await;
        loop {
            if let Ok(connected) = timeout(ATTEMPT, TcpStream::connect(self.address)).await {
                return connected;
            }
        }
    }
}

async fn relay_datagrams(socket: Arc<UdpSocket>, to: SocketAddr) {
    let mut clients: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut replies = JoinSet::new();
    let mut buffer = vec![0; BUFFER];
    loop {
        let (length, client) = tokio::select! {
            received = socket.recv_from(&mut buffer) => match received {
                Ok(received) => received,
                Err(_) => continue,
            },
            Some(Ok(idle)) = replies.join_next() => {
                clients.remove(&idle);
                continue;
            }
        };
        if !clients.contains_key(&client) && clients.len() < UDP_CLIENTS {
            let Ok(upstream) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await else { continue };
            if upstream.connect(to).await.is_ok() {
                let upstream = Arc::new(upstream);
                clients.insert(client, Arc::clone(&upstream));
                replies.spawn(relay_replies(upstream, Arc::downgrade(&socket), client));
            }
        }
        if let Some(upstream) = clients.get(&client) {
            // A datagram may be lost.
            let _ = upstream.send(&buffer[..length]).await;
        }
    }
}

/// Relays replies to a UDP client, and returns the client's address once it is idle.
async fn relay_replies(upstream: Arc<UdpSocket>, socket: Weak<UdpSocket>, client: SocketAddr) -> SocketAddr {
    let mut buffer = vec![0; BUFFER];
    while let Ok(Ok(length)) = timeout(UDP_IDLE, upstream.recv(&mut buffer)).await {
        let Some(socket) = socket.upgrade() else { break };
        // A datagram may be lost.
        let _ = socket.send_to(&buffer[..length], client).await;
    }
    client
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const ANY: &str = "127.0.0.1:0";
    /// The time limit for connecting. A connection that is faster than this cannot have lost a SYN, since the kernel
    /// repeats a dropped SYN only after a second.
    const NOT_DROPPED: Duration = Duration::from_millis(950);

    /// Starts an echo server that has a backlog of 1, like QEMU. It answers once the client has stopped sending.
    fn narrow_echo() -> SocketAddr {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(ANY.parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(accept(listener, async |mut client: TcpStream| {
            let mut request = Vec::new();
            client.read_to_end(&mut request).await.unwrap();
            client.write_all(&request).await.unwrap();
        }));
        address
    }

    #[tokio::test]
    async fn a_burst_passes_a_backlog_of_one_and_answers_follow_a_half_close() {
        connection_limit::raise_descriptor_limit();
        let listener = Listener::tcp_relay(ANY.parse().unwrap(), &Backend::new(narrow_echo())).unwrap();
        let address = listener.address;
        // Connect with blocking calls, so that the listener accepts nothing meanwhile.
        let connect = |_| std::net::TcpStream::connect_timeout(&address, NOT_DROPPED).unwrap();
        let clients: Vec<_> = (0..500).map(connect).collect();
        let mut open = Vec::new();
        for (number, client) in clients.into_iter().enumerate() {
            client.set_nonblocking(true).unwrap();
            let mut client = TcpStream::from_std(client).unwrap();
            client.write_all(number.to_string().as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            open.push(client);
        }
        for (number, mut client) in open.into_iter().enumerate() {
            let mut answer = String::new();
            timeout(Duration::from_secs(20), client.read_to_string(&mut answer)).await.unwrap().unwrap();
            assert_eq!(answer, number.to_string());
        }
        listener.close().await;
        std::net::TcpListener::bind(address).expect("the port is free at once");
    }

    #[tokio::test]
    async fn each_client_gets_the_replies_to_its_datagrams() {
        let server = UdpSocket::bind(ANY).await.unwrap();
        let listener = Listener::udp_relay(ANY.parse().unwrap(), server.local_addr().unwrap()).unwrap();
        let mut buffer = [0; 16];
        for word in ["one", "two"] {
            let client = UdpSocket::bind(ANY).await.unwrap();
            client.connect(listener.address).await.unwrap();
            client.send(word.as_bytes()).await.unwrap();
            let (length, from) = server.recv_from(&mut buffer).await.unwrap();
            server.send_to(&buffer[..length].to_ascii_uppercase(), from).await.unwrap();
            let length = client.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], word.to_uppercase().as_bytes());
        }
    }
}
