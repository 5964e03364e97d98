//! Tests the command and port forwarding protocols with a client that imitates Kubernetes' libraries.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine_http::{Exchange, Handler, Limits, serve_connection};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::command::{self, Event, Options};
use crate::dictionary::dictionary;
use crate::headers::{Decoder, empty_block};
use crate::spdy::{FIN, PING, RST_STREAM, SYN_REPLY, SYN_STREAM, frame};
use crate::{forward, spdy};

const PATIENCE: Duration = Duration::from_secs(30);
const SPDY: &str = "Upgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: v5.channel.k8s.io\r\n\
                    X-Stream-Protocol-Version: v4.channel.k8s.io, portforward.k8s.io";
const WEBSOCKET: &str =
    "Upgrade: websocket\r\nSec-WebSocket-Key: a2V5\r\nSec-WebSocket-Protocol: v4.channel.k8s.io";

/// A test server. `/exec` echoes stdin and terminal sizes, and exits with code 3. `/PORT` forwards to that port.
struct Server;

impl Handler for Server {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        if let Ok(port) = exchange.head.path[1..].parse::<u16>() {
            let dial: forward::Dial = Arc::new(|port| Box::pin(TcpStream::connect(("127.0.0.1", port))));
            return forward::serve(exchange, &[port], dial).await;
        }
        let options = Options { stdin: true, stdout: true, stderr: false, tty: true };
        let Some((mut input, output)) = command::accept(exchange, options).await? else { return Ok(()) };
        loop {
            match input.next().await? {
                Event::Stdin(bytes) => output.stdout(&bytes).await?,
                Event::Resize { rows, columns } => {
                    output.stdout(format!("{rows}x{columns}").as_bytes()).await?
                }
                Event::StdinEnd => break,
            }
        }
        tokio::select! {
            done = output.finish(Ok(3)) => done,
            left = input.next() => left.map(drop),
        }
    }
}

struct Client {
    io: DuplexStream,
    head: String,
    deflater: Compress,
    server: JoinHandle<io::Result<()>>,
}

