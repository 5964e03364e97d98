//! Implements two systemd protocols: socket activation, and the notifications that the engine is ready or stopping. An
//! engine that was started by hand uses neither protocol.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use nix::sys::socket::sockopt::AcceptConn;
use sd_notify::NotifyState;

/// Notifies the service manager, if there is one.
pub(crate) fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "could not notify the service manager");
    }
}

/// Extends the unit's stop timeout to at least `time`.
pub(crate) fn extend_timeout(time: Duration) {
    notify(NotifyState::ExtendTimeoutUsec(time.as_micros().try_into().unwrap_or(u32::MAX)));
}

/// Whether the service manager is shutting the machine down.
pub(crate) async fn is_shutting_down() -> bool {
    // No engine will run again in this boot.
    if std::path::Path::new(filesystem_errors::FAILURE_FILE).exists() {
        return true;
    }
    let output =
        tokio::process::Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_secs(5), output).await;
    matches!(output, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}

/// A socket that the service manager listens on for the engine.
#[derive(Debug)]
pub(crate) enum Socket {
    Unix(UnixListener),
    Tcp(TcpListener),
}

impl Socket {
    /// Whether connecting to `path` reaches this socket.
    fn is_at(&self, path: &Path) -> bool {
        let Socket::Unix(listener) = self else { return false };
        let own =
            listener.local_addr().ok().and_then(|a| a.as_pathname().and_then(|p| p.canonicalize().ok()));
        own.is_some() && own == path.canonicalize().ok()
    }
}

/// The sockets from the service manager that are not being served yet, each with its file descriptor number.
#[derive(Debug, Default)]
pub(crate) struct Sockets {
    by_fd: Vec<(i32, Socket)>,
}

impl Sockets {
    /// Takes the sockets that `LISTEN_FDS` announces. Call it only once, at startup.
    pub(crate) fn take() -> anyhow::Result<Sockets> {
        let numbers = sd_notify::listen_fds().context("could not take the sockets of the service manager")?;
        let open = |number| {
            let fd = engine_shim::sys::take_inherited(number)
                .with_context(|| format!("failed to listen on systemd activated file: fd {number}"))?;
            Ok((number, socket(number, fd)?))
        };
        numbers.map(open).collect::<anyhow::Result<_>>().map(|by_fd| Sockets { by_fd })
    }

    /// Takes the sockets that `fd://` or `fd://NUMBER` selects.
    pub(crate) fn named(&mut self, number: Option<i32>) -> anyhow::Result<Vec<Socket>> {
        if self.by_fd.is_empty() {
            bail!("no sockets found via socket activation: make sure the service was started by systemd");
        }
        let Some(number) = number else { return Ok(self.rest()) };
        match self.by_fd.iter().position(|(own, _)| *own == number) {
            Some(at) => Ok(vec![self.by_fd.remove(at).1]),
            None => bail!("too few socket activated files passed in by systemd: there is no fd {number}"),
        }
    }

    /// Takes the socket that is bound to `path`, if there is one.
    pub(crate) fn at(&mut self, path: &Path) -> Option<UnixListener> {
        let at = self.by_fd.iter().position(|(_, socket)| socket.is_at(path))?;
        match self.by_fd.remove(at).1 {
            Socket::Unix(listener) => Some(listener),
            Socket::Tcp(_) => None,
        }
    }

    /// Takes all remaining sockets.
    pub(crate) fn rest(&mut self) -> Vec<Socket> {
        std::mem::take(&mut self.by_fd).into_iter().map(|(_, socket)| socket).collect()
    }
}

fn socket(number: i32, fd: OwnedFd) -> anyhow::Result<Socket> {
    if !nix::sys::socket::getsockopt(&fd, AcceptConn).unwrap_or(false) {
        bail!("fd {number} of the service manager is not a listening stream socket");
    }
    let unix = UnixListener::from(fd);
    if unix.local_addr().is_ok() {
        unix.set_nonblocking(true)?;
        return Ok(Socket::Unix(unix));
    }
    let tcp = TcpListener::from(OwnedFd::from(unix));
    tcp.local_addr()
        .with_context(|| format!("fd {number} of the service manager is neither unix nor tcp"))?;
    tcp.set_nonblocking(true)?;
    Ok(Socket::Tcp(tcp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_are_detected_by_what_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sock");
        let unix = UnixListener::bind(&path).unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = |number, fd: OwnedFd| (number, socket(number, fd).unwrap());
        let mut all = Sockets { by_fd: vec![open(3, unix.into()), open(4, tcp.into())] };
        assert!(all.at(Path::new("/nowhere")).is_none());
        assert!(all.at(&dir.path().join(".").join("sock")).is_some());
        assert!(all.named(Some(3)).unwrap_err().to_string().starts_with("too few socket activated files"));
        assert!(matches!(all.named(None).unwrap().as_slice(), [Socket::Tcp(_)]));
        assert!(
            all.named(None).unwrap_err().to_string().starts_with("no sockets found via socket activation")
        );
        let file = std::fs::File::open("/dev/null").unwrap();
        assert!(socket(3, file.into()).is_err());
    }
}
