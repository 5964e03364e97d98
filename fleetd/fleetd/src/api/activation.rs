//! Socket activation, as in fleet. The service manager opens the `ListenStream=` sockets of `fleet.socket`, so the
//! sockets outlive the daemon. Their descriptors start at 3, and `LISTEN_FDS` says how many there are.

use std::io;
use std::os::fd::{FromRawFd as _, OwnedFd, RawFd};
use std::path::PathBuf;
use std::sync::OnceLock;

use tokio::net::{TcpListener, UnixListener};

const FIRST: RawFd = 3;

/// A socket that the service manager passed in.
pub(super) enum Socket {
    /// A Unix socket, with its path if it has one.
    Unix(Option<PathBuf>, UnixListener),
    Tcp(TcpListener),
}

/// Returns all activated sockets. It may be called repeatedly.
pub(super) fn sockets() -> io::Result<Vec<Socket>> {
    static HANDED_OVER: OnceLock<Vec<OwnedFd>> = OnceLock::new();
    HANDED_OVER.get_or_init(taken).iter().map(|socket| of(socket.try_clone()?)).collect()
}

fn taken() -> Vec<OwnedFd> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<RawFd>().ok());
    let are_ours = number("LISTEN_PID").is_some_and(|pid| pid.unsigned_abs() == std::process::id());
    let count = if are_ours { number("LISTEN_FDS").unwrap_or(0) } else { 0 };
    #[expect(unsafe_code, reason = "the service manager names descriptors by number")]
    // SAFETY: the service manager passed these open descriptors to this process, as `LISTEN_PID` shows. This function
    // runs only once, so they have no other owner.
    (FIRST..FIRST + count).map(|descriptor| unsafe { OwnedFd::from_raw_fd(descriptor) }).collect()
}

fn of(socket: OwnedFd) -> io::Result<Socket> {
    let unix = std::os::unix::net::UnixListener::from(socket.try_clone()?);
    if let Ok(address) = unix.local_addr() {
        unix.set_nonblocking(true)?;
        let path = address.as_pathname().map(PathBuf::from);
        return Ok(Socket::Unix(path, UnixListener::from_std(unix)?));
    }
    let tcp = std::net::TcpListener::from(socket);
    tcp.set_nonblocking(true)?;
    Ok(Socket::Tcp(TcpListener::from_std(tcp)?))
}
