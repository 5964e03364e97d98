//! Copies the output of processes to the journal. Each command has its own pipe, so that every line has the right PID,
//! even after the command has exited.

use std::collections::HashMap;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd, RawFd};

use unit_file::UnitName;
use units_core::config::exec::ExecConfig;

use crate::journal::Transport;
use crate::log::Log;
use crate::poll::{Poller, Source};
use crate::spawn::pipe;

/// The pipes of all processes.
#[derive(Debug, Default)]
pub(crate) struct Captures {
    captures: HashMap<RawFd, Capture>,
    pending: Vec<Capture>,
}

#[derive(Debug)]
struct Capture {
    fd: OwnedFd,
    unit: UnitName,
    pid: u32,
    identifier: String,
    level: u8,
    max_level: u8,
    prefixed: bool,
    console: bool,
    line: Vec<u8>,
}

/// The length in bytes at which an unfinished line is cut. The line can first grow past this length by up to the size
/// of one read.
const LONGEST_LINE: usize = 48 * 1024;
/// The number of bytes to read from one process before serving the other processes.
const TURN: usize = 64 * 1024;

impl Captures {
    /// Creates an output pipe and returns its write end. Reading starts with the next [`Captures::adopt`]. If `exec` is
    /// `None`, the pipe is for a helper process of the supervisor, which writes only errors.
    pub(crate) fn open(
        &mut self,
        unit: &UnitName,
        identifier: &str,
        exec: Option<&ExecConfig>,
        console: bool,
    ) -> Option<OwnedFd> {
        let (read, write) = pipe().ok()?;
        self.pending.push(Capture {
            fd: read,
            unit: unit.clone(),
            pid: 0,
            identifier: identifier.to_owned(),
            level: exec.map_or(3, |exec| exec.log_level),
            max_level: exec.map_or(7, |exec| exec.log_level_max),
            prefixed: exec.is_none_or(|exec| exec.log_level_prefix),
            console,
            line: Vec::new(),
        });
        Some(write)
    }

    /// Assigns the newly created pipes to the process that was just started. If no process was started, closes the
    /// pipes.
    pub(crate) fn adopt(&mut self, pid: Option<&i32>, poller: &mut Poller) {
        for mut capture in std::mem::take(&mut self.pending) {
            let Some(pid) = pid else { continue };
            capture.pid = pid.unsigned_abs();
            if poller.add(&capture.fd, Source::Capture).is_ok() {
                self.captures.insert(capture.fd.as_raw_fd(), capture);
            }
        }
    }

    pub(crate) fn drain(&mut self, pid: i32, poller: &mut Poller, log: &mut Log) {
        let pid = u32::try_from(pid).unwrap_or(0);
        let fds: Vec<_> =
            self.captures.iter().filter(|(_, capture)| capture.pid == pid).map(|(fd, _)| *fd).collect();
        for fd in fds {
            self.read(fd, poller, log);
        }
    }

    pub(crate) fn read(&mut self, fd: RawFd, poller: &mut Poller, log: &mut Log) {
        let Some(mut capture) = self.captures.remove(&fd) else { return };
        let mut buffer = [0; 8192];
        let mut total = 0;
        let open = loop {
            match nix::unistd::read(&capture.fd, &mut buffer) {
                Ok(0) => break false,
                Ok(count) => {
                    capture.take_output(log, &buffer[..count]);
                    total += count;
                    if total >= TURN {
                        break true;
                    }
                }
                Err(nix::Error::EINTR) => {}
                Err(nix::Error::EAGAIN) => break true,
                Err(_) => break false,
            }
        };
        if open {
            self.captures.insert(fd, capture);
        } else {
            let rest = std::mem::take(&mut capture.line);
            if !rest.is_empty() {
                capture.write_line(log, &rest);
            }
            poller.remove(capture.fd.as_fd());
        }
    }
}

impl Capture {
    fn take_output(&mut self, log: &mut Log, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(piece);
            let whole = self.line.ends_with(b"\n");
            if whole {
                self.line.pop();
            }
            if whole || self.line.len() >= LONGEST_LINE {
                let line = std::mem::take(&mut self.line);
                self.write_line(log, &line);
            }
        }
    }

    fn write_line(&self, log: &mut Log, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        let text = text.trim_end_matches(['\r', '\0']);
        if text.is_empty() {
            return;
        }
        let own = if self.prefixed { level_prefix(text) } else { None };
        let (priority, text) = own.unwrap_or((self.level, text));
        if priority > self.max_level {
            return;
        }
        if self.console {
            log.show_output(&self.identifier, text);
        }
        log.append(Transport::Stdout, self.pid, self.unit.as_str(), &self.identifier, priority, text);
    }
}

/// Splits a line such as `<3>text` into its log level and its text.
fn level_prefix(text: &str) -> Option<(u8, &str)> {
    let (number, rest) = text.strip_prefix('<')?.split_once('>')?;
    let number: u8 = number.parse().ok()?;
    Some((number & 7, rest))
}
