//! Where clients come in: the sockets that a supervisor holds open for the server, else its own.
#![allow(unsafe_code, reason = "descriptors that arrive by number are taken over")]

use std::io;
use std::net::SocketAddr;
use std::os::fd::FromRawFd as _;

use tokio::net::TcpListener;

use crate::server::ServeError;

/// Must be called once at most, and inside a tokio runtime.
pub(crate) async fn open(addresses: &[SocketAddr]) -> Result<Vec<TcpListener>, ServeError> {
    let passed = passed().map_err(ServeError::Passed)?;
    if !passed.is_empty() {
        return Ok(passed);
    }
    let mut own = Vec::new();
    for address in addresses {
        let failed = |source| ServeError::Listen { address: *address, source };
        own.push(TcpListener::bind(address).await.map_err(failed)?);
    }
    Ok(own)
}

fn passed() -> io::Result<Vec<TcpListener>> {
    let take = |fd| {
        // SAFETY: the supervisor opened it for this process, and nothing else here knows its number.
        let listener = unsafe { std::net::TcpListener::from_raw_fd(fd) };
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    };
    sd_notify::listen_fds()?.map(take).collect()
}
