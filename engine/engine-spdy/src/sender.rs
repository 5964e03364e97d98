//! Queues outgoing frames for a single task that writes them to the client.
//!
//! The queue reserves room for control frames, so that the reader can answer a ping while output is blocked. An idle
//! connection is pinged to detect a lost client. The reader cannot always detect that, because it stops reading while
//! the program is not consuming its input.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine_http::{BoxWrite, websocket};
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;

use crate::spdy;

/// The maximum payload of one data frame.
pub(crate) const PIECE: usize = 32 * 1024;
const DATA_FRAMES: usize = 8;
const CONTROL_FRAMES: usize = 4096;
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long the server waits for a client to read the last bytes and close the connection. If the server closed first,
/// the client's next ping would reset the connection.
const LINGER: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Spdy,
    /// WebSocket, where each message starts with its stream number. Streams are not explicitly opened or ended.
    WebSocket,
}

/// Sends frames to a client. The connection closes when its reader and the last clone of the sender are dropped.
#[derive(Clone)]
pub(crate) struct Sender {
    pub transport: Transport,
    /// Whether each SPDY frame is wrapped in a WebSocket message.
    is_tunneled: bool,
    queue: mpsc::UnboundedSender<(Vec<u8>, OwnedSemaphorePermit)>,
    data_room: Arc<Semaphore>,
    control_room: Arc<Semaphore>,
    _writer: Arc<JoinSet<io::Result<()>>>,
}

impl Sender {
    pub(crate) fn new(transport: Transport, is_tunneled: bool, mut io: BoxWrite) -> Self {
        let (queue, mut frames) = mpsc::unbounded_channel::<(Vec<u8>, OwnedSemaphorePermit)>();
        let ping = match transport {
            Transport::Spdy if !is_tunneled => spdy::ping(),
            _ => websocket::frame(websocket::PING, &[]),
        };
        let mut writer = JoinSet::new();
        writer.spawn(async move {
            loop {
                match tokio::time::timeout(PING_INTERVAL, frames.recv()).await {
                    Ok(Some((frame, _room))) => io.write_all(&frame).await?,
                    Ok(None) => return io::Result::Ok(()),
                    Err(_) => io.write_all(&ping).await?,
                }
            }
        });
        let room = |frames| Arc::new(Semaphore::new(frames));
        let data_room = room(DATA_FRAMES);
        let control_room = room(CONTROL_FRAMES);
        Self { transport, is_tunneled, queue, data_room, control_room, _writer: Arc::new(writer) }
    }

    pub(crate) async fn data(&self, id: u32, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(PIECE) {
            let frame = match self.transport {
                Transport::Spdy => spdy::frame(id, 0, piece),
                Transport::WebSocket => {
                    websocket::frame(websocket::BINARY, &[&[id as u8][..], piece].concat())
                }
            };
            self.push(&self.data_room, self.wrapped(frame)).await?;
        }
        Ok(())
    }

    /// Signals that no more data follows on a stream.
    pub(crate) async fn end(&self, id: u32) -> io::Result<()> {
        match self.transport {
            Transport::Spdy => self.control(spdy::frame(id, spdy::FIN, &[])).await,
            Transport::WebSocket => Ok(()),
        }
    }

    pub(crate) async fn control(&self, frame: Vec<u8>) -> io::Result<()> {
        self.push(&self.control_room, self.wrapped(frame)).await
    }

    /// Sends a WebSocket control frame, whether or not the WebSocket tunnels SPDY.
    pub(crate) async fn websocket_control(&self, opcode: u8, payload: &[u8]) -> io::Result<()> {
        self.push(&self.control_room, websocket::frame(opcode, payload)).await
    }

    /// Sends the remaining frames and gives the client time to close. The reader detects the close.
    pub(crate) async fn finish(&self) -> io::Result<()> {
        if self.transport == Transport::WebSocket {
            self.websocket_control(websocket::CLOSE, &websocket::NORMAL).await?;
        }
        self.flush().await;
        tokio::time::sleep(LINGER).await;
        Ok(())
    }

    /// Waits until every frame that is currently queued has been written or lost.
    pub(crate) async fn flush(&self) {
        let marker = Arc::new(Semaphore::new(1));
        if self.push(&marker, Vec::new()).await.is_ok() {
            let _ = marker.acquire().await;
        }
    }

    /// Resolves when a write has failed.
    pub(crate) async fn broken(&self) {
        self.queue.closed().await;
    }

    fn wrapped(&self, frame: Vec<u8>) -> Vec<u8> {
        if self.is_tunneled { websocket::frame(websocket::BINARY, &frame) } else { frame }
    }

    async fn push(&self, room: &Arc<Semaphore>, frame: Vec<u8>) -> io::Result<()> {
        let room = room.clone().acquire_owned().await.map_err(io::Error::other)?;
        self.queue.send((frame, room)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}
