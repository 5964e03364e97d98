//! The process behind a machine's virtiofs device. The driver starts it with QEMU, in the machine's directory, and it
//! ends with QEMU.
//!
//! The server serves only what the machine's record lists. A command changes the record, then asks the server to read
//! the record again. Only the workstation's user can reach the server's socket.

use std::io::{self, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use hostos_api::shares::{Bind, Order, line, messages};
use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::machine::Machine;
use machine_core::directory::{CHANNEL_SOCKET, DEVICE_SOCKET, Directory};
use machine_directories::{Handled, Server};
use machine_store::Store;
use machine_types::MachineName;
use machine_virtiofs::Reply;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::channel::Channel;
use super::client::{REPLY_LIMIT, Request};
use super::{MOUNT_LIMIT, State, closed};

/// How long to wait for QEMU to listen. QEMU starts at the same time as the server.
const CONNECT_LIMIT: Duration = Duration::from_secs(30);
const CONNECT_INTERVAL: Duration = Duration::from_millis(2);
/// How long to wait for the machine to unmount a share. The share is no longer served even if the wait times out.
const UNMOUNT_LIMIT: Duration = Duration::from_secs(3);
/// How long to wait for the machine to replay the file changes made so far on the workstation, so that the next
/// container does not see stale files.
const SETTLE_LIMIT: Duration = Duration::from_secs(2);
/// The maximum number of concurrent requests. Further requests wait.
const MAX_CLIENTS: usize = 32;

/// Runs the server, until QEMU ends.
pub(super) fn run(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    let failed =
        |error: io::Error| Failure::because(format!("the file server of machine `{name}` failed"), &error);
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned().map_err(failed)?);
    listener.local_addr().map_err(|_| Failure::new("this command is started by `rmachine start`"))?;
    machine_directories::prepare_process();
    let channel = Arc::new(Channel::default());
    let doorbell = Arc::clone(&channel);
    let files = Server::new(move || doorbell.send(Order::Changed)).map_err(failed)?;
    // Start at a random id, because the machine may still have cached the entries of a server that was killed.
    let next_id = (uuid::Uuid::new_v4().as_u128() as u32) >> 1;
    let table = Mutex::new(Table { next_id, ..Table::default() });
    let shares = Arc::new(Shares { name: name.clone(), files: files.clone(), channel, table });
    if let Err(failure) = shares.sync(context.store.root(), 0) {
        eprintln!("{}", failure.message);
    }
    let qemu = connect_to_qemu().map_err(failed)?;
    shares.channel.connect(UnixStream::connect(CHANNEL_SOCKET).map_err(failed)?).map_err(failed)?;
    thread::Builder::new().spawn(move || shares.accept(&listener)).map_err(failed)?;
    machine_virtiofs::serve(&qemu, |request, reply| match files.handle(request, reply) {
        Handled::Done(written) => Reply::Written(written),
        Handled::Later(work) => Reply::Deferred(work),
    })
    .map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Connects to QEMU as soon as it listens. Gives up if the command that started this server has exited, because the
/// server would otherwise connect to the QEMU of a later start, and displace that start's server.
fn connect_to_qemu() -> io::Result<UnixStream> {
    let start = Instant::now();
    loop {
        if has_starter_exited() {
            return Err(io::Error::other("the command that started it was interrupted"));
        }
        match UnixStream::connect(DEVICE_SOCKET) {
            Err(_) if start.elapsed() < CONNECT_LIMIT => thread::sleep(CONNECT_INTERVAL),
            result => return result,
        }
    }
}

/// Returns whether standard output, which is a pipe to the command that started this server, has lost its reader.
fn has_starter_exited() -> bool {
    let stdout = io::stdout();
    let mut pipe = [PollFd::new(stdout.as_fd(), PollFlags::POLLOUT)];
    poll(&mut pipe, PollTimeout::ZERO).is_ok()
        && pipe[0].revents().is_some_and(|events| events.intersects(PollFlags::POLLERR | PollFlags::POLLHUP))
}

struct Shares {
    name: MachineName,
    files: Server,
    channel: Arc<Channel>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    entries: Vec<Entry>,
    /// The shares that the record lists. Each share is paired with the id of the file server entry that serves it, or
    /// with the reason why it has no entry.
    listed: Vec<(Directory, Result<u32, String>)>,
    next_id: u32,
}

/// An entry of the device's root.
struct Entry {
    id: u32,
    share: Directory,
    is_directory: bool,
}

impl Entry {
    /// Returns whether the entry's source has changed from a file to a directory, or the reverse. An entry serves
    /// whatever is at its path, but an existing mount cannot change its kind.
    fn has_changed_kind(&self) -> bool {
        self.share.source.symlink_metadata().is_ok_and(|found| found.is_dir() != self.is_directory)
    }

    fn serves(&self, share: &Directory) -> bool {
        (&self.share.source, &self.share.target, self.share.read_only)
            == (&share.source, &share.target, share.read_only)
    }
}

impl Table {
    fn entry_of(&self, number: u32) -> Option<Result<u32, String>> {
        self.listed.iter().find(|(share, _)| share.number == number).map(|(_, entry)| entry.clone())
    }
}

impl Shares {
    fn accept(&self, listener: &UnixListener) {
        thread::scope(|scope| {
            let mut clients: Vec<thread::ScopedJoinHandle<'_, ()>> = Vec::new();
            for stream in listener.incoming() {
                clients.retain(|client| !client.is_finished());
                if clients.len() >= MAX_CLIENTS {
                    // This wait is bounded, because every answer has a time limit.
                    let _ = clients.remove(0).join();
                }
                // A client that has gone needs no reply.
                let answer =
                    |stream| thread::Builder::new().spawn_scoped(scope, move || drop(self.answer(stream)));
                match stream.and_then(answer) {
                    Ok(client) => clients.push(client),
                    // Out of descriptors or threads, for now.
                    Err(_) => thread::sleep(Duration::from_millis(100)),
                }
            }
        });
    }

    fn answer(&self, mut stream: UnixStream) -> io::Result<()> {
        stream.set_read_timeout(Some(REPLY_LIMIT))?;
        let Some(request) = messages(BufReader::new(&stream)).next() else { return Ok(()) };
        let state = match request {
            Request::State { number } => self.state(number, Duration::ZERO),
            Request::Sync { store, number } => match self.sync(&store, number) {
                Ok(()) => {
                    let state = self.state(number, MOUNT_LIMIT);
                    // The next container to start must not see stale files in the machine's cache.
                    let _ = self.files.settle(SETTLE_LIMIT);
                    state
                }
                Err(failure) => State::Refused(failure.message),
            },
            Request::Prepare => {
                self.channel.send(Order::Prepare);
                State::Connected
            }
        };
        stream.write_all(&line(&state))
    }

    fn state(&self, number: u32, limit: Duration) -> State {
        let entry = self.table().entry_of(number);
        match entry {
            Some(Ok(entry)) => self.channel.wait(entry, limit),
            Some(Err(reason)) => State::Refused(reason),
            None => {
                self.channel.wait(0, limit.min(UNMOUNT_LIMIT));
                State::Off
            }
        }
    }

    /// Serves the shares that the machine's record lists. If mounting the share `number` has failed, makes the machine
    /// try again.
    fn sync(&self, store: &Path, number: u32) -> Result<(), Failure> {
        let mut table = self.table();
        let store =
            store.canonicalize().map_err(|error| Failure::because("the store is not readable", &error))?;
        let closed = closed(&store);
        let store = Store::at(&store)?;
        let mut listed = Machine::in_store(&store, store.load(&self.name)?)?.driver.directories();
        listed.sort_by(|a, b| Path::new(&a.target).cmp(Path::new(&b.target)));
        // Containers go on using a share that a wider one has replaced.
        table.entries.retain(|entry| {
            let is_allowed = |share: &Directory| entry.serves(share) || share.includes(&entry.share, &closed);
            let stays = !entry.has_changed_kind() && listed.iter().any(is_allowed);
            if !stays {
                self.files.remove(entry.id);
            }
            stays
        });
        table.listed.clear();
        let mut binds = Vec::new();
        // The stack of bound shares that enclose the current share. `ids` holds the ids of their entries.
        let mut around = Vec::<Directory>::new();
        let mut ids = Vec::new();
        for share in listed {
            while around.last().is_some_and(|outer| !Path::new(&share.target).starts_with(&outer.target)) {
                around.pop();
                ids.pop();
            }
            let entry = match ids.last() {
                Some(outer) if share.is_redundant(&around, &closed) => Ok(*outer),
                _ => self.serve(&mut table, &share, &closed).inspect(|id| {
                    binds.push(Bind::new(*id, share.target.clone(), share.read_only));
                    around.push(share.clone());
                    ids.push(*id);
                }),
            };
            table.listed.push((share, entry));
        }
        self.channel.order(binds, table.entry_of(number).and_then(Result::ok));
        Ok(())
    }

    /// Returns the id of a share's entry, and adds the entry if it does not exist yet.
    fn serve(&self, table: &mut Table, share: &Directory, closed: &[PathBuf]) -> Result<u32, String> {
        if let Some(entry) = table.entries.iter().find(|entry| entry.serves(share)) {
            return Ok(entry.id);
        }
        let id = table.next_id;
        let failed = |error: io::Error| chain(&error);
        let is_directory = share.source.symlink_metadata().map_err(failed)?.is_dir();
        self.files.add(id, &share.source, share.read_only, closed).map_err(failed)?;
        table.next_id += 1;
        table.entries.push(Entry { id, share: share.clone(), is_directory });
        Ok(id)
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
