//! Upgrades a request to SPDY or WebSocket, and provides numbered streams on both.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use engine_http::websocket::{self, Piece};
use engine_http::{BoxRead, Exchange, Head};
use http::StatusCode;
use tokio::io::{AsyncReadExt, BufReader};

use crate::headers::Headers;
use crate::sender::{Sender, Transport};
use crate::spdy;

/// The name prefix of WebSocket subprotocols that tunnel a SPDY connection.
const TUNNEL: &str = "SPDY/3.1+";
/// The WebSocket stream whose messages announce the end of another stream (`v5.channel.k8s.io`).
const END_OF_STREAM: u8 = 255;
/// The timeout for sending the reply to a client's close frame.
const GOODBYE: Duration = Duration::from_secs(1);

/// An event that the client sent on a stream.
#[derive(Debug, PartialEq)]
pub(crate) enum Frame {
    /// The client opened a stream, and waits for [`Connection::accept`] or [`Connection::refuse`].
    Open(u32, Headers),
    /// The client sent data, which is never empty.
    Data(u32, Vec<u8>),
    /// The client will send no more data on the stream.
    End(u32),
    /// The client will neither send on nor read from the stream any more.
    Reset(u32),
}

/// The subprotocols that can be served on each transport.
pub(crate) struct Protocols {
    pub spdy: &'static [&'static str],
    pub websocket: &'static [&'static str],
}

pub(crate) struct Connection {
    /// The negotiated subprotocol. Empty if a WebSocket client named none.
    pub protocol: &'static str,
    pub sender: Sender,
    reader: Reader,
    has_replied: bool,
}

enum Reader {
    Spdy(Box<spdy::Reader>),
    /// A WebSocket reader and the stream number of its current message.
    WebSocket(websocket::Reader, Option<u8>),
}

/// Where the bytes of SPDY come from.
pub(crate) enum Source {
    Plain(BoxRead),
    /// A WebSocket tunnel and the unread bytes of its last chunk.
    Tunnel(websocket::Reader, VecDeque<u8>),
}

impl Source {
    /// Reads exactly enough to fill `bytes`. Not cancel-safe.
    pub(crate) async fn read(&mut self, bytes: &mut [u8], sender: &Sender) -> io::Result<()> {
        match self {
            Source::Plain(io) => io.read_exact(bytes).await.map(drop),
            Source::Tunnel(reader, unread) => {
                while unread.len() < bytes.len() {
                    unread.extend(next_piece(reader, sender).await?.1);
                }
                io::Read::read_exact(unread, bytes)
            }
        }
    }
}

impl Connection {
    /// Upgrades a request. Returns `None` if the request was rejected.
    pub(crate) async fn upgrade(exchange: &mut Exchange, served: &Protocols) -> io::Result<Option<Self>> {
        let key = websocket::accept(&exchange.head);
        let (transport, upgrade, field, served) = match key {
            Some(_) => (Transport::WebSocket, "websocket", "Sec-WebSocket-Protocol", served.websocket),
            None => (Transport::Spdy, "SPDY/3.1", "X-Stream-Protocol-Version", served.spdy),
        };
        let upgrades = exchange.head.header("upgrade").is_some_and(|name| name.eq_ignore_ascii_case(upgrade));
        let protocol = if upgrades { choose(&exchange.head, field, served) } else { None };
        let Some(protocol) = protocol else {
            let status = if upgrades { StatusCode::FORBIDDEN } else { StatusCode::BAD_REQUEST };
            let text =
                format!("unable to upgrade: send Upgrade: {upgrade}, and {field} with one of {served:?}\n");
            return exchange.reply(status, "text/plain", text.as_bytes()).await.map(|()| None);
        };
        let mut fields =
            vec![(field, protocol), ("Sec-WebSocket-Accept", key.as_deref().unwrap_or_default())];
        fields.retain(|(_, value)| !value.is_empty());
        let (read, write, _) = exchange.upgrade(upgrade, &fields).await?.into_parts();
        let read: BoxRead = Box::new(BufReader::new(read));
        let is_tunneled = protocol.starts_with(TUNNEL);
        let (transport, reader) = match transport {
            Transport::Spdy => (transport, Reader::Spdy(Box::new(spdy::Reader::new(Source::Plain(read))))),
            Transport::WebSocket if is_tunneled => {
                let source = Source::Tunnel(websocket::Reader::new(read), VecDeque::new());
                (Transport::Spdy, Reader::Spdy(Box::new(spdy::Reader::new(source))))
            }
            Transport::WebSocket => (transport, Reader::WebSocket(websocket::Reader::new(read), None)),
        };
        Ok(Some(Self {
            protocol,
            sender: Sender::new(transport, is_tunneled, write),
            reader,
            has_replied: false,
        }))
    }

    /// Returns the next frame, or an error once the client has disconnected. Not cancel-safe.
    pub(crate) async fn next(&mut self) -> io::Result<Frame> {
        match &mut self.reader {
            Reader::Spdy(reader) => reader.next(&self.sender).await,
            Reader::WebSocket(reader, stream) => next_message(reader, stream, &self.sender).await,
        }
    }

    pub(crate) async fn accept(&mut self, id: u32) -> io::Result<()> {
        let is_first = !std::mem::replace(&mut self.has_replied, true);
        self.sender.control(spdy::reply(id, is_first)).await
    }

    pub(crate) async fn refuse(&mut self, id: u32) -> io::Result<()> {
        self.sender.control(spdy::refusal(id)).await
    }
}

/// Returns the first of the client's subprotocols that the server supports.
fn choose(head: &Head, field: &str, served: &[&'static str]) -> Option<&'static str> {
    let lines = head.headers.get_all(field).iter().filter_map(|line| line.to_str().ok());
    let offered = lines.collect::<Vec<_>>().join(",");
    offered.split(',').find_map(|name| served.iter().copied().find(|known| *known == name.trim()))
}

async fn next_message(
    reader: &mut websocket::Reader,
    stream: &mut Option<u8>,
    sender: &Sender,
) -> io::Result<Frame> {
    loop {
        let (is_start, mut bytes) = next_piece(reader, sender).await?;
        if is_start {
            *stream = None;
        }
        if stream.is_none() && !bytes.is_empty() {
            *stream = Some(bytes.remove(0));
        }
        match (*stream, bytes.first().copied()) {
            (Some(END_OF_STREAM), Some(id)) => return Ok(Frame::End(id.into())),
            (Some(id), Some(_)) => return Ok(Frame::Data(id.into(), bytes)),
            _ => {}
        }
    }
}

/// Reads the next chunk, and returns it with a flag that is true if the chunk starts a message. Answers control frames
/// while waiting.
async fn next_piece(reader: &mut websocket::Reader, sender: &Sender) -> io::Result<(bool, Vec<u8>)> {
    loop {
        match reader.next().await? {
            Piece::Start(bytes) => return Ok((true, bytes)),
            Piece::More(bytes) => return Ok((false, bytes)),
            Piece::Ping(payload) => sender.websocket_control(websocket::PONG, &payload).await?,
            Piece::Close(payload) => {
                sender.websocket_control(websocket::CLOSE, &payload).await?;
                let _ = tokio::time::timeout(GOODBYE, sender.flush()).await;
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        }
    }
}
