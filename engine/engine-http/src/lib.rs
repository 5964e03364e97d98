//! HTTP/1.1 for the Docker Remote API: a small server that can hijack a connection.
//!
//! Docker's attach and exec take a connection over after the request, with `101 UPGRADED` when the
//! client requested an upgrade and with a plain `200 OK` when it did not. hyper releases a connection only
//! after a 101 response and does not support half-close, so this crate implements HTTP/1.1 itself.
//!
//! It parses requests with httparse, and keeps connections alive. A body has a known length or is chunked. Each chunk
//! of a reply is flushed at once.
//!
//! The crate deliberately knows nothing of routes, Docker or TLS, and serves any byte stream.

mod body;
mod exchange;
mod hang_up;
mod head;
mod serve;
pub mod websocket;

pub use body::Body;
pub use exchange::{Exchange, HeadRead, Hijacked, StreamReply};
pub use hang_up::{Probed, hung_up};
pub use head::Head;
pub use serve::{Handler, Limits, serve_connection};

/// The reading end of a connection.
pub type BoxRead = Box<dyn tokio::io::AsyncRead + Send + Unpin>;
/// The writing end of a connection.
pub type BoxWrite = Box<dyn tokio::io::AsyncWrite + Send + Unpin>;
/// Says whether the peer has read everything that was written to the connection.
pub type Drained = std::sync::Arc<dyn Fn() -> bool + Send + Sync>;
