//! The subset of gRPC that BuildKit's clients and kubelet use, on any byte stream. It has no compression, deadlines or
//! retries.
//!
//! For BuildKit, the engine is the server on a control connection and the client on a session. Both are carried by an
//! upgraded HTTP/1.1 request or a gRPC stream, so this crate uses `h2` directly.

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

/// The HTTP/2 flow control window of one stream.
const STREAM_WINDOW: u32 = 2 << 20;
/// The HTTP/2 flow control window that all streams of a connection share.
const CONNECTION_WINDOW: u32 = 8 << 20;
/// The data frame budget for `h2`, set so high that only the flow control windows apply. Clients send one small frame
/// per file, which would exceed the default budget.
const FRAME_BUDGET: usize = CONNECTION_WINDOW as usize * 256;
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// The time after which a silent peer counts as gone.
const PEER_TIMEOUT: Duration = Duration::from_secs(120);

/// A byte stream that can carry gRPC.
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
