//! A session is one process and its streams. The process is either the container's main program or an exec command.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use crate::launch::Ends;
use crate::log::{LogWriter, Stream};
use crate::sys;
use crate::wire::Exit;

/// The maximum number of stdin bytes buffered for a program that does not read.
pub(crate) const STDIN_ROOM: usize = 256 * 1024;
/// The initial capacity of a pipe.
const PIPE: usize = 64 * 1024;
/// The capacity to which a full pipe is enlarged, to reduce context switches between the program and the shim. Pipes do
/// not start this large because the kernel limits each user's total pipe capacity. A user who exceeds that limit gets
/// only tiny new pipes, even in containers.
const LARGE_PIPE: i32 = 512 * 1024;
/// How long to wait for a terminal's remaining output after the program has exited.
const TERMINAL_GRACE: Duration = Duration::from_millis(250);
/// How long an exec session with `Linger::Briefly` waits for output from child processes after its own process has
/// exited. dockerd waits equally long.
const CHILDREN_GRACE: Duration = Duration::from_secs(2);

/// How long a session lasts after its process has exited, if other processes still hold its output open. This applies
/// to sessions without a terminal.
#[derive(Clone, Copy)]
pub(crate) enum Linger {
    No,
    /// The session waits briefly, as with dockerd, so that `docker exec sh -c 'server &'` returns.
    Briefly,
    /// The session waits until its output is closed, as with containerd.
    UntilClosed,
}

pub(crate) struct Session {
    /// The exec session's ID, or empty for the container's own program.
    pub id: String,
    pub pid: i32,
    ends: Ends,
    stdin_queue: VecDeque<u8>,
    stdin_ending: bool,
    /// Close stdin when the client that attached it leaves.
    pub stdin_once: bool,
    log: Option<LogWriter>,
    /// Whether each output pipe has been enlarged, indexed by stream.
    enlarged: [bool; 2],
    ended: Option<(i32, Instant)>,
    pub linger: Linger,
    /// Whether the process group still has members. Once the group is empty, its ID may be reused by unrelated
    /// processes.
    has_group: bool,
    pub exit: Option<Exit>,
}

/// The result of reading a stream.
pub(crate) enum Output {
    Bytes(usize),
    /// No data is available yet.
    Empty,
    /// The stream has ended.
    Closed,
}

impl Session {
    pub(crate) fn new(id: String, pid: i32, ends: Ends, log: Option<LogWriter>, stdin_once: bool) -> Self {
        Self {
            id,
            pid,
            ends,
            stdin_queue: VecDeque::new(),
            stdin_ending: false,
            stdin_once,
            log,
            enlarged: [false; 2],
            ended: None,
            linger: Linger::No,
            has_group: true,
            exit: None,
        }
    }

