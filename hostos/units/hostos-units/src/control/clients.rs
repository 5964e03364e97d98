//! The connections of the control socket: their buffers, subscriptions, and the jobs that they wait for.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use units_api::{Answer, JobState, LONGEST_LINE, UnitState};
use units_core::JobId;

use super::rights::Rights;
use crate::poll::{Poller, Source};

/// The maximum number of connected clients.
const MAX_CLIENTS: usize = 256;

/// The maximum number of read-only clients, so that they cannot lock administrators out.
const MAX_READERS: usize = 64;

#[derive(Debug)]
pub(crate) struct Control {
    listener: UnixListener,
    clients: HashMap<RawFd, Client>,
    waiters: Vec<Waiter>,
}

#[derive(Debug)]
struct Client {
    stream: UnixStream,
    rights: Rights,
    input: Vec<u8>,
    output: Vec<u8>,
    subscribed: bool,
}

/// A request that is answered when its jobs have ended.
#[derive(Debug)]
struct Waiter {
    client: RawFd,
    request: u64,
    jobs: BTreeMap<JobId, Option<JobState>>,
}

impl Control {
    pub(crate) fn bind(path: &Path) -> io::Result<Self> {
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let _ = std::fs::remove_file(path);
        let listener = UnixListener::bind(path)?;
        // Every user may connect; what a client may do is decided for each.
        std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o666))?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, clients: HashMap::new(), waiters: Vec::new() })
    }

    pub(crate) fn accept_clients(&mut self, poller: &mut Poller, admin_groups: &[String]) {
        while let Ok((stream, _)) = self.listener.accept() {
            let rights = Rights::of(&stream, admin_groups);
            let clients = self.clients.values();
            let readers = clients.filter(|client| client.rights == Rights::Read).count();
            let full = self.clients.len() >= MAX_CLIENTS || rights == Rights::Read && readers >= MAX_READERS;
            if full
                || stream.set_nonblocking(true).is_err()
                || poller.add(&stream, Source::Connection).is_err()
            {
                continue;
            }
            let client = Client { stream, rights, input: Vec::new(), output: Vec::new(), subscribed: false };
            self.clients.insert(client.stream.as_raw_fd(), client);
        }
    }

    /// Returns the complete lines that a client has sent, and whether its connection stays open.
    pub(super) fn receive(&mut self, fd: RawFd) -> (Vec<Vec<u8>>, bool) {
        let Some(client) = self.clients.get_mut(&fd) else { return (Vec::new(), false) };
        let mut open = client.flush().is_ok();
        let mut buffer = [0; 16 * 1024];
        loop {
            match client.stream.read(&mut buffer) {
                Ok(0) => {
                    open = false;
                    break;
                }
                Ok(count) => client.input.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    open &= error.kind() == io::ErrorKind::WouldBlock;
                    break;
                }
            }
            if client.input.len() > LONGEST_LINE {
                break;
            }
        }
        let lines = client.take_lines();
        (lines, open && client.input.len() <= LONGEST_LINE)
    }

    pub(super) fn rights(&self, fd: RawFd) -> Rights {
        self.clients.get(&fd).map_or(Rights::Read, |client| client.rights)
    }

    pub(super) fn subscribe(&mut self, fd: RawFd) {
        if let Some(client) = self.clients.get_mut(&fd) {
            client.subscribed = true;
        }
    }

    pub(super) fn drop_client(&mut self, poller: &mut Poller, fd: RawFd) {
        if let Some(client) = self.clients.remove(&fd) {
            poller.remove(client.stream.as_fd());
        }
        self.waiters.retain(|waiter| waiter.client != fd);
    }

    pub(super) fn answer(&mut self, poller: &mut Poller, fd: RawFd, answer: &Answer) {
        let Some(client) = self.clients.get_mut(&fd) else { return };
        let Ok(mut line) = serde_json::to_vec(answer) else { return };
        line.push(b'\n');
        client.output.extend_from_slice(&line);
        let broken = client.flush().is_err();
        // A client that does not read its responses is disconnected.
        if broken || client.output.len() > 2 * LONGEST_LINE {
            return self.drop_client(poller, fd);
        }
        let waiting = !client.output.is_empty();
        poller.want_write(client.stream.as_fd(), waiting);
    }

    /// Answers the request when all of these jobs have ended.
    pub(super) fn wait_for(&mut self, client: RawFd, request: u64, jobs: Vec<JobId>) {
        let jobs = jobs.into_iter().map(|job| (job, None)).collect();
        self.waiters.push(Waiter { client, request, jobs });
    }

    pub(crate) fn job_ended(&mut self, poller: &mut Poller, job: JobId, state: &JobState) {
        for waiter in &mut self.waiters {
            if let Some(result) = waiter.jobs.get_mut(&job) {
                *result = Some(state.clone());
            }
        }
        let (done, waiting) = std::mem::take(&mut self.waiters)
            .into_iter()
            .partition(|waiter| waiter.jobs.values().all(Option::is_some));
        self.waiters = waiting;
        for waiter in done {
            let jobs = waiter.jobs.into_values().flatten().collect();
            self.answer(
                poller,
                waiter.client,
                &Answer { id: waiter.request, jobs: Some(jobs), ..Answer::default() },
            );
        }
    }

    pub(crate) fn notify_subscribers(&mut self, poller: &mut Poller, state: &UnitState) {
        let subscribed: Vec<_> =
            self.clients.iter().filter(|(_, client)| client.subscribed).map(|(fd, _)| *fd).collect();
        for fd in subscribed {
            self.answer(poller, fd, &Answer { event: Some(state.clone()), ..Answer::default() });
        }
    }

    /// Sends the pending responses before the supervisor exits.
    pub(crate) fn flush_clients(&mut self, poller: &mut Poller) {
        for waiter in std::mem::take(&mut self.waiters) {
            let jobs = waiter.jobs.into_values().flatten().collect();
            self.answer(
                poller,
                waiter.client,
                &Answer { id: waiter.request, jobs: Some(jobs), ..Answer::default() },
            );
        }
    }
}

impl AsFd for Control {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}

impl Client {
    fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn take_lines(&mut self) -> Vec<Vec<u8>> {
        let Some(end) = self.input.iter().rposition(|byte| *byte == b'\n') else { return Vec::new() };
        let rest = self.input.split_off(end + 1);
        let whole = std::mem::replace(&mut self.input, rest);
        whole.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(<[u8]>::to_vec).collect()
    }
}
