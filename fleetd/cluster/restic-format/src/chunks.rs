//! Reads files and streams as chunks, and passes on those that the repository lacks.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{SeekFrom, Statx};
use rustix::io::Errno;

use crate::Id;
use crate::chunker::{Chunker, MAX_CHUNK};
use crate::error::{Result, could_not};
use crate::index::{BlobKind, Index};
use crate::lock::Lock;

/// How much is read at once.
const BUFFER: usize = 4 * MAX_CHUNK;

/// The chunks that need no upload.
pub(crate) struct Known {
    pub(crate) index: Index,
    /// The lengths of the chunks that this backup has uploaded or staged.
    added: HashMap<Id, u32>,
}

impl Known {
    pub(crate) fn new(index: Index) -> Self {
        Self { index, added: HashMap::new() }
    }

    fn length(&self, id: Id) -> Option<usize> {
        let stored = || self.index.get(BlobKind::Data, id).map(|(_, blob)| blob.plain_length());
        self.added.get(&id).copied().or_else(stored).map(|length| length as usize)
    }
}

pub(crate) struct Chunks<'a> {
    pub(crate) lock: &'a Lock<'a>,
    known: &'a mut Known,
    /// Takes each new chunk.
    output: &'a mut dyn FnMut(Id, &[u8]) -> Result<()>,
    /// The time that `output` has taken.
    pub(crate) waited: Duration,
    chunker: Chunker,
    /// The id of a chunk that has only zeros, once it is saved.
    hole: Option<Id>,
    buffer: Vec<u8>,
}

impl<'a> Chunks<'a> {
    pub(crate) fn new(
        lock: &'a Lock<'a>,
        known: &'a mut Known,
        output: &'a mut dyn FnMut(Id, &[u8]) -> Result<()>,
    ) -> Self {
        let chunker = Chunker::new(lock.repository().key.derive(b"chunker"));
        Self { lock, known, output, waited: Duration::ZERO, chunker, hole: None, buffer: vec![0; BUFFER] }
    }

    /// Returns the chunks of a file, or `None` if it has become shorter than `status` says. `former` has the chunks of
    /// an earlier version.
    pub(crate) fn save_file(
        &mut self,
        file: &File,
        status: &Statx,
        former: &[Id],
        shown: &Path,
    ) -> Result<Option<Box<[Id]>>> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let chunks = self.read_file(file, status, former, shown, &mut buffer);
        self.buffer = buffer;
        chunks
    }

    fn read_file(
        &mut self,
        file: &File,
        status: &Statx,
        former: &[Id],
        shown: &Path,
        buffer: &mut [u8],
    ) -> Result<Option<Box<[Id]>>> {
        let size = status.stx_size;
        let is_sparse = status.stx_blocks * 512 < size;
        let former = self.by_offset(former, size);
        let mut chunks = Vec::new();
        let mut position = 0;
        // This part of the buffer holds the bytes that begin at `position`.
        let mut unused = 0..0;
        while position < size {
            self.lock.check()?;
            // Looking for a hole also waits for a slow write that is under way, whose ctime may already be old.
            if (is_sparse || position == 0)
                && hole_at(file, position, size).map_err(could_not("read", shown))? >= MAX_CHUNK as u64
            {
                chunks.push(self.save_hole()?);
                unused = 0..0;
                position += MAX_CHUNK as u64;
                continue;
            }
            let wanted = (size - position).min(if is_sparse { MAX_CHUNK } else { BUFFER } as u64) as usize;
            if unused.len() < wanted.min(MAX_CHUNK) {
                let present = unused.len();
                buffer.copy_within(unused, 0);
                match file.read_exact_at(&mut buffer[present..wanted], position + present as u64) {
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                    read => read.map_err(could_not("read", shown))?,
                }
                unused = 0..wanted;
            }
            let bytes = &buffer[unused.clone()];
            // A database changes few chunks of a file. Confirming one takes half as long as finding its end again.
            let is_same =
                |(id, length): &&(Id, usize)| bytes.get(..*length).is_some_and(|it| Id::of(it) == *id);
            let (id, length) = match former.get(&position).filter(is_same) {
                Some(same) => *same,
                None => self.save_first(bytes)?,
            };
            chunks.push(id);
            unused.start += length;
            position += length as u64;
        }
        Ok(Some(chunks[..].into()))
    }

    /// Returns the stored chunks of a file's earlier version with their lengths, by offset. The last chunk was cut by the
    /// end of the file, so it counts only if the file still ends there.
    fn by_offset(&self, chunks: &[Id], size: u64) -> HashMap<u64, (Id, usize)> {
        let mut found = HashMap::new();
        let mut offset = 0;
        for (position, id) in chunks.iter().enumerate() {
            let Some(length @ 1..) = self.known.length(*id) else { break };
            if position + 1 < chunks.len() || offset + length as u64 == size {
                found.insert(offset, (*id, length));
            }
            offset += length as u64;
        }
        found
    }

    /// Returns the chunks and the size of a stream. `next` returns its next part, which may be empty, or `None` at its end.
    pub(crate) fn save_stream(
        &mut self,
        next: &mut dyn FnMut() -> Result<Option<Vec<u8>>>,
    ) -> Result<(Box<[Id]>, u64)> {
        let mut chunks = Vec::new();
        let mut size = 0;
        let mut buffer = Vec::new();
        let mut has_ended = false;
        while !has_ended {
            self.lock.check()?;
            match next()? {
                Some(part) => buffer.extend_from_slice(&part),
                None => has_ended = true,
            }
            while buffer.len() >= if has_ended { 1 } else { MAX_CHUNK } {
                let (id, length) = self.save_first(&buffer)?;
                chunks.push(id);
                size += length as u64;
                buffer.drain(..length);
            }
        }
        Ok((chunks.into(), size))
    }

    /// Saves the first chunk of `bytes`, and returns its id and length.
    fn save_first(&mut self, bytes: &[u8]) -> Result<(Id, usize)> {
        let length = self.chunker.cut(bytes);
        Ok((self.save(&bytes[..length])?, length))
    }

    fn save_hole(&mut self) -> Result<Id> {
        let id = match self.hole {
            Some(id) => id,
            None => self.save(&vec![0; MAX_CHUNK])?,
        };
        Ok(*self.hole.insert(id))
    }

    fn save(&mut self, chunk: &[u8]) -> Result<Id> {
        let id = Id::of(chunk);
        if self.known.length(id).is_none() {
            let start = Instant::now();
            (self.output)(id, chunk)?;
            self.waited += start.elapsed();
            self.known.added.insert(id, chunk.len() as u32);
        }
        Ok(id)
    }
}

/// Returns the length of the hole that begins at `position`, up to the file's `size`.
fn hole_at(file: &File, position: u64, size: u64) -> io::Result<u64> {
    match rustix::fs::seek(file, SeekFrom::Data(position)) {
        Err(Errno::NXIO) => Ok(size - position),
        data => Ok(data?.min(size) - position),
    }
}
