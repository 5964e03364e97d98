//! The input of `read` and `mapfile`. The descriptor is left just after the consumed bytes, so that the next command
//! can read the rest.

use std::io::ErrorKind;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use shell_core::{Bytes, Error};

use super::Flags;
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys::{self, fd};

pub(super) struct Stream {
    pub(super) fd: RawFd,
    pub(super) delimiter: u8,
    /// Whether more than one byte may be read at a time. This is safe for a file, where the stream can seek back. For a
    /// pipe, it is safe only if the caller consumes all input.
    pub(super) reads_ahead: bool,
    pub(super) deadline: Option<Instant>,
    pub(super) has_timed_out: bool,
    pub(super) buffer: Bytes,
    used: usize,
}

impl Stream {
    /// Opens the stream with the descriptor from `-u` and the delimiter from `-d`.
    pub(super) fn open(shell: &mut Shell, flags: &Flags) -> Result<Self, Error> {
        let fd = flags.number(b'u')?.unwrap_or(0);
        if flags.has(b'u') && !shell.descriptors.is_open(fd) {
            return Err(Error::new(format!("{fd}: invalid file descriptor")));
        }
        let delimiter = flags.value(b'd').map_or(b'\n', |text| text.first().copied().unwrap_or(0));
        Ok(Self {
            fd,
            delimiter,
            reads_ahead: fd::is_regular_file(fd),
            deadline: None,
            has_timed_out: false,
            buffer: Bytes::new(),
            used: 0,
        })
    }

    /// Returns the next byte, or `None` at the end of input or after the deadline. Traps run during the wait.
    pub(super) fn next(&mut self, shell: &mut Shell) -> Outcome<Option<u8>> {
        while self.used == self.buffer.len() {
            shell.handle_signals()?;
            match self.fill() {
                Ok(0) => return Ok(None),
                Err(error) if error.kind() != ErrorKind::Interrupted => {
                    return Err(sys::error("read error", error).into());
                }
                _ => {}
            }
        }
        self.used += 1;
        Ok(Some(self.buffer[self.used - 1]))
    }

    fn fill(&mut self) -> std::io::Result<usize> {
        self.buffer.clear();
        self.used = 0;
        if let Some(deadline) = self.deadline {
            let left = deadline.saturating_duration_since(Instant::now());
            self.has_timed_out = left.is_zero() || !fd::is_readable(self.fd, left)?;
        }
        while !self.has_timed_out {
            match fd::read_once(self.fd, &mut self.buffer, if self.reads_ahead { 4096 } else { 1 }) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    _ = fd::is_readable(self.fd, Duration::MAX)?
                }
                count => return count,
            }
        }
        Ok(0)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.used < self.buffer.len() {
            // Some files in /proc are not seekable, so the unused bytes cannot be left for the next reader.
            let _ = fd::seek_back(self.fd, self.buffer.len() - self.used);
        }
    }
}
