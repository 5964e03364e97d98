//! Copies the output of units with `journal+console` to each of the kernel's consoles. `/dev/console` is not used,
//! because it reaches only the screen or only the serial port.
//!
//! A separate thread does the writing, because a terminal can be slow or stopped, and the supervisor must not wait for
//! it.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

const WAITING_LINES: usize = 256;

pub(crate) struct Consoles {
    /// The directory that has `dev` and `sys`.
    root: PathBuf,
    /// The queue to the writer thread. The thread starts with the first line, and exits when the queue is dropped.
    queue: Option<SyncSender<String>>,
}

impl Consoles {
    pub(crate) fn below(root: &Path) -> Self {
        Self { root: root.to_owned(), queue: None }
    }

    pub(crate) fn write(&mut self, line: String) {
        if self.queue.is_none() {
            self.queue =
                self.start().inspect_err(|error| tracing::debug!(%error, "no thread for the console")).ok();
        }
        if let Some(queue) = &self.queue {
            // A line that finds no room still goes to the journal.
            let _ = queue.try_send(line);
        }
    }

    fn start(&self) -> io::Result<SyncSender<String>> {
        let (queue, lines) = sync_channel::<String>(WAITING_LINES);
        let root = self.root.clone();
        let copy = move || lines.iter().for_each(|line| write_to_all(&root, &line));
        std::thread::Builder::new().name("console".into()).spawn(copy)?;
        Ok(queue)
    }
}

/// Writes a line to every console. Reopens the terminals each time, because a logout hangs them up.
fn write_to_all(root: &Path, line: &str) {
    let active = std::fs::read_to_string(root.join("sys/class/tty/console/active"));
    for name in active.as_deref().unwrap_or("console").split_whitespace() {
        if let Err(error) = write_to(&root.join("dev").join(name), line) {
            tracing::debug!(console = name, %error, "line not written");
        }
    }
}

fn write_to(path: &Path, line: &str) -> io::Result<()> {
    // Opening must not wait for a serial line's carrier, but writing waits for room.
    let mut terminal =
        File::options().write(true).custom_flags(libc::O_NOCTTY | libc::O_NONBLOCK).open(path)?;
    nix::fcntl::fcntl(&terminal, nix::fcntl::F_SETFL(nix::fcntl::OFlag::O_APPEND))?;
    terminal.write_all(line.as_bytes())
}
