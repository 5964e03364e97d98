//! Forwards one local port to whichever API server is ready, because a kubeconfig can name only one server.
//!
//! An accepted connection does not prove that a server works, because QEMU accepts connections even for a hung machine.
//! The forwarder therefore queries `/readyz`, but only when a client connects, and keeps using the same server while it
//! is ready. TLS is passed through unchanged.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use connection_limit::Limit;
use futures_util::future::select_ok;
use kube_client::Client;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

/// How long the result of a probe stays valid.
const TRUSTED_FOR: Duration = Duration::from_secs(1);
/// How long a server has to answer before the next is asked too.
const HEAD_START: Duration = Duration::from_millis(500);
/// The timeout of a readiness probe. The probe and the connection that follows it must fit into the ten seconds that
/// kubectl allows for a handshake.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONNECTIONS: usize = 4096;

/// The API servers, each with the client that probes it.
pub type Servers = Vec<(SocketAddr, Client)>;

struct Chooser {
    servers: watch::Receiver<Servers>,
    /// The server in use, and when it was chosen.
    chosen: Mutex<Option<(SocketAddr, Instant)>>,
}

/// Relays connections until the sender of `servers` is dropped.
pub async fn serve(listener: std::net::TcpListener, mut servers: watch::Receiver<Servers>) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let chooser = Arc::new(Chooser { servers: servers.clone(), chosen: Mutex::default() });
    let limit = Limit::new("Kubernetes API", MAX_CONNECTIONS);
    loop {
        tokio::select! {
            (client, _, permit) = limit.accept(|| listener.accept()) => {
                let chooser = Arc::clone(&chooser);
                // The task ends when either side closes the connection.
                tokio::spawn(async move {
                    chooser.relay(client).await;
                    drop(permit);
                });
            }
            changed = servers.changed() => if changed.is_err() {
                return Ok(());
            },
        }
    }
}

impl Chooser {
    async fn relay(&self, mut client: TcpStream) {
        for address in self.candidates().await {
            let Ok(Ok(mut server)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else {
                continue;
            };
            // A failure only costs latency.
            let _ = client.set_nodelay(true).and(server.set_nodelay(true));
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            return;
        }
    }

    /// Returns all servers, the best first. Servers that are not ready are included, since they can still report why.
    async fn candidates(&self) -> Vec<SocketAddr> {
        let mut servers = self.servers.borrow().clone();
        let mut chosen = self.chosen.lock().await;
        let prefer = |servers: &mut Servers, first: Option<(SocketAddr, Instant)>| {
            servers.sort_by_key(|(address, _)| first.is_none_or(|(first, _)| first != *address));
        };
        prefer(&mut servers, *chosen);
        let is_trusted =
            |(address, at): (SocketAddr, Instant)| address == servers[0].0 && at.elapsed() < TRUSTED_FOR;
        if servers.len() > 1 && !chosen.is_some_and(is_trusted) {
            let probes = servers.iter().zip(0_u32..).map(|((address, client), turn)| {
                Box::pin(async move {
                    sleep(HEAD_START * turn).await;
                    client.text("/readyz").await.map(|_| *address)
                })
            });
            let probes = select_ok(probes);
            let ready =
                timeout(PROBE_TIMEOUT, probes).await.ok().and_then(Result::ok).map(|(address, _)| address);
            *chosen = Some((ready.unwrap_or(servers[0].0), Instant::now()));
            prefer(&mut servers, *chosen);
        }
        servers.into_iter().map(|(address, _)| address).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn client(address: SocketAddr) -> Client {
        Client::new(&format!("http://{address}"), None, None)
    }

    /// Starts a server that responds with its name and this status. If the status is 0, it accepts connections but
    /// never responds.
    async fn server(name: char, status: &'static AtomicU16) -> (SocketAddr, Client) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let mut silent = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await;
                match status.load(Ordering::Relaxed) {
                    0 => silent.push(stream),
                    status => {
                        let response = format!(
                            "HTTP/1.1 {status} x\r\ncontent-length: 1\r\nconnection: close\r\n\r\n{name}"
                        );
                        let _ = stream.write_all(response.as_bytes()).await;
                    }
                }
            }
        });
        (address, client(address))
    }

    #[tokio::test]
    async fn clients_reach_a_ready_server_when_others_hang_or_are_not_ready() {
        static STATUS: [AtomicU16; 3] = [AtomicU16::new(200), AtomicU16::new(500), AtomicU16::new(200)];
        let servers =
            vec![server('a', &STATUS[0]).await, server('b', &STATUS[1]).await, server('c', &STATUS[2]).await];
        let (sender, receiver) = watch::channel(servers);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = client(listener.local_addr().unwrap());
        let serving = tokio::spawn(serve(listener, receiver));
        assert_eq!(client.text("/").await.unwrap(), "a");
        for status in [0, 200] {
            STATUS[0].store(status, Ordering::Relaxed);
            sleep(TRUSTED_FOR).await;
            assert_eq!(client.text("/").await.unwrap(), "c");
        }
        sender.send_modify(|servers| servers.truncate(2));
        assert_eq!(client.text("/").await.unwrap(), "a");
        drop(sender);
        serving.await.unwrap().unwrap();
    }
}
