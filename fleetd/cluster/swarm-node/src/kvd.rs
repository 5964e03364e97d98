//! Runs kvd as a child process of fleetd on a standalone manager. kvd listens on loopback and is reached through the
//! swarm's [`port`](crate::port). It is restarted when it fails, and exits together with fleetd.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::state::{self, Directories};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(4);
const RESTART_DELAY: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Where kvd listens.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    pub clients: SocketAddr,
    pub peers: SocketAddr,
}

/// The settings with which kvd is started.
pub struct Launcher {
    pub program: PathBuf,
    pub directories: Directories,
    /// The node's id.
    pub name: String,
    pub advertise: SocketAddr,
    pub initial_cluster: String,
    /// The channel on which kvd's ports are published each time it starts.
    pub ports: watch::Sender<Option<Ports>>,
}

/// A supervised kvd; it is stopped when this is dropped.
pub struct Kvd {
    stop: oneshot::Sender<()>,
    supervisor: JoinHandle<()>,
}

impl Kvd {
    /// Stops kvd and waits for it to exit.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = self.supervisor.await;
    }
}

impl Launcher {
    /// Starts kvd and waits until it listens. `force_new_cluster` makes it the only member.
    ///
    /// # Errors
    /// kvd fails to start.
    pub async fn start(self, force_new_cluster: bool) -> Result<Kvd> {
        state::write(&self.directories.tls("rules.json"), crate::rules::RULES)?;
        let mut child = self.spawn(force_new_cluster).await?;
        let (stop, stopped) = oneshot::channel();
        let supervisor = tokio::spawn(async move {
            tokio::select! {
                () = self.keep_running(&mut child) => {}
                _ = stopped => {}
            }
            terminate(child).await;
            self.ports.send_replace(None);
        });
        Ok(Kvd { stop, supervisor })
    }

    async fn keep_running(&self, child: &mut Child) {
        loop {
            let status = child.wait().await;
            tracing::warn!(?status, "kvd ended; starting it again");
            sleep(RESTART_DELAY).await;
            match self.spawn(false).await {
                Ok(next) => *child = next,
                Err(error) => tracing::warn!(error = %format!("{error:#}"), "kvd does not start"),
            }
        }
    }

    async fn spawn(&self, force_new_cluster: bool) -> Result<Child> {
        let ports = free_ports().context("the loopback interface has no free port")?;
        let mut command = self.command(ports);
        if force_new_cluster {
            // The store may have been restored from a backup. With the bump, watchers that are ahead of the backup find
            // their revision compacted.
            command.args(["--force-new-cluster", "--bump-revision=1000000000"]);
        }
        let mut child =
            command.spawn().with_context(|| format!("could not start {}", self.program.display()))?;
        self.ports.send_replace(Some(ports));
        let listens = async {
            while TcpStream::connect(ports.clients).await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            status = child.wait() => bail!("kvd ended with {}; see the engine's log", status?),
            waited = timeout(START_TIMEOUT, listens) => waited.context("kvd does not listen")?,
        }
        Ok(child)
    }

    fn command(&self, ports: Ports) -> Command {
        let files = &self.directories;
        let url = crate::voters::url(self.advertise);
        let state = if self.initial_cluster.contains(',') { "existing" } else { "new" };
        let mut command = Command::new(&self.program);
        command.arg0("kvd").env_clear().stdin(Stdio::null()).kill_on_drop(true);
        command.args(["--name", &self.name, "--log-level", "warn", "--data-dir"]).arg(files.store());
        command.args(["--initial-cluster", &self.initial_cluster, "--initial-cluster-state", state]);
        // A watcher that falls further behind reads everything again.
        command.args(["--auto-compaction-retention", "2m"]);
        // Heartbeats are most of an idle swarm's work. This is the longest interval that the election timeout allows.
        command.args(["--heartbeat-interval", "200"]);
        command.args(["--initial-cluster-token", &self.name]);
        command.args(["--advertise-client-urls", &url, "--initial-advertise-peer-urls", &url]);
        command.args(["--listen-client-urls", &crate::voters::url(ports.clients)]);
        command.args(["--listen-peer-urls", &crate::voters::url(ports.peers)]);
        for side in ["--", "--peer-"] {
            command.arg(format!("{side}cert-file")).arg(files.tls("identity.pem"));
            command.arg(format!("{side}key-file")).arg(files.tls("identity.pem"));
            command.arg(format!("{side}trusted-ca-file")).arg(files.tls("ca.pem"));
            command.arg(format!("{side}client-cert-auth"));
        }
        // Peers arrive through the relay, from the loopback address.
        command.arg("--experimental-peer-skip-client-san-verification");
        command.arg("--client-crl-file").arg(files.revocations());
        command.arg("--peer-crl-file").arg(files.revocations());
        command.arg("--client-cert-rules-file").arg(files.tls("rules.json"));
        #[expect(unsafe_code, reason = "the signal must be requested between fork and exec")]
        // SAFETY: prctl is a plain system call; the closure neither allocates nor locks.
        unsafe {
            command.pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?));
        }
        command
    }
}

fn free_ports() -> std::io::Result<Ports> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let clients = bind()?;
    let peers = bind()?;
    Ok(Ports { clients: clients.local_addr()?, peers: peers.local_addr()? })
}

/// Stops kvd with SIGTERM, which lets a leader hand over.
async fn terminate(mut child: Child) {
    if let Some(pid) = child.id() {
        let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM);
    }
    if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        let _ = child.kill().await;
    }
}
