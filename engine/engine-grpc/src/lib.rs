//! As much of gRPC as BuildKit's clients and kubelet use, on any byte stream: no compression, deadlines or retries.
//!
//! For BuildKit the engine is the server on a control connection and the client on a session, and both begin as
//! something else (an HTTP/1.1 request, or a gRPC stream), so this sits directly on `h2`.

mod client;
mod server;
mod status;
mod stream;

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

pub use client::{Channel, connect};
pub use server::{Call, serve};
pub use status::{Any, Code, Status};
pub use stream::{Data, Receiver, Sender, frame, relay};

/// What a peer may send ahead on one stream, and on all streams of a connection.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;
/// Clients send one small frame per file, more than `h2` allows by default. The windows are the limit instead.
const FRAME_BUDGET: usize = CONNECTION_WINDOW as usize * 256;
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// A peer that is silent for this long is gone.
const PEER_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection of any kind.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Transport for T {}

/// Resolves when the peer no longer answers pings.
async fn peer_lost(pings: Option<h2::PingPong>) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        if !matches!(tokio::time::timeout(PEER_TIMEOUT, pings.ping(h2::Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}
