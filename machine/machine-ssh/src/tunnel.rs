//! Local port forwarding to addresses that the machine can reach, like ssh's `-L`.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::{Session, SshError};

/// The interval between checks whether the connection is still open.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause before retrying an `accept` that failed for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);
const BUFFER: usize = 64 << 10;

impl Session {
    /// Forwards every connection that `listener` accepts to `host:port`, through this session. Returns when the session
    /// ends. Dropping the future closes the forwarded connections.
    pub async fn tunnel(&self, listener: TcpListener, host: &str, port: u16) {
        let mut connections = JoinSet::new();
        while !self.handle.is_closed() {
            let (stream, from) = tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        tracing::warn!(%error, "a connection was not accepted");
                        tokio::time::sleep(PAUSE).await;
                        continue;
                    }
                },
                () = self.closed() => return,
                Some(_) = connections.join_next() => continue,
            };
            let origin = (from.ip().to_string(), u32::from(from.port()));
            let opened = self.handle.channel_open_direct_tcpip(host, port.into(), origin.0, origin.1);
            match opened.await {
                Ok(channel) => drop(connections.spawn(carry(stream, channel.into_stream()))),
                // The caller sees its connection close.
                Err(error) => tracing::warn!(host, port, %error, "the machine does not connect"),
            }
        }
    }

    /// Forwards one connection through this session to `host:port`, until it closes.
    pub async fn carry(&self, stream: TcpStream, host: &str, port: u16) -> Result<(), SshError> {
        let from = stream.peer_addr().map_err(SshError::Io)?;
        let origin = (from.ip().to_string(), u32::from(from.port()));
        let channel = self.handle.channel_open_direct_tcpip(host, port.into(), origin.0, origin.1).await?;
        carry(stream, channel.into_stream()).await;
        Ok(())
    }

    /// Turns this session into one connection to `host:port`. The session ends with that connection.
    pub async fn dial(self, host: &str, port: u16) -> Result<DuplexStream, SshError> {
        let channel = self.handle.channel_open_direct_tcpip(host, port.into(), "127.0.0.1", 0).await?;
        let (near, far) = tokio::io::duplex(BUFFER);
        tokio::spawn(async move {
            carry(far, channel.into_stream()).await;
            self.close().await;
        });
        Ok(near)
    }

    /// Returns whether the connection to the machine is gone.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.handle.is_closed()
    }

    /// Returns once the connection to the machine is gone.
    pub async fn closed(&self) {
        while !self.handle.is_closed() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

async fn carry(
    mut here: impl AsyncRead + AsyncWrite + Unpin,
    mut there: impl AsyncRead + AsyncWrite + Unpin,
) {
    // Errors are ignored, because either side may drop the connection at any time.
    let _ = copy_bidirectional(&mut here, &mut there).await;
}
