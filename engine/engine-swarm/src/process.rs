//! Finds, starts and stops the engine's fleetd. fleetd runs in its own process group, and keeps running if the engine
//! is killed.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::{Error, Swarm};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Swarm {
    /// Starts fleetd and returns the first connection to it.
    pub(crate) async fn start(&self) -> Result<UnixStream, Error> {
        let mut command = Command::new(find("fleetd")?);
        command.arg0("fleetd").arg("--swarm-state").arg(&self.state_dir);
        command.arg("--swarm-directory").arg(&self.run_dir).arg("--swarm-kvd").arg(find("kvd")?);
        command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
        let mut child = command.spawn().map_err(Error::Start)?;
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            if let Ok(stream) = UnixStream::connect(self.node_socket()).await {
                tokio::spawn(async move { child.wait().await });
                return Ok(stream);
            }
            if let Some(status) = child.try_wait().map_err(Error::Start)? {
                return Err(Error::Start(io::Error::other(format!("it ended with {status}"))));
            }
            sleep(POLL_INTERVAL).await;
        }
        let _ = child.kill().await;
        Err(Error::Start(io::ErrorKind::TimedOut.into()))
    }

    /// Stops the fleetd that this engine or its predecessor started, and kvd with it.
    pub async fn shut_down(&self) {
        self.shut_down_within(Duration::ZERO).await;
    }

    /// Stops fleetd and kvd. `for_tasks` is added to the stop timeout, to give the node's tasks time to stop. fleetd
    /// stops the tasks through the engine's API, but leaves them running if no other node would replace them.
    pub async fn shut_down_within(&self, for_tasks: Duration) {
        self.closed.store(true, Ordering::Relaxed);
        // Never released: a request that is still in flight must not start fleetd again.
        std::mem::forget(timeout(STOP_TIMEOUT, self.lifecycle.lock()).await);
        self.stop(for_tasks).await;
    }

    pub(crate) async fn stop(&self, for_tasks: Duration) {
        let Ok(mut stream) = UnixStream::connect(self.node_socket()).await else { return };
        // The kernel reports 0 for a process of another namespace.
        let Some(pid) = stream.peer_cred().ok().and_then(|peer| peer.pid()).filter(|pid| *pid > 0) else {
            return;
        };
        for (signal, extra) in [(Signal::SIGTERM, for_tasks), (Signal::SIGKILL, Duration::ZERO)] {
            let _ = kill(Pid::from_raw(pid), signal);
            // The connection closes when the process ends.
            if timeout(STOP_TIMEOUT.saturating_add(extra), stream.read_u8()).await.is_ok() {
                break;
            }
        }
        let _ = std::fs::remove_file(self.node_socket());
    }
}

/// Finds a program beside the engine, either standalone or inside hostbox, or else in `PATH`.
fn find(program: &'static str) -> Result<PathBuf, Error> {
    let engine = std::env::current_exe().map_err(Error::Start)?;
    let directory = engine.parent().unwrap_or(Path::new("/")).to_owned();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let installed = std::env::split_paths(&path).filter(|it| it.is_absolute()).map(|it| it.join(program));
    let mut candidates = [directory.join(program), directory.join("hostbox")].into_iter().chain(installed);
    candidates.find(|file| file.is_file()).ok_or(Error::NotInstalled { program, directory })
}