    /// Returns the descriptors to read from now.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = (Stream, &OwnedFd)> {
        let first = self.ends.master.as_ref().or(self.ends.stdout.as_ref()).map(|fd| (Stream::Stdout, fd));
        let second = self.ends.stderr.as_ref().map(|fd| (Stream::Stderr, fd));
        first.into_iter().chain(second)
    }

    /// Returns the stdin descriptor if input is queued for it.
    pub(crate) fn stdin_wanted(&self) -> Option<&OwnedFd> {
        if self.stdin_queue.is_empty() {
            None
        } else {
            self.ends.master.as_ref().or(self.ends.stdin.as_ref())
        }
    }

    pub(crate) fn stdin_full(&self) -> bool {
        self.stdin_queue.len() >= STDIN_ROOM
    }

    pub(crate) fn push_stdin(&mut self, bytes: &[u8]) {
        if self.ends.master.is_some() || self.ends.stdin.is_some() {
            self.stdin_queue.extend(bytes);
            self.flush_stdin();
        }
    }

    /// Closes stdin once the queued input is written. A terminal is not closed.
    pub(crate) fn end_stdin(&mut self) {
        self.stdin_ending = true;
        self.flush_stdin();
    }

    pub(crate) fn flush_stdin(&mut self) {
        while let Some(fd) = self.stdin_wanted() {
            let (front, _) = self.stdin_queue.as_slices();
            match sys::write(fd.as_fd(), front) {
                Ok(written) => drop(self.stdin_queue.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The program closed its stdin: what is left has no reader.
                Err(_) => {
                    self.stdin_queue.clear();
                    self.ends.stdin = None;
                }
            }
        }
        if self.stdin_ending {
            self.ends.stdin = None;
        }
    }

    /// Reads once from a stream, and copies the data to the log.
    pub(crate) fn read(&mut self, stream: Stream, buffer: &mut [u8]) -> Output {
        let Some(fd) = (match stream {
            Stream::Stdout => self.ends.master.as_ref().or(self.ends.stdout.as_ref()),
            Stream::Stderr => self.ends.stderr.as_ref(),
        }) else {
            return Output::Closed;
        };
        match sys::read(fd.as_fd(), buffer) {
            Ok(0) => self.close(stream),
            Ok(length) => {
                if length >= PIPE && !std::mem::replace(&mut self.enlarged[stream as usize], true) {
                    sys::enlarge_pipe(fd.as_fd(), LARGE_PIPE);
                }
                if let Some(log) = &mut self.log {
                    log.write(stream, &buffer[..length]);
                }
                Output::Bytes(length)
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                Output::Empty
            }
            // A terminal whose other side is gone says EIO.
            Err(_) => self.close(stream),
        }
    }

    fn close(&mut self, stream: Stream) -> Output {
        match stream {
            Stream::Stdout => {
                self.ends.stdout = None;
                self.ends.master = None;
            }
            Stream::Stderr => self.ends.stderr = None,
        }
        if let Some(log) = &mut self.log {
            log.finish(stream);
        }
        Output::Closed
    }

    /// Records the wait status of the reaped process.
    pub(crate) fn reaped(&mut self, status: i32) {
        self.ended.get_or_insert((status, Instant::now()));
        self.ends.slave = None;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.ended.is_none()
    }

    pub(crate) fn wait_status(&self) -> Option<i32> {
        self.ended.map(|(status, _)| status)
    }

    /// Returns whether the session's process has exited while other processes still hold its output open.
    pub(crate) fn is_lingering(&self) -> bool {
        let Some((_, ended_at)) = self.ended else { return false };
        let has_open_pipe = self.ends.stdout.is_some() || self.ends.stderr.is_some();
        match self.linger {
            Linger::No => false,
            Linger::Briefly => has_open_pipe && ended_at.elapsed() < CHILDREN_GRACE,
            Linger::UntilClosed => has_open_pipe,
        }
    }

    /// Updates `has_group` by checking whether the process group still has members. Call this often between the exit of
    /// the process and the end of the session.
    pub(crate) fn check_group(&mut self) {
        self.has_group = self.has_group && sys::kill(-self.pid, 0).is_ok();
    }

    /// Returns whether an output stream that has no data can be treated as finished. This is true once the process has
    /// exited. If the session has a terminal, [`TERMINAL_GRACE`] must also have passed since the exit.
    pub(crate) fn drained_when_empty(&self) -> bool {
        self.ended.is_some_and(|(_, at)| self.ends.master.is_none() || at.elapsed() > TERMINAL_GRACE)
    }

    /// Closes all streams and records the final exit status.
    pub(crate) fn conclude(&mut self, exit: Exit) {
        self.close(Stream::Stdout);
        self.close(Stream::Stderr);
        self.ends = Ends::default();
        self.stdin_queue = VecDeque::new();
        self.has_group = false;
        self.exit = Some(exit);
    }

    pub(crate) fn resize(&self, rows: u16, columns: u16) -> io::Result<()> {
        match &self.ends.master {
            Some(master) => sys::set_window_size(master.as_fd(), rows, columns),
            None => Ok(()),
        }
    }

    /// Signals the process. Its PID cannot have been reused, because only the shim reaps it.
    pub(crate) fn signal(&self, signal: i32) -> io::Result<()> {
        if self.is_running() {
            sys::kill(self.pid, signal)
        } else {
            Err(io::Error::from_raw_os_error(libc::ESRCH))
        }
    }

    /// Kills the process and the process group that it leads.
    pub(crate) fn kill_group(&mut self) -> io::Result<()> {
        self.linger = Linger::No;
        if self.is_running() {
            return crate::process_group::kill(self.pid);
        }
        if self.has_group { sys::kill(-self.pid, libc::SIGKILL) } else { Ok(()) }
    }

    pub(crate) fn reopen_log(&mut self) -> io::Result<()> {
        self.log.as_mut().map_or(Ok(()), LogWriter::reopen)
    }
}
