//! The resolver process: applies the engine's changes and serves each container.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine_net::dual_stack::{DnsServer, Names, Netns, Reverse};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::directory::Directory;
use crate::entry::Change;
use crate::workstation;

/// The interval between checks for orphaned containers that have exited.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How long the process waits for a new container after its last container has gone. If none arrives, the process
/// exits.
const LINGER: Duration = Duration::from_secs(5);

/// Runs the resolver process. Its standard input is the listening socket.
pub fn run(_args: Vec<OsString>) -> ExitCode {
    // This process is started as /proc/self/exe, so it would otherwise be listed as "exe".
    let _ = rustix::thread::set_name(c"engine-dns");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(Process::default().serve())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!(
                "error: could not serve names: {error}\nhint: only the engine starts {}",
                crate::PROGRAM
            );
            ExitCode::FAILURE
        }
    }
}

#[derive(Default)]
struct Process {
    directory: Arc<Mutex<Directory>>,
    containers: BTreeMap<String, Served>,
    workstation: Option<workstation::Served>,
}

/// The resolver's sockets in one container.
struct Served {
    _server: DnsServer,
    /// The inode of the container's network namespace.
    namespace: u64,
    /// Whether the engine that added this container has disconnected, and so will not report the container's exit.
    orphaned: bool,
}

impl Process {
    async fn serve(mut self) -> io::Result<()> {
        let listener = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
        // This fails unless stdin is a socket.
        listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        loop {
            if let Ok(accepted) = self.wait(SWEEP_INTERVAL, listener.accept()).await {
                // A broken connection means that the engine died. That is not an error: this process exists to outlive
                // the engine.
                let _ = self.follow(accepted?.0).await;
                self.containers.values_mut().for_each(|served| served.orphaned = true);
            }
            self.sweep();
            if self.is_idle() {
                return Ok(());
            }
        }
    }

    /// Applies an engine's changes until it disconnects or has no containers left.
    async fn follow(&mut self, mut engine: UnixStream) -> io::Result<()> {
        if engine.peer_cred()?.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let (reader, mut writer) = engine.split();
        let mut lines = BufReader::new(reader).lines();
        loop {
            match self.wait(LINGER, lines.next_line()).await {
                Ok(line) => {
                    let Some(line) = line? else { return Ok(()) };
                    let error = self.apply(&line).err().map(|error| error.to_string()).unwrap_or_default();
                    // Lets a dropped server close its sockets before the engine goes on.
                    tokio::task::yield_now().await;
                    writer.write_all((error.replace('\n', " ") + "\n").as_bytes()).await?;
                }
                Err(_) if self.is_idle() => return Ok(()),
                Err(_) => self.sweep(),
            }
        }
    }

    /// Waits for `event`, normally without a timeout. If the process is idle or has orphaned containers, the wait ends
    /// after `limit`, so that the caller can end the process or check whether those containers have exited.
    async fn wait<T>(&self, limit: Duration, event: impl Future<Output = T>) -> Result<T, Elapsed> {
        if self.is_idle() || self.has_orphans() { timeout(limit, event).await } else { Ok(event.await) }
    }

    fn has_orphans(&self) -> bool {
        self.containers.values().any(|served| served.orphaned)
    }

    fn is_idle(&self) -> bool {
        self.containers.is_empty() && self.workstation.is_none()
    }

    fn apply(&mut self, line: &str) -> io::Result<()> {
        let Change { key, entry } = serde_json::from_str(line)?;
        if key == workstation::KEY && entry.is_some() && self.workstation.is_none() {
            self.workstation = Some(workstation::serve()?);
        }
        match entry.as_ref().and_then(|entry| entry.client.as_ref()) {
            Some(client) => self.listen(&key, &client.namespace)?,
            None => drop(self.containers.remove(&key)),
        }
        lock(&self.directory).set(&key, entry);
        Ok(())
    }

    fn listen(&mut self, key: &str, path: &Path) -> io::Result<()> {
        let namespace = path.metadata()?.ino();
        if let Some(served) = self.containers.get_mut(key).filter(|served| served.namespace == namespace) {
            served.orphaned = false;
            return Ok(());
        }
        let view = View { directory: self.directory.clone(), key: key.to_owned() };
        let server = DnsServer::start(&Netns::open(path).map_err(io::Error::other)?, Arc::new(view))?;
        self.containers.insert(key.to_owned(), Served { _server: server, namespace, orphaned: false });
        Ok(())
    }

    /// Forgets orphaned containers in whose namespace no process is left.
    fn sweep(&mut self) {
        if !self.has_orphans() {
            return;
        }
        let Ok(processes) = std::fs::read_dir("/proc") else { return };
        let namespaces =
            processes.flatten().filter_map(|process| process.path().join("ns/net").metadata().ok());
        let used: BTreeSet<u64> = namespaces.map(|namespace| namespace.ino()).collect();
        for (key, _) in
            self.containers.extract_if(.., |_, served| served.orphaned && !used.contains(&served.namespace))
        {
            lock(&self.directory).set(&key, None);
        }
    }
}

fn lock(directory: &Mutex<Directory>) -> MutexGuard<'_, Directory> {
    directory.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One container's view of the DNS entries in the `Directory`.
struct View {
    directory: Arc<Mutex<Directory>>,
    key: String,
}

impl Names for View {
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        let directory = lock(&self.directory);
        let mut addresses = directory.addresses(directory.client(&self.key)?, name)?;
        // Most clients take the first address, so a random order spreads them.
        let random = RandomState::new();
        addresses.sort_by_cached_key(|address| random.hash_one(address));
        Some(addresses)
    }

    fn name_of(&self, address: IpAddr) -> Reverse {
        let directory = lock(&self.directory);
        directory.client(&self.key).map_or(Reverse::Foreign, |client| directory.name_of(client, address))
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        lock(&self.directory).client(&self.key).map(|client| client.upstreams.clone()).unwrap_or_default()
    }

    fn named_servers(&self) -> Vec<IpAddr> {
        lock(&self.directory).client(&self.key).map(|client| client.named_servers.clone()).unwrap_or_default()
    }
}
