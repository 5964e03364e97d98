//! One virtio-serial port as a stream of bytes. Only one program can have the port open at a time, and the port reports
//! when no peer is connected at its other end.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use hostos_api::directories::{LARGEST_MESSAGE, MAGIC, Mount, PADDING};
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// A port with a read buffer.
pub(crate) struct Port {
    file: File,
    /// The read buffer. The unconsumed bytes are between `start` and `end`.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Port {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let flags = (OFlag::O_NONBLOCK | OFlag::O_CLOEXEC).bits();
        let file = OpenOptions::new().read(true).write(true).custom_flags(flags).open(path)?;
        Ok(Self { file, buffer: vec![0; 2 * LARGEST_MESSAGE], start: 0, end: 0 })
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// Begins a session with the workstation, and returns the directory to mount.
    pub(crate) fn greet(&mut self) -> io::Result<Mount> {
        let mut name = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut name)?;
        self.write_all(&[&vec![0; PADDING][..], &MAGIC, &name].concat())?;
        // Answers to the last session may still come first.
        let answer = [MAGIC, name].concat();
        let end = loop {
            if let Some(at) = self.unread().windows(answer.len()).position(|bytes| bytes == answer) {
                break at + answer.len();
            }
            self.start = self.end.saturating_sub(answer.len()).max(self.start);
            self.read_more()?;
        };
        self.start += end;
        while self.unread().len() < 4 {
            self.read_more()?;
        }
        let length = first_u32(self.unread()) as usize;
        if length > LARGEST_MESSAGE {
            return Err(io::Error::from(ErrorKind::InvalidData));
        }
        while self.unread().len() < 4 + length {
            self.read_more()?;
        }
        let mount = serde_json::from_slice(&self.unread()[4..4 + length])?;
        self.start += 4 + length;
        Ok(mount)
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Takes the next message from the buffer, if the message is complete.
    pub(crate) fn message(&mut self) -> io::Result<Option<&[u8]>> {
        if self.unread().len() < 16 {
            return Ok(None);
        }
        let length = first_u32(self.unread()) as usize;
        if !(16..=LARGEST_MESSAGE).contains(&length) {
            return Err(io::Error::new(ErrorKind::InvalidData, "the workstation sent no message"));
        }
        if self.unread().len() < length {
            return Ok(None);
        }
        self.start += length;
        Ok(Some(&self.buffer[self.start - length..self.start]))
    }

    /// Waits for more bytes. Fails once the peer is gone.
    fn read_more(&mut self) -> io::Result<()> {
        while self.read()? == 0 {
            wait(self.fd(), PollFlags::POLLIN)?;
        }
        Ok(())
    }

    /// Reads the bytes that are available.
    pub(crate) fn read(&mut self) -> io::Result<usize> {
        // No message is longer than half of the buffer.
        if self.start == self.end || self.start >= LARGEST_MESSAGE {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        match self.file.read(&mut self.buffer[self.end..]) {
            Ok(0) => Err(io::Error::from(ErrorKind::UnexpectedEof)),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(0),
            result => {
                self.end += *result.as_ref().unwrap_or(&0);
                result
            }
        }
    }

    /// Writes as many bytes as the port has room for.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.file.write(bytes) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(0),
            result => result,
        }
    }

    pub(crate) fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = self.write(bytes)?;
            bytes = &bytes[written..];
            if written == 0 {
                wait(self.fd(), PollFlags::POLLOUT)?;
            }
        }
        Ok(())
    }
}

/// Waits until a port is ready. Fails if no peer is connected.
fn wait(fd: BorrowedFd<'_>, wanted: PollFlags) -> io::Result<()> {
    let mut fds = [PollFd::new(fd, wanted)];
    poll(&mut fds, PollTimeout::NONE)?;
    let events = fds[0].revents().unwrap_or(PollFlags::empty());
    if events.intersects(PollFlags::POLLHUP | PollFlags::POLLERR) && !events.contains(PollFlags::POLLIN) {
        return Err(io::Error::from(ErrorKind::NotConnected));
    }
    Ok(())
}

fn first_u32(bytes: &[u8]) -> u32 {
    bytes.first_chunk().copied().map_or(0, u32::from_le_bytes)
}
