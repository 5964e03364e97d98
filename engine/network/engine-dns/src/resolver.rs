//! The engine's handle on the resolver process: finds or starts it, and restarts it when it dies.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use crate::entry::Change;
use crate::{Entry, workstation};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The delay before the resolver process is restarted. It prevents a tight loop if the process dies immediately.
const RESTART_DELAY: Duration = Duration::from_millis(200);

/// A handle to the resolver process, which starts only when a container needs it. Clones share one process.
#[derive(Clone)]
pub struct Resolver {
    /// The directory that contains the resolver's socket.
    directory: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// All current entries, which must be sent again to a new resolver process.
    entries: BTreeMap<String, Entry>,
    connection: Option<Connection>,
}

impl Resolver {
    /// A resolver whose socket is `dns.sock` in `directory`.
    #[must_use]
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, state: Arc::default() }
    }

    /// Starts serving the workstation's names, if this machine runs on a workstation. Blocks until they are served.
    pub fn serve_workstation(&self) -> io::Result<()> {
        if hostos_names::workstation::own_addresses().is_empty() {
            return Ok(());
        }
        let served = self.set(workstation::KEY, Some(Entry::default()));
        served.inspect_err(|_| drop(self.lock().entries.remove(workstation::KEY)))
    }

    /// Sets or removes an entry, and blocks until queries see the change.
    pub fn set(&self, key: &str, entry: Option<Entry>) -> io::Result<()> {
        let mut state = self.lock();
        let old = match &entry {
            Some(entry) => state.entries.insert(key.to_owned(), entry.clone()),
            None => state.entries.remove(key),
        };
        if old == entry {
            return Ok(());
        }
        let send =
            |state: &State| state.connection.as_ref().map_or(Ok(None), |to| to.send(key, entry.clone()));
        let mut reply = match state.connection {
            Some(_) => send(&state),
            None => Err(io::ErrorKind::NotConnected.into()),
        };
        // The first attempt may reach a process that is just exiting.
        for _ in 0..2 {
            reply = reply.or_else(|_| self.connect(&mut state).and_then(|()| send(&state)));
        }
        reply?.map_or(Ok(()), |message| Err(io::Error::other(message)))
    }

    /// Reconnects to the resolver process and sends it all entries. Does nothing if no entry needs a resolver.
    fn connect(&self, state: &mut State) -> io::Result<()> {
        state.connection = None;
        if state.entries.iter().all(|(key, entry)| entry.client.is_none() && key != workstation::KEY) {
            return Ok(());
        }
        let (stream, child) = self.find_or_start()?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let (sender, replies) = mpsc::sync_channel(1);
        let resolver = self.clone();
        let reader = stream.try_clone()?;
        std::thread::Builder::new()
            .name("resolver".into())
            .spawn(move || resolver.supervise(reader, sender, child))?;
        let connection = Connection { stream, replies };
        for (key, entry) in &state.entries {
            if let Some(error) = connection.send(key, Some(entry.clone()))? {
                tracing::warn!(container = %key, %error, "could not serve names");
            }
        }
        state.connection = Some(connection);
        Ok(())
    }

    fn find_or_start(&self) -> io::Result<(UnixStream, Option<Child>)> {
        // The directory's own path may be too long for a socket address.
        let directory = File::open(&self.directory)?;
        let socket = format!("/proc/self/fd/{}/dns.sock", directory.as_raw_fd());
        if let Ok(stream) = UnixStream::connect(&socket) {
            return Ok((stream, None));
        }
        // If a stale socket cannot be removed, binding reports it.
        let _ = std::fs::remove_file(&socket);
        let listener = OwnedFd::from(UnixListener::bind(&socket)?);
        let stream = UnixStream::connect(&socket)?;
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0(crate::PROGRAM)
            .process_group(0)
            .stdin(listener)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok((stream, Some(command.spawn()?)))
    }

    /// Forwards replies until the connection ends, then reconnects if a resolver is still needed.
    fn supervise(&self, reader: UnixStream, replies: mpsc::SyncSender<String>, child: Option<Child>) {
        let _ = BufReader::new(reader).lines().map_while(Result::ok).try_for_each(|line| replies.send(line));
        drop(replies);
        std::thread::sleep(RESTART_DELAY);
        let mut state = self.lock();
        if state.connection.as_ref().is_none_or(Connection::is_closed)
            && let Err(error) = self.connect(&mut state)
        {
            tracing::error!(%error, "could not restart the resolver");
        }
        drop(state);
        if let Some(mut child) = child {
            let _ = child.wait();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Connection {
    stream: UnixStream,
    replies: mpsc::Receiver<String>,
}

impl Connection {
    /// Sends a change. Returns the resolver's error message if the change could not be applied.
    fn send(&self, key: &str, entry: Option<Entry>) -> io::Result<Option<String>> {
        let line = serde_json::to_string(&Change { key: key.to_owned(), entry })? + "\n";
        (&self.stream).write_all(line.as_bytes())?;
        let reply = self.replies.recv_timeout(TIMEOUT);
        let reply = reply.map_err(|_| io::Error::other("the resolver process does not answer"))?;
        Ok(Some(reply).filter(|message| !message.is_empty()))
    }

    fn is_closed(&self) -> bool {
        self.replies.try_recv() == Err(mpsc::TryRecvError::Disconnected)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The supervising thread holds a copy of the socket.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
