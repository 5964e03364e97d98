//! Writes the contents of regular files. A large file is updated in place, and any other is created again.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{Advice, FallocateFlags, Mode, OFlags};
use rustix::io::Errno;

use super::Pass;
use crate::blocks::{self, Blocks, Digests, Part, SMALLEST_BLOCK};
use crate::error::{Context as _, CopyError, Result};
use crate::metadata::{Inode, Kind, Metadata, Stamp, status};
use crate::protocol::{Frame, Reader, UNEXPECTED_FRAME};
use crate::tree;

/// The size from which a file's blocks are compared.
const LARGE_FILE: u64 = 256 << 10;
/// After how many bytes of a file their writing to the disk is started.
const WRITEBACK_BYTES: u64 = 8 << 20;
const INVALID_BLOCK: CopyError = CopyError::Protocol("a block outside its file");

impl Pass<'_> {
    /// Returns the digests to send for a file whose source has this size, or `None` if the file is small.
    pub(super) fn digests_of_copy(
        &mut self,
        path: &[u8],
        size: u64,
        remembered: Option<Digests>,
    ) -> Result<Option<Digests>> {
        if size < LARGE_FILE {
            return Ok(None);
        }
        let mut digests = Digests::for_size(size);
        let Some((file, length)) = self.open_copy(path).writing(path)? else { return Ok(Some(digests)) };
        if remembered.as_ref().is_some_and(|remembered| remembered.block_size == digests.block_size) {
            return Ok(remembered);
        }
        let mut blocks = Blocks::new(&file, length, digests.block_size);
        while let Some(part) = blocks.next().writing(path)? {
            self.progress.check()?;
            if let Part::Block { index, bytes, .. } = part {
                digests.set(index, blocks::digest(bytes));
            }
        }
        Ok(Some(digests))
    }

    /// Writes a file and its metadata, updates its digests, and returns the stamp that the source had afterwards.
    pub(super) fn receive_file(
        &mut self,
        path: &[u8],
        metadata: &Metadata,
        mut digests: Option<&mut Digests>,
        reader: &mut Reader<'_>,
    ) -> Result<Stamp> {
        let size = metadata.size;
        let block_size = digests.as_ref().map_or(SMALLEST_BLOCK, |digests| digests.block_size) as u64;
        let offset_of = |block: u64| block.saturating_mul(block_size).min(size);
        let has_blocks = digests.as_ref().is_some_and(|digests| digests.bytes() > 0);
        let mut output = self.open_output(path, has_blocks).writing(path)?;
        let stamp = loop {
            match reader.frame()? {
                Frame::Block { index, digest, extents } => {
                    let block = offset_of(index)..offset_of(index.saturating_add(1));
                    let written = output.write_block(block.clone(), &extents, reader, path)?;
                    self.summary.written_bytes += written;
                    self.progress.advance(written);
                    if let Some(digests) = &mut digests {
                        digests.set(index, digest);
                    }
                    if self.writes_early {
                        output.start_writeback(block.end);
                    }
                }
                Frame::Holes(blocks) => {
                    output.punch(offset_of(blocks.start)..offset_of(blocks.end)).writing(path)?;
                    if let Some(digests) = &mut digests {
                        digests.clear(blocks);
                    }
                }
                Frame::Same(bytes) if has_blocks => self.progress.advance(bytes),
                Frame::Finished(stamp) => break stamp,
                _ => return Err(UNEXPECTED_FRAME),
            }
        };
        if let Some(digests) = digests {
            digests.clear(size.div_ceil(block_size)..u64::MAX);
        }
        if output.length != size {
            output.file.set_len(size).writing(path)?;
        }
        metadata.apply(Inode::Open(output.file.as_fd())).writing(path)?;
        Ok(stamp)
    }

    /// Opens the present copy and returns its size, unless it is not a regular file, or has other names that an update
    /// in place would change too.
    fn open_copy(&mut self, path: &[u8]) -> rustix::io::Result<Option<(File, u64)>> {
        let (parent, name) = self.tree.parent(path)?;
        let handle = match tree::open_below(parent, name, OFlags::PATH) {
            Err(Errno::NOENT) => return Ok(None),
            other => other?,
        };
        let status = status(&handle, b"")?;
        if Kind::of(status.stx_mode) != Kind::File || status.stx_nlink != 1 {
            return Ok(None);
        }
        Ok(Some((tree::reopen(&handle, OFlags::RDWR)?, status.stx_size)))
    }

    fn open_output(&mut self, path: &[u8], is_in_place: bool) -> rustix::io::Result<Output> {
        if is_in_place {
            let (file, length) = self.open_copy(path)?.ok_or(Errno::NOENT)?;
            return Ok(Output { file, length, written_back: 0 });
        }
        let (parent, name) = self.tree.parent(path)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let create = || rustix::fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR);
        let file = match create() {
            Err(Errno::EXIST) => tree::unlink(parent, name).and_then(|()| create())?,
            other => other?,
        };
        Ok(Output { file: file.into(), length: 0, written_back: 0 })
    }
}

/// A file that is written from its beginning to its end.
struct Output {
    file: File,
    length: u64,
    /// The offset up to which writing to the disk has been started.
    written_back: u64,
}

impl Output {
    /// Writes a block's extents, makes the rest of the block a hole, and returns the size of the extents.
    fn write_block(
        &mut self,
        block: Range<u64>,
        extents: &[Range<usize>],
        reader: &mut Reader<'_>,
        path: &[u8],
    ) -> Result<u64> {
        let mut position = block.start;
        let mut written = 0;
        for extent in extents {
            let start = block.start.saturating_add(extent.start as u64);
            let end = block.start.saturating_add(extent.end as u64);
            if start < position || end <= start || end > block.end {
                return Err(INVALID_BLOCK);
            }
            self.punch(position..start).writing(path)?;
            self.file.write_all_at(&reader.data(extent.len())?, start).writing(path)?;
            self.length = self.length.max(end);
            written += end - start;
            position = end;
        }
        self.punch(position..block.end).writing(path)?;
        Ok(written)
    }

    /// Makes a range a hole, or fills it with zeros if the filesystem cannot do that.
    fn punch(&self, range: Range<u64>) -> io::Result<()> {
        let end = range.end.min(self.length);
        if range.start >= end {
            return Ok(());
        }
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match rustix::fs::fallocate(&self.file, flags, range.start, end - range.start) {
            Err(Errno::NOTSUP) => {
                let zeros = vec![0; SMALLEST_BLOCK];
                (range.start..end).step_by(zeros.len()).try_for_each(|offset| {
                    self.file.write_all_at(&zeros[..zeros.len().min((end - offset) as usize)], offset)
                })
            }
            other => Ok(other?),
        }
    }

    /// Lets the disk work while more data arrives. This advice starts the writing of dirty pages without waiting.
    fn start_writeback(&mut self, end: u64) {
        let length = end.saturating_sub(self.written_back);
        if length >= WRITEBACK_BYTES {
            // A failure only leaves more work for the sync.
            let _ =
                rustix::fs::fadvise(&self.file, self.written_back, NonZeroU64::new(length), Advice::DontNeed);
            self.written_back = end;
        }
    }
}
