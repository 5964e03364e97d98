//! The messages between a mirror and its source.
//!
//! A request is a version byte and a [`Request`]. A response is a stream of [`Frame`]s, each after its length in four
//! bytes. Both are encoded with postcard, so any change of these types needs a new [`VERSION`].
//!
//! ```text
//! List   for each directory:  Gone | Directory Entry… End
//! Fetch  for each Want:       Gone | Found (Block | Holes | Same)… Finished
//! ```
//!
//! A listing names no paths. It begins with the root, and both sides push each subdirectory on a stack, from which they
//! take the next directory. `Failed` can replace any frame, and ends the response.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};

use crate::Progress;
use crate::blocks::{Digest, Digests};
use crate::error::{CopyError, Result};
use crate::metadata::{Kind, Metadata, Stamp};

const VERSION: u8 = 1;
/// The size in bytes that no request exceeds.
pub const LONGEST_REQUEST: usize = 8 << 20;
/// The largest frames are those with a file's extended attributes.
const LONGEST_FRAME: usize = 8 << 20;
const CHUNK_BYTES: usize = 256 << 10;
/// How long frames may wait for their chunk to fill. A source that only compares blocks must not look dead.
const CHUNK_DELAY: Duration = Duration::from_millis(100);

/// The bytes that [`serve`](crate::serve) has produced for one request, in chunks of any size.
pub type Response = Box<dyn Iterator<Item = std::result::Result<Bytes, CopyError>>>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    List,
    Fetch(Vec<Want>),
}

/// Requests the metadata and the contents of one entry.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Want {
    pub(crate) path: Vec<u8>,
    pub(crate) kind: Kind,
    /// The blocks that the mirror has. Without them, the source computes no digests.
    pub(crate) digests: Option<Digests>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// The entry no longer exists, or is now of another kind.
    Gone,
    Failed {
        message: String,
        is_permanent: bool,
    },
    /// Begins a directory, whose entries follow in the order of their names.
    Directory(Version),
    Entry(Listed),
    End,
    Found(Metadata),
    /// One block of a file. The bytes of its extents follow the frame, and the rest of the block is holes.
    Block {
        index: u64,
        digest: Digest,
        extents: Vec<Range<usize>>,
    },
    /// These blocks have no data.
    Holes(Range<u64>),
    /// The mirror already has a block, which holds this much data.
    Same(u64),
    /// Ends an entry, with the stamp that it had after it was read.
    Finished(Stamp),
}

/// An entry's stamp at the time of a listing.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) stamp: Stamp,
    /// Whether every later change of the entry will change its stamp.
    pub(crate) is_reliable: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) name: Vec<u8>,
    pub(crate) kind: Kind,
    pub(crate) version: Version,
    /// Whether the inode has other names.
    pub(crate) is_linked: bool,
    /// The size without the holes.
    pub(crate) data_bytes: u64,
}

impl Request {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        postcard::to_extend(self, &mut bytes).expect("a vector takes any request");
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        match bytes {
            [VERSION, rest @ ..] if bytes.len() <= LONGEST_REQUEST => {
                postcard::from_bytes(rest).map_err(|_| CopyError::Protocol("a malformed request"))
            }
            _ => Err(CopyError::Protocol("an unknown kind of request")),
        }
    }
}

/// Collects frames into chunks.
pub(crate) struct Writer<'a> {
    send: &'a mut dyn FnMut(Bytes) -> io::Result<()>,
    progress: &'a Progress,
    chunk: Vec<u8>,
    sent_at: Instant,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(send: &'a mut dyn FnMut(Bytes) -> io::Result<()>, progress: &'a Progress) -> Self {
        Self { send, progress, chunk: Vec::new(), sent_at: Instant::now() }
    }

    pub(crate) fn frame(&mut self, frame: &Frame) -> Result<()> {
        self.progress.check()?;
        if self.chunk.len() >= CHUNK_BYTES || self.sent_at.elapsed() >= CHUNK_DELAY {
            self.flush()?;
            self.chunk.reserve(CHUNK_BYTES + CHUNK_BYTES / 2);
        }
        let start = self.chunk.len();
        self.chunk.extend([0; 4]);
        postcard::to_extend(frame, &mut self.chunk).expect("a vector takes any frame");
        let length = (self.chunk.len() - start - 4) as u32;
        self.chunk[start..start + 4].copy_from_slice(&length.to_le_bytes());
        Ok(())
    }

    pub(crate) fn data(&mut self, bytes: &[u8]) {
        self.chunk.extend_from_slice(bytes);
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        if !self.chunk.is_empty() {
            (self.send)(std::mem::take(&mut self.chunk).into()).map_err(CopyError::Connection)?;
        }
        self.sent_at = Instant::now();
        Ok(())
    }
}

/// Takes frames from a response.
pub(crate) struct Reader<'a> {
    response: Response,
    progress: &'a Progress,
    chunk: Bytes,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(response: Response, progress: &'a Progress) -> Self {
        Self { response, progress, chunk: Bytes::new() }
    }

    /// Returns the next frame, or the error that the source reports instead.
    pub(crate) fn frame(&mut self) -> Result<Frame> {
        self.progress.check()?;
        let length = self.data(4)?.get_u32_le() as usize;
        if length > LONGEST_FRAME {
            return Err(CopyError::Protocol("an oversized frame"));
        }
        match postcard::from_bytes(&self.data(length)?) {
            Ok(Frame::Failed { message, is_permanent }) => Err(CopyError::Source { message, is_permanent }),
            Ok(frame) => Ok(frame),
            Err(_) => Err(CopyError::Protocol("a malformed frame")),
        }
    }

    pub(crate) fn data(&mut self, length: usize) -> Result<Bytes> {
        if self.chunk.len() >= length {
            return Ok(self.chunk.split_to(length));
        }
        let mut joined = Vec::with_capacity(length);
        loop {
            let count = self.chunk.len().min(length - joined.len());
            joined.extend_from_slice(&self.chunk.split_to(count));
            if joined.len() == length {
                return Ok(joined.into());
            }
            let next = self.response.next();
            self.progress.check()?;
            self.chunk = next.ok_or_else(|| CopyError::Connection(io::ErrorKind::UnexpectedEof.into()))??;
        }
    }
}

pub(crate) const UNEXPECTED_FRAME: CopyError = CopyError::Protocol("an unexpected frame");
