//! The protocol of port forwarding: a `data` and an `error` stream for each TCP connection.
//!
//! With SPDY, the client opens pairs of streams at any time, and links them by the header `requestid`. crictl may
//! tunnel SPDY through a WebSocket. A plain WebSocket carries one connection for each port that was named beforehand,
//! and each of its streams starts with the port number.
//!
//! kubectl gives up all its connections when it receives an error. Only a failure to connect is therefore reported as
//! an error.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use engine_http::Exchange;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::connection::{Connection, Frame, Protocols};
use crate::headers::Headers;
use crate::sender::{PIECE, Sender, Transport};

const PROTOCOLS: Protocols = Protocols {
    spdy: &["portforward.k8s.io"],
    websocket: &["SPDY/3.1+portforward.k8s.io", "v4.channel.k8s.io", ""],
};

/// The maximum number of concurrent connections per client, including connections with only one stream open so far.
const MAX_CONNECTIONS: usize = 1024;
/// The maximum number of ports on a WebSocket, whose stream numbers have one byte.
pub const MOST_PORTS: usize = 127;
/// The number of chunks buffered for one connection. A full buffer blocks all other connections of the client.
const BACKLOG: usize = 4;

/// Connects to a port.
pub type Dial = Arc<dyn Fn(u16) -> Pin<Box<dyn Future<Output = io::Result<TcpStream>> + Send>> + Send + Sync>;

/// Upgrades the request and forwards connections until the client disconnects or, on a plain WebSocket, until all
/// connections have ended. `ports` lists the ports to forward if the client uses a plain WebSocket, and may have at
/// most [`MOST_PORTS`] entries.
pub async fn serve(exchange: &mut Exchange, ports: &[u16], dial: Dial) -> io::Result<()> {
    let Some(mut connection) = Connection::upgrade(exchange, &PROTOCOLS).await? else { return Ok(()) };
    let sender = connection.sender.clone();
    let mut tunnels = Tunnels { sender: sender.clone(), dial, by_id: BTreeMap::new(), tasks: JoinSet::new() };
    if sender.transport == Transport::Spdy {
        return tokio::select! {
            done = tunnels.receive(&mut connection) => done,
            () = sender.broken() => Ok(()),
        };
    }
    for (number, &port) in ports.iter().enumerate() {
        let id = 2 * number as u32;
        sender.data(id, &port.to_le_bytes()).await?;
        sender.data(id + 1, &port.to_le_bytes()).await?;
        tunnels.start(id, id + 1, port);
    }
    let mut tasks = std::mem::take(&mut tunnels.tasks);
    let all_ended = async {
        while tasks.join_next().await.is_some() {}
        sender.finish().await
    };
    tokio::select! {
        done = tunnels.receive(&mut connection) => done,
        done = all_ended => done,
        () = sender.broken() => Ok(()),
    }
}

struct Tunnels {
    sender: Sender,
    dial: Dial,
    /// The tunnels, by the ID of their data stream.
    by_id: BTreeMap<u32, Tunnel>,
    /// The tunnels' tasks, each of which returns its key in `by_id`.
    tasks: JoinSet<u32>,
}

/// One forwarded connection, which is closed on drop.
struct Tunnel {
    /// The channel for the client's data. `None` once the client has finished sending.
    input: Option<mpsc::Sender<Vec<u8>>>,
    _alive: oneshot::Sender<()>,
}

impl Tunnels {
    async fn receive(&mut self, connection: &mut Connection) -> io::Result<()> {
        // Streams that wait for the other one of their pair.
        let mut single: Vec<(u32, Headers)> = Vec::new();
        loop {
            let frame = connection.next().await?;
            while let Some(ended) = self.tasks.try_join_next() {
                self.by_id.remove(&ended?);
            }
            match frame {
                Frame::Open(id, headers) => {
                    let is_known = matches!(headers.stream_type.as_str(), "data" | "error");
                    let port = headers.port.parse::<u16>().ok().filter(|port| *port > 0 && is_known);
                    let other = single.iter().position(|(_, other)| are_pair(other, &headers));
                    let has_room = self.tasks.len() + single.len() < MAX_CONNECTIONS;
                    let port = match port {
                        Some(port) if has_room || other.is_some() => port,
                        _ => {
                            connection.refuse(id).await?;
                            continue;
                        }
                    };
                    connection.accept(id).await?;
                    match other.map(|at| single.remove(at).0) {
                        Some(error) if headers.stream_type == "data" => self.start(id, error, port),
                        Some(data) => self.start(data, id, port),
                        None => single.push((id, headers)),
                    }
                }
                Frame::Data(id, bytes) => {
                    if let Some(input) = self.by_id.get(&id).and_then(|tunnel| tunnel.input.as_ref()) {
                        // The connection may have ended.
                        let _ = input.send(bytes).await;
                    }
                }
                Frame::End(id) => {
                    if let Some(tunnel) = self.by_id.get_mut(&id) {
                        tunnel.input = None;
                    }
                }
                Frame::Reset(id) => {
                    self.by_id.remove(&id);
                    single.retain(|(other, _)| *other != id);
                }
            }
        }
    }

    fn start(&mut self, data: u32, error: u32, port: u16) {
        let (input, pieces) = mpsc::channel(BACKLOG);
        let (alive, reset) = oneshot::channel::<()>();
        self.by_id.insert(data, Tunnel { input: Some(input), _alive: alive });
        let sender = self.sender.clone();
        let dialing = (self.dial)(port);
        self.tasks.spawn(async move {
            let work = async {
                match dialing.await {
                    Ok(socket) => carry(socket, pieces, &sender, data).await,
                    Err(cause) => {
                        sender.data(error, format!("error forwarding port {port}: {cause}").as_bytes()).await
                    }
                }
            };
            // Send errors are ignored here, because the loop that reads the client's frames notices a broken
            // connection.
            tokio::select! {
                _ = work => {}
                _ = reset => {}
            }
            let _ = sender.end(data).await;
            let _ = sender.end(error).await;
            data
        });
    }
}

fn are_pair(one: &Headers, other: &Headers) -> bool {
    one.request_id == other.request_id && one.port == other.port && one.stream_type != other.stream_type
}

/// Relays one connection in both directions until the server on the forwarded port has finished sending. Nothing more
/// needs to be relayed after that, because clients close the connection at that point.
async fn carry(
    mut socket: TcpStream,
    mut pieces: mpsc::Receiver<Vec<u8>>,
    sender: &Sender,
    id: u32,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let (mut from_port, mut to_port) = socket.split();
    let upload = async move {
        while let Some(piece) = pieces.recv().await {
            // A server that has stopped reading may still have an answer.
            let _ = to_port.write_all(&piece).await;
        }
        let _ = to_port.shutdown().await;
        std::future::pending().await
    };
    let download = async {
        let mut piece = vec![0; PIECE];
        loop {
            match from_port.read(&mut piece).await? {
                0 => return io::Result::Ok(()),
                length => sender.data(id, &piece[..length]).await?,
            }
        }
    };
    tokio::select! {
        done = upload => done,
        done = download => done,
    }
}
