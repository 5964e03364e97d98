//! The process behind a machine's socket. It serves for as long as the socket file is its own, also while the machine
//! is stopped, so that clients learn why they get no further.

use std::fs;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use connection_limit::Limit;
use machine_types::MachineName;
use tokio::net::UnixListener;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::pool::Pool;
use super::shares::Shares;
use super::{first_start, relay};
use crate::commands::ssh;
use crate::context::Context;
use crate::failure::Failure;
use crate::machine::Machine;

const MAX_CLIENTS: usize = 4096;
const TICK: Duration = Duration::from_secs(1);
const COLLECT_INTERVAL: Duration = Duration::from_secs(30);

/// Arguments of the hidden command that is the server.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Name of the machine
    name: MachineName,
    /// Start the machine at the first request; standard input may be the socket
    #[arg(long)]
    at_login: bool,
}

/// What all connections share.
pub(super) struct Server {
    pub(super) context: Arc<Context>,
    pub(super) name: MachineName,
    /// Whether the next request starts the machine. It is locked during that start.
    starts_machine: Mutex<bool>,
    /// Why that start failed. Clients begin with a ping, whose error they do not show.
    start_failure: OnceLock<String>,
    pub(super) pool: Pool,
    pub(super) shares: Shares,
    is_retired: watch::Sender<bool>,
}

pub(crate) fn run(context: &Context, args: &Serve) -> Result<ExitCode, Failure> {
    // The terminal's Ctrl-C is not meant for us. This fails only if a user started us by hand.
    let _ = nix::unistd::setsid();
    crate::autostart::session::stay();
    connection_limit::raise_descriptor_limit();
    let machine = Machine::load(context, &args.name)?;
    let context = Arc::new(context.again()?);
    let server = Arc::new(Server {
        context: context.clone(),
        name: args.name.clone(),
        starts_machine: Mutex::new(args.at_login),
        start_failure: OnceLock::new(),
        pool: Pool::new(context.clone(), args.name.clone()),
        shares: Shares::new(context.clone(), &machine),
        is_retired: watch::Sender::new(false),
    });
    let (runtime, path) = (ssh::runtime()?, super::path(&machine.place.dir));
    let served = runtime.block_on(serve(&context, server, &path));
    runtime.shutdown_background();
    served.map_err(|error| Failure::because(format!("could not listen on {}", path.display()), &error))?;
    Ok(ExitCode::SUCCESS)
}

async fn serve(context: &Context, server: Arc<Server>, path: &Path) -> io::Result<()> {
    let (listener, inode) = match inherited(path) {
        Some(listener) => {
            listener.set_nonblocking(true)?;
            let Some(inode) = inherited_inode(path) else {
                // systemd would start us again for a connection that is still waiting.
                while listener.accept().is_ok() {}
                return Ok(());
            };
            (UnixListener::from_std(listener)?, inode)
        }
        None => bind(path)?,
    };
    let limit = Limit::new("docker clients", MAX_CLIENTS);
    let (mut clients, mut chores) = (JoinSet::new(), JoinSet::new());
    chores.spawn(keep_warm(server.clone()));
    chores.spawn(collect(server.clone()));
    let is_terminated = || context.cancel().is_cancelled();
    while !is_terminated() && fs::symlink_metadata(path).is_ok_and(|file| file.ino() == inode) {
        tokio::select! {
            (stream, _, permit) = limit.accept(|| listener.accept()) => {
                let server = server.clone();
                clients.spawn(async move {
                    relay::serve(server, stream).await;
                    drop(permit);
                });
            }
            Some(_) = clients.join_next() => {}
            () = sleep(TICK) => {}
        }
    }
    // The machine was removed or renamed, or another server took over. Requests under way go on.
    drop((listener, chores));
    server.is_retired.send_replace(true);
    while !is_terminated() && !clients.is_empty() {
        let _ = tokio::time::timeout(TICK, clients.join_next()).await;
    }
    Ok(())
}

/// The socket that systemd passes as standard input.
fn inherited(path: &Path) -> Option<std::os::unix::net::UnixListener> {
    let listener = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    (listener.local_addr().ok()?.as_pathname() == Some(path)).then_some(listener)
}

/// `None` if `rmachine start` has replaced systemd's socket: ours keep the address under which they were bound.
fn inherited_inode(path: &Path) -> Option<u64> {
    let inode = fs::symlink_metadata(path).ok()?.ino();
    let address = std::os::unix::net::UnixStream::connect(path).ok()?.peer_addr().ok()?;
    (address.as_pathname() == Some(path)).then_some(inode)
}

/// The socket gets its name only once it is private and accepts connections.
fn bind(path: &Path) -> io::Result<(UnixListener, u64)> {
    // No longer than the final name, which is known to fit.
    let draft = path.with_file_name(format!(".{}.s", std::process::id()));
    let _ = fs::remove_file(&draft);
    let listener = UnixListener::bind(&draft)?;
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o600))?;
    let inode = fs::metadata(&draft)?.ino();
    fs::rename(&draft, path)?;
    Ok((listener, inode))
}

async fn keep_warm(server: Arc<Server>) {
    if let Ok(connection) = server.pool.connect().await {
        server.pool.put(connection);
        *server.starts_machine.lock().await = false;
        let server = server.clone();
        tokio::task::spawn_blocking(move || server.shares.warm_up());
    }
    loop {
        server.pool.refill().await;
        sleep(TICK).await;
    }
}

async fn collect(server: Arc<Server>) {
    while server.shares.are_possible() {
        sleep(COLLECT_INTERVAL).await;
        let server = server.clone();
        if server.pool.is_connected()
            && let Ok(Err(failure)) = tokio::task::spawn_blocking(move || server.shares.collect()).await
        {
            tracing::debug!(error = failure.message, "unused shares were not removed");
        }
    }
}

impl Server {
    /// Starts the machine if this is the first request after a login. Other requests wait for that.
    pub(super) async fn start_machine_once(&self) {
        let mut starts_machine = self.starts_machine.lock().await;
        if !*starts_machine {
            return;
        }
        *starts_machine = false;
        let (context, name) = (self.context.clone(), self.name.clone());
        let started = tokio::task::spawn_blocking(move || first_start::start(&context, &name)).await;
        if let Ok(Err(failure)) = started {
            self.start_failure.get_or_init(|| format!("\n{}", failure.message));
        }
    }

    /// Resolves once new requests are not this server's business.
    pub(super) async fn retired(&self) {
        let _ = self.is_retired.subscribe().wait_for(|is_retired| *is_retired).await;
    }

    /// A failure as a message for a client.
    pub(super) fn explain(&self, failure: &Failure) -> String {
        let cause = self.start_failure.get().map_or("", String::as_str);
        format!("machine `{}`: {}{cause}", self.name, super::one_line(failure))
    }
}
