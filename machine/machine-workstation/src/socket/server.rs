//! The process behind a machine's socket. It serves until its socket file is removed or replaced. It keeps serving
//! while the machine is stopped, so that clients learn why their requests fail.

use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io, thread};

use connection_limit::Limit;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_control::tasks;
use machine_types::MachineName;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, Notify, watch};
use tokio::task::JoinSet;
use workstation_os::Notifications;

use super::pool::Pool;
use super::shares::Shares;
use super::{chores, first_start, relay};
use crate::autostart;

const MAX_CLIENTS: usize = 4096;
const TICK: Duration = Duration::from_secs(1);

/// The state that all connections share.
pub(super) struct Server {
    pub(super) context: Arc<Context>,
    pub(super) name: MachineName,
    /// Whether the next request starts the machine. The mutex stays locked while the machine starts.
    starts_machine: Mutex<bool>,
    /// Why the machine's automatic start failed. The start is usually triggered by a ping, and clients do not show a
    /// ping's error, so the reason is kept for later requests.
    start_failure: OnceLock<String>,
    pub(super) pool: Pool,
    pub(super) shares: Shares,
    /// A channel that is notified of each request.
    pub(super) requests: watch::Sender<()>,
    is_retired: watch::Sender<bool>,
}

/// Serves a machine's socket. If `at_login` is set, the first request starts the machine, and systemd may have passed
/// the listening socket as standard input.
pub fn run(context: &Context, name: &MachineName, at_login: bool) -> Result<ExitCode, Failure> {
    // The terminal's Ctrl-C is not meant for us. This fails only if a user started us by hand.
    let _ = nix::unistd::setsid();
    autostart::session::stay();
    connection_limit::raise_descriptor_limit();
    let machine = Machine::load(context, name)?;
    let context = Arc::new(context.for_thread());
    let server = Arc::new(Server {
        context: context.clone(),
        name: name.clone(),
        starts_machine: Mutex::new(at_login),
        start_failure: OnceLock::new(),
        pool: Pool::new(context.clone(), name.clone()),
        shares: Shares::new(context.clone(), &machine),
        requests: watch::Sender::new(()),
        is_retired: watch::Sender::new(false),
    });
    let runtime = tasks::runtime()?;
    let path = super::path(&machine.place.dir);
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
    let mut clients = JoinSet::new();
    let mut chores = JoinSet::new();
    chores.spawn(keep_warm(server.clone()));
    chores.spawn(chores::collect_shares(server.clone()));
    let displaced = watch_file(path)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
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
            () = displaced.notified() => {}
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
        }
    }
    // The machine was removed or renamed, or another server took over. Let the requests in progress finish.
    drop((listener, chores));
    server.is_retired.send_replace(true);
    while !is_terminated() && !clients.is_empty() {
        let _ = tokio::time::timeout(TICK, clients.join_next()).await;
    }
    Ok(())
}

/// Starts a thread that sends a notification whenever the socket file may have been removed or replaced. The thread
/// runs until the process ends.
fn watch_file(path: &Path) -> io::Result<Arc<Notify>> {
    let events = Notifications::of_displacement(path);
    let displaced = Arc::new(Notify::new());
    let notifier = displaced.clone();
    thread::Builder::new().name("socket-file".into()).spawn(move || {
        loop {
            if let Ok(events) = &events {
                // An interrupted `poll` just causes an extra check.
                let _ = poll(&mut [PollFd::new(events.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE);
                events.clear();
            } else {
                // Fall back to periodic checks. Editors may have used up this user's inotify watches.
                thread::sleep(TICK);
            }
            notifier.notify_one();
        }
    })?;
    Ok(displaced)
}

/// Returns the socket that systemd passes as standard input.
fn inherited(path: &Path) -> Option<std::os::unix::net::UnixListener> {
    let listener = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    (listener.local_addr().ok()?.as_pathname() == Some(path)).then_some(listener)
}

/// Returns the inode of the socket file that systemd created, or `None` if `rmachine start` has replaced that socket.
/// The two are told apart by their bound address: systemd binds `path` itself, whereas rmachine binds a temporary name.
fn inherited_inode(path: &Path) -> Option<u64> {
    let inode = fs::symlink_metadata(path).ok()?.ino();
    let address = std::os::unix::net::UnixStream::connect(path).ok()?.peer_addr().ok()?;
    (address.as_pathname() == Some(path)).then_some(inode)
}

/// Binds the socket under a temporary name, and gives it its final name only once it is private and accepts
/// connections. Returns the listener and the inode number of the socket file.
fn bind(path: &Path) -> io::Result<(UnixListener, u64)> {
    // The temporary name is no longer than the final name, which is known to fit in a socket address.
    let draft = path.with_file_name(format!(".{}.s", std::process::id()));
    // Remove any stale file with the temporary name. If the file cannot be removed, `bind` reports an error.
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
    chores::keep_spare_connections(&server).await;
}

impl Server {
    /// Starts the machine if this is the first request after a login. Concurrent requests wait until that start has
    /// finished.
    pub(super) async fn start_machine_once(&self) {
        let mut starts_machine = self.starts_machine.lock().await;
        if !*starts_machine {
            return;
        }
        *starts_machine = false;
        let context = self.context.clone();
        let name = self.name.clone();
        let started = tokio::task::spawn_blocking(move || first_start::start(&context, &name)).await;
        if let Ok(Err(failure)) = started {
            self.start_failure.get_or_init(|| format!("\n{}", failure.message));
        }
    }

    /// Resolves once this server should stop accepting requests.
    pub(super) async fn retired(&self) {
        let _ = self.is_retired.subscribe().wait_for(|is_retired| *is_retired).await;
    }

    /// Formats a failure as a message for a client.
    pub(super) fn explain(&self, failure: &Failure) -> String {
        let cause = self.start_failure.get().map_or("", String::as_str);
        format!("machine `{}`: {}{cause}", self.name, failure::one_line(failure))
    }
}
