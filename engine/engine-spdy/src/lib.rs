//! The server's side of Kubernetes' stream protocols: [`command`] for exec and attach, [`forward`] for ports.
//!
//! Both protocols use numbered streams in an upgraded HTTP connection. kubectl reaches a runtime with SPDY/3.1, because
//! the API server translates its WebSocket. Client libraries of other languages use older WebSocket protocols, which
//! arrive untranslated.
//!
//! Neither transport has flow control, since Kubernetes' SPDY library ignores windows. Each direction applies
//! backpressure by not reading, and never waits for the other direction. This crate knows nothing of containers.

pub mod command;
mod connection;
mod dictionary;
pub mod forward;
mod headers;
mod sender;
mod spdy;
#[cfg(test)]
mod tests;

use std::io;

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
