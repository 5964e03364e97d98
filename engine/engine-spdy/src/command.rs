//! The protocol of exec and attach, `channel.k8s.io` in versions 1 to 5.
//!
//! It has one stream each for stdin, stdout, stderr, the outcome (`error`) and the terminal size (`resize`). Version 3
//! added the terminal size. Version 4 sends the outcome as JSON with the exit code. Version 5 can signal the end of
//! stdin on a WebSocket.

use std::io;
use std::time::Duration;

use engine_http::{Exchange, websocket};
use serde_json::{Value, json};

use crate::connection::{Connection, Frame, Protocols};
use crate::invalid;
use crate::sender::{Sender, Transport};

const V1: &str = "channel.k8s.io";
const V2: &str = "v2.channel.k8s.io";
const V3: &str = "v3.channel.k8s.io";
const V4: &str = "v4.channel.k8s.io";
const V5: &str = "v5.channel.k8s.io";
const PROTOCOLS: Protocols = Protocols { spdy: &[V4, V3, V2, V1], websocket: &[V5, V4, V1, ""] };

/// SPDY's names of the streams, in the order of their numbers on a WebSocket.
const STREAMS: [&str; 5] = ["stdin", "stdout", "stderr", "error", "resize"];
/// How long a client may take to open its streams.
const SETUP: Duration = Duration::from_secs(30);
const LONGEST_SIZE: usize = 1024;

/// Which streams the client asked for when it requested the session.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

/// What a client sent.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    Stdin(Vec<u8>),
    StdinEnd,
    Resize { rows: u16, columns: u16 },
}

pub struct Input {
    connection: Connection,
    stdin: Option<u32>,
    resize: Option<u32>,
    /// The received part of an incomplete resize message.
    partial: Vec<u8>,
}

pub struct Output {
    sender: Sender,
    has_status: bool,
    stdout: Option<u32>,
    stderr: Option<u32>,
    error: Option<u32>,
}

/// Upgrades the request and waits for the client's streams. `None` if the request was refused.
pub async fn accept(exchange: &mut Exchange, options: Options) -> io::Result<Option<(Input, Output)>> {
    let Some(mut connection) = Connection::upgrade(exchange, &PROTOCOLS).await? else { return Ok(None) };
    let sender = connection.sender.clone();
    let has_sizes = sender.transport == Transport::WebSocket || matches!(connection.protocol, V3 | V4);
    let wanted = [options.stdin, options.stdout, options.stderr, true, options.tty && has_sizes];
    let [stdin, stdout, stderr, error, resize] = match sender.transport {
        Transport::Spdy => tokio::time::timeout(SETUP, open_streams(&mut connection, wanted)).await??,
        Transport::WebSocket => {
            // An empty message on the first stream of output says that the session is ready.
            let first = (1..3).find(|number| wanted[usize::from(*number)]).unwrap_or(3_u8);
            sender.control(websocket::frame(websocket::BINARY, &[first])).await?;
            std::array::from_fn(|number| wanted[number].then_some(number as u32))
        }
    };
    let output = Output { sender, has_status: matches!(connection.protocol, V4 | V5), stdout, stderr, error };
    Ok(Some((Input { connection, stdin, resize, partial: Vec::new() }, output)))
}

async fn open_streams(connection: &mut Connection, wanted: [bool; 5]) -> io::Result<[Option<u32>; 5]> {
    let mut ids = [None; 5];
    while (0..STREAMS.len()).any(|number| wanted[number] && ids[number].is_none()) {
        match connection.next().await? {
            Frame::Open(id, headers) => match STREAMS.iter().position(|name| *name == headers.stream_type) {
                Some(number) if ids[number].is_none() => {
                    ids[number] = Some(id);
                    connection.accept(id).await?;
                }
                _ => connection.refuse(id).await?,
            },
            Frame::End(id) if ids[0] != Some(id) => {}
            _ => return Err(invalid("a stream was used before all were open")),
        }
    }
    Ok(ids)
}

impl Input {
    /// Returns the client's next event, or an error once the client has disconnected. Keep calling this until it fails,
    /// because it also answers pings. Not cancel-safe.
    pub async fn next(&mut self) -> io::Result<Event> {
        loop {
            match self.connection.next().await? {
                Frame::Data(id, bytes) if Some(id) == self.stdin => return Ok(Event::Stdin(bytes)),
                Frame::End(id) | Frame::Reset(id) if Some(id) == self.stdin => {
                    self.stdin = None;
                    return Ok(Event::StdinEnd);
                }
                Frame::Data(id, bytes) if Some(id) == self.resize => {
                    self.partial.extend_from_slice(&bytes);
                    if let Some(size) = take_last_size(&mut self.partial)? {
                        return Ok(size);
                    }
                }
                Frame::Open(id, _) => self.connection.refuse(id).await?,
                _ => {}
            }
        }
    }
}

/// Consumes the complete resize messages in `text`, and returns the last. Each is a JSON object such as
/// `{"Width":97,"Height":31}`.
fn take_last_size(text: &mut Vec<u8>) -> io::Result<Option<Event>> {
    let complete = text.iter().rposition(|byte| *byte == b'}').map_or(0, |at| at + 1);
    let mut last = None;
    if let Some(start) = text[..complete].iter().rposition(|byte| *byte == b'{') {
        let size: Value = serde_json::from_slice(&text[start..complete])?;
        // Go matches JSON field names case-insensitively, and clients rely on that.
        let field = |name: &str| {
            let (_, value) = size.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
            u16::try_from(value.as_u64()?).ok()
        };
        last = field("Height").zip(field("Width")).map(|(rows, columns)| Event::Resize { rows, columns });
    }
    text.drain(..complete);
    if text.len() > LONGEST_SIZE { Err(invalid("a terminal's size is too long")) } else { Ok(last) }
}

impl Output {
    pub async fn stdout(&self, bytes: &[u8]) -> io::Result<()> {
        self.send(self.stdout, bytes).await
    }

    pub async fn stderr(&self, bytes: &[u8]) -> io::Result<()> {
        self.send(self.stderr, bytes).await
    }

    /// Reports an exit code or an error. Then gives the client ample time to disconnect, which [`Input::next`] detects.
    pub async fn finish(&self, outcome: Result<i32, String>) -> io::Result<()> {
        let status = status(outcome);
        let text = if self.has_status {
            status.to_string()
        } else {
            status["message"].as_str().unwrap_or("").into()
        };
        self.send(self.error, text.as_bytes()).await?;
        for id in [self.stdout, self.stderr, self.error].into_iter().flatten() {
            self.sender.end(id).await?;
        }
        self.sender.finish().await
    }

    /// Resolves when the client is found to be gone, even if nothing is read or sent.
    pub async fn broken(&self) {
        self.sender.broken().await;
    }

    async fn send(&self, id: Option<u32>, bytes: &[u8]) -> io::Result<()> {
        let Some(id) = id else { return Ok(()) };
        self.sender.data(id, bytes).await
    }
}

fn status(outcome: Result<i32, String>) -> Value {
    match outcome {
        Ok(0) => json!({ "metadata": {}, "status": "Success" }),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with non-zero exit code: {code}"),
            "reason": "NonZeroExitCode",
            "details": { "causes": [{ "reason": "ExitCode", "message": code.to_string() }] },
        }),
        Err(message) => {
            json!({ "metadata": {}, "status": "Failure", "message": message, "reason": "InternalError", "code": 500 })
        }
    }
}
