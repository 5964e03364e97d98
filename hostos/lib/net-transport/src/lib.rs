//! Connections between our programs, over unix sockets, TCP and TLS.
//!
//! [`Remote`] is the client of one HTTP server, built from the modules here. [`dial`] opens connections, and [`accept`]
//! accepts them from a listener. [`client`] speaks HTTP/1 on a connection and keeps it open for the next request;
//! [`body`] reads a response whole or by lines. Names are resolved by `hostos-names`, so the crate works in a static
//! program. For redirects and proxies, use `internet-client`.

pub mod accept;
pub mod body;
pub mod client;
pub mod dial;
mod remote;

pub use dial::{Dialer, Dialing, Stream, Wire};
pub use net_tls as tls;
pub use remote::Remote;
