//! The vhost-user messages by which QEMU hands over a device's queues.
//!
//! No protocol extension is offered, so the only state is what QEMU repeats whenever the machine resumes. A new back
//! end can therefore take over from one that was killed.

use std::fs::File;
use std::io::{self, ErrorKind, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::unix::net::UnixStream;

use rustix::io::retry_on_intr;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

pub(crate) const GET_FEATURES: u32 = 1;
pub(crate) const SET_FEATURES: u32 = 2;
pub(crate) const SET_OWNER: u32 = 3;
pub(crate) const RESET_OWNER: u32 = 4;
pub(crate) const SET_MEM_TABLE: u32 = 5;
pub(crate) const SET_VRING_NUM: u32 = 8;
pub(crate) const SET_VRING_ADDR: u32 = 9;
pub(crate) const SET_VRING_BASE: u32 = 10;
pub(crate) const GET_VRING_BASE: u32 = 11;
pub(crate) const SET_VRING_KICK: u32 = 12;
pub(crate) const SET_VRING_CALL: u32 = 13;
pub(crate) const SET_VRING_ERR: u32 = 14;
pub(crate) const GET_PROTOCOL_FEATURES: u32 = 15;
pub(crate) const SET_PROTOCOL_FEATURES: u32 = 16;
pub(crate) const SET_VRING_ENABLE: u32 = 18;

/// The size of a message's header: the request, the flags and the payload's size.
const HEADER: usize = 12;
/// Flags: version 1, and "this is a reply".
const REPLY_FLAGS: u32 = 0b101;
/// The maximum number of descriptors in a message. The base protocol allows this many memory regions, each with a
/// descriptor.
const MAX_FILES: usize = 8;
const MAX_PAYLOAD: usize = 4096;

/// One request of QEMU's.
pub(crate) struct Message {
    pub(crate) request: u32,
    payload: Vec<u8>,
    pub(crate) files: Vec<File>,
}

impl Message {
    /// The next message, or `None` once QEMU has ended.
    pub(crate) fn read(mut stream: &UnixStream) -> io::Result<Option<Self>> {
        let mut header = [0; HEADER];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FILES))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let received = retry_on_intr(|| {
            recvmsg(stream, &mut [IoSliceMut::new(&mut header)], &mut control, RecvFlags::CMSG_CLOEXEC)
        });
        let count = match received {
            Err(rustix::io::Errno::CONNRESET) => 0,
            result => result?.bytes,
        };
        if count == 0 {
            return Ok(None);
        }
        let mut files = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(fds) = message {
                files.extend(fds.map(File::from));
            }
        }
        stream.read_exact(&mut header[count..])?;
        let size = u32::from_ne_bytes(field(&header, 8)?) as usize;
        if size > MAX_PAYLOAD {
            return Err(invalid("a vhost-user message is too long"));
        }
        let mut payload = vec![0; size];
        stream.read_exact(&mut payload)?;
        Ok(Some(Self { request: u32::from_ne_bytes(field(&header, 0)?), payload, files }))
    }

    pub(crate) fn u32(&self, offset: usize) -> io::Result<u32> {
        field(&self.payload, offset).map(u32::from_ne_bytes)
    }

    pub(crate) fn u64(&self, offset: usize) -> io::Result<u64> {
        field(&self.payload, offset).map(u64::from_ne_bytes)
    }

    pub(crate) fn reply(&self, mut stream: &UnixStream, payload: &[u8]) -> io::Result<()> {
        let header = [self.request, REPLY_FLAGS, payload.len() as u32].map(u32::to_ne_bytes);
        stream.write_all(&[header.as_flattened(), payload].concat())
    }
}

/// The `N` bytes at `offset`.
fn field<const N: usize>(bytes: &[u8], offset: usize) -> io::Result<[u8; N]> {
    let field = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    field.copied().ok_or_else(|| invalid("a message is too short"))
}

pub(crate) fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error.to_string())
}
