//! A connection to a shim, from the engine's side.

use std::io;
use std::path::Path;
use std::time::Duration;

use engine_shim::wire::{self, HEADER, Kind, Reply, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// The timeout for every shim request except `Wait`. It is long enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Channel {
    pub(crate) socket: UnixStream,
}

impl Channel {
    /// Connects to the shim with the state directory `state`. The socket is addressed through a directory descriptor,
    /// because socket paths are limited to 107 bytes.
    pub(crate) async fn connect(state: &Path) -> io::Result<Self> {
        use std::os::fd::AsRawFd;
        let dir = std::fs::File::open(state)?;
        let path = format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), wire::SOCKET_FILE);
        let socket = UnixStream::connect(path).await?;
        Ok(Self { socket })
    }

    pub(crate) fn new(socket: UnixStream) -> Self {
        Self { socket }
    }

    pub(crate) async fn send(&mut self, request: &Request) -> io::Result<()> {
        let payload = serde_json::to_vec(request).map_err(io::Error::other)?;
        self.socket.write_all(&wire::message(Kind::Request, &payload)).await
    }

    /// Reads the shim's next message, which must be a reply. Any other kind of message, such as program output, is an
    /// error.
    pub(crate) async fn reply(&mut self) -> io::Result<Reply> {
        let (kind, payload) = read_message(&mut self.socket).await?;
        if kind != Kind::Reply {
            return Err(io::Error::other("expected a reply"));
        }
        serde_json::from_slice(&payload).map_err(io::Error::other)
    }

    pub(crate) async fn call(&mut self, request: &Request) -> io::Result<Reply> {
        self.send(request).await?;
        tokio::time::timeout(TIMEOUT, self.reply()).await.map_err(|_| io::ErrorKind::TimedOut)?
    }
}

pub(crate) async fn read_message(
    socket: &mut (impl tokio::io::AsyncRead + Unpin),
) -> io::Result<(Kind, Vec<u8>)> {
    let mut head = [0; HEADER];
    socket.read_exact(&mut head).await?;
    let (kind, length) = wire::parse_header(head).map_err(io::Error::other)?;
    let mut payload = vec![0; length];
    socket.read_exact(&mut payload).await?;
    Ok((kind, payload))
}
