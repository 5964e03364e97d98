//! Detects whether a client that has closed its input is still waiting for output or has disconnected.
//!
//! A read cannot detect that a half-closed client is gone, but an empty write can. Such a write fails on a Unix socket
//! that the peer has closed, and on a TCP connection whose keepalive has failed. The TLS layer discards empty writes
//! but passes on flushes. [`Probed`] therefore wraps the socket itself, and turns the flush of an idle connection into
//! an empty write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::BoxWrite;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The idle time before a TCP keepalive is sent. If a Linux client has closed the connection, its kernel has discarded
/// the connection's state by this time, and so answers the keepalive with a reset.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Waits until the client disconnects. This works only if the writer wraps a [`Probed`] socket.
pub async fn hung_up(writer: &mut BoxWrite) {
    loop {
        sleep(PROBE_INTERVAL).await;
        if writer.flush().await.is_err() {
            return;
        }
    }
}

/// A socket for which [`hung_up`] works.
pub struct Probed<S> {
    socket: S,
    /// The time of the last write. `None` after a shutdown, when every write would fail.
    last_write: Option<Instant>,
}

impl<S> Probed<S> {
    /// Wraps a Unix socket or its writing half.
    pub fn new(socket: S) -> Self {
        Self { socket, last_write: Some(Instant::now()) }
    }
}

impl Probed<TcpStream> {
    /// Wraps a TCP socket and enables keepalives.
    pub fn tcp(socket: TcpStream) -> Self {
        let set = sockopt::set_tcp_keepidle(&socket, KEEPALIVE)
            .and_then(|()| sockopt::set_socket_keepalive(&socket, true));
        if let Err(error) = set {
            tracing::debug!(%error, "connection without keepalives");
        }
        Self::new(socket)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Probed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, out)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Probed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.last_write = Some(Instant::now());
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.last_write = Some(Instant::now());
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.last_write.is_some_and(|at| at.elapsed() >= PROBE_INTERVAL) {
            // Probe with an empty write. `Pending` just means a full send buffer, so only an error shows that the peer
            // is gone.
            let _ = self.as_mut().poll_write(cx, &[])?;
        }
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.last_write = None;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn over_tcp_the_end_of_input_is_no_hang_up_but_a_reset_is() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let server = Probed::tcp(listener.accept().await.unwrap().0);
        assert!(sockopt::socket_keepalive(&server.socket).unwrap());
        let mut writer: BoxWrite = Box::new(server);
        client.shutdown().await.unwrap();
        assert!(timeout(PROBE_INTERVAL * 3 / 2, hung_up(&mut writer)).await.is_err());
        sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
        drop(client);
        timeout(PROBE_INTERVAL * 10, hung_up(&mut writer)).await.unwrap();
    }
}
