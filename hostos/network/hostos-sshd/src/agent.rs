//! Forwards the client's ssh agent to programs on this machine. It opens a socket that only the account can use, and
//! relays its connections to the client.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixListener as StdListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::distr::{Alphanumeric, SampleString as _};
use russh::server::Handle;
use tokio::net::UnixListener;
use tokio::task::{AbortHandle, JoinSet};

use crate::accounts::Account;
use crate::forward::{self, CONNECTIONS};
use crate::identity::with_rights_of;

/// The socket of a forwarded agent. It is closed and removed on drop.
pub(crate) struct Agent {
    account: Arc<Account>,
    directory: PathBuf,
    socket: PathBuf,
    task: AbortHandle,
}

impl Agent {
    /// Opens the socket. Must be called inside a tokio runtime.
    pub(crate) fn open(account: &Arc<Account>, client: Handle) -> io::Result<Self> {
        let name = Alphanumeric.sample_string(&mut rand::rng(), 10);
        let directory = std::env::temp_dir().join(format!("ssh-{name}"));
        let socket = directory.join(format!("agent.{}", std::process::id()));
        let inner = directory.clone();
        let path = socket.clone();
        let listener = with_rights_of(account, move || {
            fs::DirBuilder::new().mode(0o700).create(&inner)?;
            StdListener::bind(path)
        })?;
        listener.set_nonblocking(true)?;
        let task = tokio::spawn(serve(UnixListener::from_std(listener)?, client)).abort_handle();
        Ok(Self { account: Arc::clone(account), directory, socket, task })
    }

    /// Returns the socket's path, for `SSH_AUTH_SOCK`.
    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.task.abort();
        let directory = self.directory.clone();
        let socket = self.socket.clone();
        let _ = with_rights_of(&self.account, move || {
            fs::remove_file(socket)?;
            fs::remove_dir(directory)
        });
    }
}

async fn serve(listener: UnixListener, client: Handle) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS {
            continue;
        }
        let client = client.clone();
        connections.spawn(async move {
            if let Ok(channel) = client.channel_open_agent().await {
                forward::relay(channel, stream).await;
            }
        });
    }
}
