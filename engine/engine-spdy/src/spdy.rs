//! The frames of SPDY/3.1.
//!
//! A frame has eight bytes before its payload: a stream's id (data) or the version and a type (control), flags, and a
//! length of 24 bits. Only the client opens streams. Settings and window updates are skipped.

use std::io;

use crate::connection::{Frame, Source};
use crate::headers::{self, Decoder};
use crate::invalid;
use crate::sender::Sender;

/// The upper half of a control frame's first word: the control bit and version 3.
const CONTROL: u32 = 0x8003_0000;
const ID_MASK: u32 = 0x7fff_ffff;
pub(crate) const SYN_STREAM: u32 = CONTROL | 1;
pub(crate) const SYN_REPLY: u32 = CONTROL | 2;
pub(crate) const RST_STREAM: u32 = CONTROL | 3;
pub(crate) const PING: u32 = CONTROL | 6;
const GOAWAY: u32 = CONTROL | 7;
const HEADERS: u32 = CONTROL | 8;
pub(crate) const FIN: u8 = 1;
const REFUSED_STREAM: u32 = 3;

/// The size of the chunks in which data is read, and the maximum length of a control frame.
const PIECE: usize = 32 * 1024;

/// Encodes a frame. `kind` is a stream ID or a control frame type. The payload must be shorter than 16 MiB.
pub(crate) fn frame(kind: u32, flags: u8, payload: &[u8]) -> Vec<u8> {
    let flags_and_length = u32::from(flags) << 24 | payload.len() as u32;
    [&kind.to_be_bytes()[..], &flags_and_length.to_be_bytes(), payload].concat()
}

/// Encodes a ping. The server's pings have even IDs.
pub(crate) fn ping() -> Vec<u8> {
    frame(PING, 0, &2_u32.to_be_bytes())
}

pub(crate) fn reply(id: u32, is_first: bool) -> Vec<u8> {
    frame(SYN_REPLY, 0, &[&id.to_be_bytes()[..], &headers::empty_block(is_first)].concat())
}

pub(crate) fn refusal(id: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, [id.to_be_bytes(), REFUSED_STREAM.to_be_bytes()].as_flattened())
}

pub(crate) struct Reader {
    source: Source,
    headers: Decoder,
    /// The stream ID of the current frame.
    id: u32,
    left: usize,
    ends: bool,
}

impl Reader {
    pub(crate) fn new(source: Source) -> Self {
        Self { source, headers: Decoder::default(), id: 0, left: 0, ends: false }
    }

    /// Reads the next frame, answering pings while waiting. Not cancel-safe.
    pub(crate) async fn next(&mut self, sender: &Sender) -> io::Result<Frame> {
        loop {
            if self.left > 0 {
                let bytes = self.read(self.left.min(PIECE), sender).await?;
                self.left -= bytes.len();
                return Ok(Frame::Data(self.id, bytes));
            }
            if std::mem::take(&mut self.ends) {
                return Ok(Frame::End(self.id));
            }
            let mut head = [0; 8];
            self.source.read(&mut head, sender).await?;
            let head = u64::from_be_bytes(head);
            let kind = (head >> 32) as u32;
            let flags = (head >> 24) as u8;
            let length = head as usize & 0xff_ffff;
            if kind <= ID_MASK {
                self.id = kind;
                self.left = length;
                self.ends = flags & FIN != 0;
                continue;
            }
            if kind >> 16 != CONTROL >> 16 || length > PIECE {
                return Err(invalid("a control frame is too long, or not of SPDY/3"));
            }
            let payload = self.read(length, sender).await?;
            let truncated = || invalid("a control frame is truncated");
            let (id, rest) = payload.split_first_chunk::<4>().ok_or_else(truncated)?;
            self.id = u32::from_be_bytes(*id) & ID_MASK;
            self.ends = matches!(kind, SYN_STREAM | HEADERS) && flags & FIN != 0;
            match kind {
                SYN_STREAM => {
                    // Skip the associated stream ID, the priority and the credential slot.
                    let headers = self.headers.decode(rest.get(6..).ok_or_else(truncated)?)?;
                    return Ok(Frame::Open(self.id, headers));
                }
                // These headers are unused, but must be decoded because later compressed blocks refer to them.
                HEADERS => drop(self.headers.decode(rest)?),
                RST_STREAM => return Ok(Frame::Reset(self.id)),
                PING if self.id % 2 == 1 => sender.control(frame(PING, 0, id)).await?,
                GOAWAY => return Err(io::ErrorKind::ConnectionAborted.into()),
                _ => {}
            }
        }
    }

    async fn read(&mut self, length: usize, sender: &Sender) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.source.read(&mut bytes, sender).await?;
        Ok(bytes)
    }
}
