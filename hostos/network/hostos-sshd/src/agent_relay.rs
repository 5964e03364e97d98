//! `ssh-agent-relay`: relays connections from the containers' agent socket to the socket that the workstation forwards.
//!
//! The relay is needed because every ssh session creates a new forwarded socket, while a container stays attached to
//! the socket that it originally mounted.
#![allow(unsafe_code, reason = "a descriptor that arrives by number is taken over")]

use std::ffi::OsString;
use std::io;
use std::os::fd::FromRawFd as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use connection_limit::Limit;
use tokio::io::copy_bidirectional;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::forward::CONNECTIONS;

/// How long to wait for the forwarded socket. Containers that start with the machine are up before the workstation has
/// logged in.
const UPSTREAM_LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(100);

/// Runs the relay. Its argument is the forwarded socket, and the supervisor passes the listening socket.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let Some(upstream) = args.into_iter().nth(1) else {
        eprintln!("usage: ssh-agent-relay SOCKET");
        return ExitCode::from(2);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let Err(error) = runtime.and_then(|it| it.block_on(async { serve(passed()?, upstream.into()).await }));
    eprintln!("ssh-agent-relay: {error}");
    ExitCode::FAILURE
}

fn passed() -> io::Result<UnixListener> {
    let fd = sd_notify::listen_fds()?.next();
    let fd = fd.ok_or_else(|| io::Error::other("only ssh-agent-relay.socket starts this"))?;
    // SAFETY: the supervisor opened it for this process, and nothing else here knows its number.
    let listener = unsafe { std::os::unix::net::UnixListener::from_raw_fd(fd) };
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

async fn serve(listener: UnixListener, upstream: PathBuf) -> io::Result<std::convert::Infallible> {
    let limit = Limit::new("ssh agent", CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await?;
        while connections.try_join_next().is_some() {}
        let Ok(permit) = limit.admit(&client) else { continue };
        let upstream = upstream.clone();
        connections.spawn(async move {
            match timeout(UPSTREAM_LIMIT, connect(&upstream)).await {
                Ok(mut agent) => drop(copy_bidirectional(&mut client, &mut agent).await),
                Err(_) => {
                    eprintln!("the workstation does not forward its agent: see `rmachine logs --log ports`")
                }
            }
            drop(permit);
        });
    }
}

async fn connect(upstream: &Path) -> UnixStream {
    loop {
        match UnixStream::connect(upstream).await {
            Ok(stream) => return stream,
            Err(_) => sleep(PAUSE).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_client_waits_for_the_workstation_and_finds_each_new_socket() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let upstream = dir.path().join("upstream");
        tokio::spawn(serve(UnixListener::bind(&socket).unwrap(), upstream.clone()));
        for session in [1, 2] {
            let mut client = UnixStream::connect(&socket).await.unwrap();
            sleep(Duration::from_millis(10)).await;
            let _ = std::fs::remove_file(&upstream);
            let agent = UnixListener::bind(&upstream).unwrap();
            let (mut agent, _) = timeout(UPSTREAM_LIMIT, agent.accept()).await.unwrap().unwrap();
            agent.write_u8(session).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), session);
        }
    }
}
