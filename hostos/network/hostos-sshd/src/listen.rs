//! The listening sockets: those that a supervisor passes to the server, and those that the server opens.
#![allow(unsafe_code, reason = "descriptors that arrive by number are taken over")]

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::FromRawFd as _;

use tokio::net::TcpListener;
use tracing::warn;

use crate::server::ServeError;

/// Opens the listening sockets. `given` is from the command line, and replaces `configured`. Must be called at most
/// once, and inside a tokio runtime.
pub(crate) async fn open(
    given: &[SocketAddr],
    configured: &[SocketAddr],
) -> Result<Vec<TcpListener>, ServeError> {
    let mut listeners = passed().map_err(ServeError::Passed)?;
    let usual = [SocketAddr::from((Ipv6Addr::UNSPECIFIED, 22))];
    if listeners.is_empty() && (!given.is_empty() || configured.is_empty()) {
        for address in if given.is_empty() { &usual[..] } else { given } {
            let failed = |source| ServeError::Listen { address: *address, source };
            listeners.push(TcpListener::bind(address).await.map_err(failed)?);
        }
        return Ok(listeners);
    }
    if !given.is_empty() {
        return Ok(listeners);
    }
    let mut failure = None;
    // IPv6 first, since its wildcard serves both families.
    for address in configured.iter().rev() {
        let serves = |bound: SocketAddr| {
            covers(bound, *address) || bound == SocketAddr::new(usual[0].ip(), address.port())
        };
        if listeners.iter().filter_map(|listener| listener.local_addr().ok()).any(serves) {
            continue;
        }
        match TcpListener::bind(address).await {
            Ok(listener) => listeners.push(listener),
            Err(source) => {
                warn!(%address, error = %source, "cannot listen");
                failure = Some(ServeError::Listen { address: *address, source });
            }
        }
    }
    match failure {
        Some(error) if listeners.is_empty() => Err(error),
        _ => Ok(listeners),
    }
}

/// Returns whether a configured listen address, which may be a wildcard, matches `address`.
pub(crate) fn covers(configured: SocketAddr, address: SocketAddr) -> bool {
    let is_wildcard = configured.ip().is_unspecified() && configured.is_ipv4() == address.is_ipv4();
    configured.port() == address.port() && (is_wildcard || configured.ip() == address.ip())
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