impl Client {
    async fn connect(path: &str, fields: &str) -> Self {
        let (mut io, far) = tokio::io::duplex(64 * 1024);
        let (read, write) = tokio::io::split(far);
        let serving =
            serve_connection(Box::new(read), Box::new(write), Arc::new(Server), Limits::default(), None);
        let server = tokio::spawn(serving);
        io.write_all(format!("POST /{path} HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(io.read_u8().await.unwrap().into());
        }
        Self { io, head, deflater: deflater(), server }
    }

    async fn send(&mut self, kind: u32, flags: u8, payload: &[u8]) {
        self.io.write_all(&frame(kind, flags, payload)).await.unwrap();
    }

    async fn receive(&mut self) -> (u32, u8, Vec<u8>) {
        let head = tokio::time::timeout(PATIENCE, self.io.read_u64()).await.unwrap().unwrap();
        let mut payload = vec![0; head as usize & 0xff_ffff];
        self.io.read_exact(&mut payload).await.unwrap();
        ((head >> 32) as u32, (head >> 24) as u8, payload)
    }

    /// Opens a stream, and returns the frame type of the answer.
    async fn open(&mut self, id: u32, headers: &[&str]) -> u32 {
        let payload = [&id.to_be_bytes()[..], &[0; 6], &block(&mut self.deflater, headers)].concat();
        self.send(SYN_STREAM, 0, &payload).await;
        let (kind, _, answer) = self.receive().await;
        assert_eq!(answer[..4], id.to_be_bytes());
        kind
    }

    /// Opens an error stream with `id`, and a data stream with the next ID.
    async fn open_pair(&mut self, id: u32, port: u16) {
        let port = port.to_string();
        let request = id.to_string();
        for (id, kind) in [(id, "error"), (id + 2, "data")] {
            assert_eq!(
                self.open(id, &["streamtype", kind, "port", &port, "requestid", &request]).await,
                SYN_REPLY
            );
        }
    }

    /// Sends a short WebSocket message with a zero mask.
    async fn send_message(&mut self, bytes: &[u8]) {
        let head = [0x82, 0x80 | bytes.len() as u8, 0, 0, 0, 0];
        self.io.write_all(&[&head[..], bytes].concat()).await.unwrap();
    }

    async fn message(&mut self) -> Vec<u8> {
        let head = tokio::time::timeout(PATIENCE, self.io.read_u16()).await.unwrap().unwrap();
        let length = if head as u8 == 126 { self.io.read_u16().await.unwrap() } else { head & 0x7f };
        let mut payload = vec![0; length.into()];
        self.io.read_exact(&mut payload).await.unwrap();
        payload
    }

    async fn leave(self) {
        drop(self.io);
        let _ = tokio::time::timeout(PATIENCE, self.server).await.expect("the server ends").unwrap();
    }
}

fn deflater() -> Compress {
    let mut deflater = Compress::new(Compression::best(), true);
    deflater.set_dictionary(&dictionary()).unwrap();
    deflater
}

fn block(deflater: &mut Compress, headers: &[&str]) -> Vec<u8> {
    let mut plain = (headers.len() as u32 / 2).to_be_bytes().to_vec();
    for text in headers {
        plain.extend((text.len() as u32).to_be_bytes());
        plain.extend(text.bytes());
    }
    let mut block = Vec::with_capacity(1024);
    deflater.compress_vec(&plain, &mut block, FlushCompress::Sync).unwrap();
    block
}

async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

fn exit_code(status: &[u8]) -> serde_json::Value {
    serde_json::from_slice::<serde_json::Value>(status).unwrap()["details"]["causes"][0]["message"].take()
}

#[test]
fn zlib_reads_our_header_blocks_and_we_refuse_huge_ones() {
    let stream = [empty_block(true), empty_block(false)].concat();
    let mut plain = Vec::with_capacity(64);
    let mut inflater = Decompress::new(true);
    let error = inflater.decompress_vec(&stream[..6], &mut plain, FlushDecompress::Sync).unwrap_err();
    assert_eq!(error.needs_dictionary(), Some(0xe3c6_a7c2));
    inflater.set_dictionary(&dictionary()).unwrap();
    inflater.decompress_vec(&stream[6..], &mut plain, FlushDecompress::Sync).unwrap();
    assert_eq!(plain, [0; 8]);

    let huge = block(&mut deflater(), &["port", &"1".repeat(100_000)]);
    assert_eq!(Decoder::default().decode(&huge).unwrap_err().to_string(), "a header block is too long");
    assert!(Decoder::default().decode(&block(&mut deflater(), &["a", "b"])[..8]).is_err());
}

#[tokio::test]
async fn a_command_runs_over_spdy() {
    let mut client = Client::connect("exec", SPDY).await;
    assert!(client.head.contains("X-Stream-Protocol-Version: v4.channel.k8s.io\r\n"), "{}", client.head);
    assert_eq!(client.open(1, &["streamtype", "nonsense"]).await, RST_STREAM);
    for (id, name) in [(3, "error"), (5, "stdin"), (7, "stdout"), (9, "resize")] {
        assert_eq!(client.open(id, &["streamtype", name]).await, SYN_REPLY);
    }
    client.send(9, 0, b"{\"Width\":1,").await;
    client.send(9, 0, b"\"Height\":2}\n{\"Width\":97,\"Height\":31}\n").await;
    assert_eq!(client.receive().await, (7, 0, b"31x97".to_vec()));
    client.io.write_all(&spdy::ping()).await.unwrap();
    client.send(PING, 0, &[0, 0, 0, 1]).await;
    assert_eq!(client.receive().await, (PING, 0, vec![0, 0, 0, 1]));
    client.send(5, FIN, &[7; 40_000]).await;
    assert_eq!([client.receive().await.2, client.receive().await.2].concat(), [7; 40_000]);
    let (id, _, status) = client.receive().await;
    assert_eq!((id, exit_code(&status)), (3, "3".into()));
    assert_eq!([client.receive().await, client.receive().await], [(7, FIN, vec![]), (3, FIN, vec![])]);
    client.leave().await;
}

#[tokio::test]
async fn a_command_runs_over_a_websocket() {
    let mut client = Client::connect("exec", WEBSOCKET).await;
    assert_eq!(client.message().await, [1]);
    client.send_message(b"\x04{\"width\":80,\"height\":24}").await;
    assert_eq!(client.message().await, b"\x0124x80");
    client.send_message(b"\0hello").await;
    assert_eq!(client.message().await, b"\x01hello");
    client.send_message(&[255, 0]).await;
    let status = client.message().await;
    assert_eq!((status[0], exit_code(&status[1..])), (3, "3".into()));
    assert_eq!(client.message().await, engine_http::websocket::NORMAL);
    client.leave().await;
}

#[tokio::test]
async fn other_requests_are_refused() {
    assert!(Client::connect("exec", "Host: a").await.head.starts_with("HTTP/1.1 400"));
    let unknown = "Upgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: v9";
    assert!(Client::connect("exec", unknown).await.head.starts_with("HTTP/1.1 403"));
}

#[tokio::test]
async fn connections_are_forwarded_until_either_side_ends() {
    let (listener, port) = listen().await;
    let mut client = Client::connect("1", SPDY).await;
    client.open_pair(1, port).await;
    client.send(3, FIN, b"question").await;
    let (mut socket, _) = listener.accept().await.unwrap();
    let mut all = String::new();
    socket.read_to_string(&mut all).await.unwrap();
    socket.write_all(all.to_uppercase().as_bytes()).await.unwrap();
    drop(socket);
    assert_eq!(client.receive().await, (3, 0, b"QUESTION".to_vec()));
    assert_eq!([client.receive().await, client.receive().await], [(3, FIN, vec![]), (1, FIN, vec![])]);

    client.open_pair(5, port).await;
    let (_idle, _) = listener.accept().await.unwrap();
    client.send(RST_STREAM, 0, &[0, 0, 0, 7, 0, 0, 0, 5]).await;
    assert_eq!([client.receive().await, client.receive().await], [(7, FIN, vec![]), (5, FIN, vec![])]);

    assert_eq!(client.open(9, &["streamtype", "data", "port", "65536"]).await, RST_STREAM);
    client.open_pair(11, port).await;
    let (mut abandoned, _) = listener.accept().await.unwrap();
    client.leave().await;
    assert_eq!(tokio::time::timeout(PATIENCE, abandoned.read(&mut [0])).await.unwrap().unwrap(), 0);
}

#[tokio::test]
async fn spdy_is_tunneled_through_a_websocket_however_its_messages_are_cut() {
    let (listener, port) = listen().await;
    let fields = WEBSOCKET.replace("v4.channel.k8s.io", "SPDY/3.1+portforward.k8s.io");
    let mut client = Client::connect("1", &fields).await;
    assert!(client.head.contains("Protocol: SPDY/3.1+portforward.k8s.io\r\n"), "{}", client.head);
    let port = port.to_string();
    let mut bytes = Vec::new();
    for (id, kind) in [(1_u32, "error"), (3, "data")] {
        let headers = block(&mut client.deflater, &["streamtype", kind, "port", &port, "requestid", "0"]);
        bytes.extend(frame(SYN_STREAM, 0, &[&id.to_be_bytes()[..], &[0; 6], &headers].concat()));
    }
    bytes.extend(frame(3, 0, b"?"));
    for piece in bytes.chunks(5) {
        client.send_message(piece).await;
    }
    assert_eq!(
        [client.message().await, client.message().await],
        [spdy::reply(1, true), spdy::reply(3, false)]
    );
    let (mut socket, _) = listener.accept().await.unwrap();
    assert_eq!(socket.read_u8().await.unwrap(), b'?');
    socket.write_all(b"!").await.unwrap();
    assert_eq!(client.message().await, frame(3, 0, b"!"));
    // A ping of the WebSocket gets a pong, not a message.
    client.io.write_all(&[0x89, 0x80, 0, 0, 0, 0]).await.unwrap();
    assert_eq!(client.io.read_u16().await.unwrap(), 0x8a00);
    client.leave().await;
}

#[tokio::test]
async fn a_client_that_does_not_read_holds_the_port_up_and_can_still_send() {
    let (listener, port) = listen().await;
    let mut client = Client::connect("1", SPDY).await;
    client.open_pair(1, port).await;
    let (mut socket, _) = listener.accept().await.unwrap();
    let flood = vec![0; 64 << 20];
    assert!(tokio::time::timeout(Duration::from_secs(1), socket.write_all(&flood)).await.is_err());
    client.send(PING, 0, &[0, 0, 0, 1]).await;
    client.send(3, 0, b"!").await;
    assert_eq!(tokio::time::timeout(PATIENCE, socket.read_u8()).await.unwrap().unwrap(), b'!');
    client.leave().await;
}

#[tokio::test]
async fn a_websocket_reports_a_port_that_nothing_listens_on() {
    // Bound, so that no other program gets the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    let mut client = Client::connect(&port.to_string(), WEBSOCKET).await;
    let [low, high] = port.to_le_bytes();
    assert_eq!([client.message().await, client.message().await], [[0, low, high], [1, low, high]]);
    let error = String::from_utf8(client.message().await).unwrap();
    assert!(error.starts_with(&format!("\x01error forwarding port {port}: Connection refused")), "{error}");
    assert_eq!(client.message().await, engine_http::websocket::NORMAL);
    client.leave().await;
}
