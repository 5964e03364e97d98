//! Unpacks tar streams into layers, and reproduces the identical tars from them.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};

use super::read_ahead::read_ahead;
use super::{BlobWriter, Layer, LayerFacts, LayerHold, LayerWriter, Store, Writable};
use crate::archive::{
    self, Compression, Entry, ExtractOptions, NoWatch, PackMode, Precision, Reader, Recorder, Watch, Writer,
    pack_announcing,
};
use crate::digest::{DiffId, Digest, Hasher, Hashing};
use crate::dirfd;
use crate::error::{ImageError, NO_TAR, Result};
use crate::overlay::{self, Upper};

const BUFFER: usize = 256 * 1024;
/// The disk space that unpacking must leave free.
const RESERVE: u64 = 64 << 20;

impl Store {
    /// Unpacks a layer tar, compressed or not; compressed bytes are not kept.
    pub fn import_layer(&self, tar: impl BufRead + Send) -> Result<LayerHold> {
        let (_, tar) = archive::decompress(tar).map_err(ImageError::stream(NO_TAR))?;
        self.unpack_recording(tar)
    }

    /// Unpacks an uncompressed tar and records the metadata needed to reassemble it.
    pub(crate) fn unpack_recording(&self, tar: impl BufRead) -> Result<LayerHold> {
        let writer = self.new_layer()?;
        let (recorder, facts) = self.unpack(&writer, tar, Recorder::default())?;
        let split = recorder.encode().map_err(ImageError::stream("could not record a layer"))?;
        writer.finish(LayerFacts { split: Some(split), ..facts })
    }

    fn unpack<W: Watch + Send>(
        &self,
        writer: &LayerWriter,
        tar: impl BufRead,
        watch: W,
    ) -> Result<(W, LayerFacts)> {
        let directory = writer.path();
        let root = overlay::open_directory(directory).map_err(ImageError::file("open", directory))?;
        let options = ExtractOptions { layer: true, most_bytes: self.room(), ..ExtractOptions::default() };
        let mut tar = Hashing::new(tar);
        let read = |buffer: &mut [u8]| tar.read(buffer).inspect(|length| self.note_unpacked(*length as u64));
        let unpacked = read_ahead(read, |stream| {
            let mut reader = Reader::new(stream, watch);
            let extracted = archive::extract(root.as_fd(), &mut reader, &options)?;
            reader.finish().map(|(_, watch)| (extracted, watch))
        });
        let (extracted, watch) = unpacked.map_err(ImageError::stream(NO_TAR))?;
        let (_, diff_id, tar_size) = tar.finish();
        Ok((watch, LayerFacts { diff_id, size: extracted.bytes, tar_size, blob: None, split: None }))
    }

    /// Returns the number of bytes that may still be unpacked on the store's disk.
    pub fn room(&self) -> u64 {
        match rustix::fs::statvfs(self.root()) {
            Ok(stat) => (stat.f_bavail * stat.f_frsize).saturating_sub(RESERVE),
            Err(_) => u64::MAX,
        }
    }

    /// Creates a layer from a container's changes, for `docker commit`. The container keeps its changes.
    pub fn commit_writable(&self, writable: &Writable) -> Result<LayerHold> {
        let upper =
            overlay::open_directory(&writable.upper).map_err(ImageError::file("open", &writable.upper))?;
        std::thread::scope(|scope| {
            let (reader, sink) = io::pipe().map_err(ImageError::stream("could not make a pipe"))?;
            let packer = scope.spawn(move || {
                let mut out = Writer::new(io::BufWriter::with_capacity(BUFFER, sink));
                archive::pack(upper.as_fd(), PackMode::Layer, &mut out)?;
                out.finish()?.flush()
            });
            let layer = self.unpack_recording(BufReader::with_capacity(BUFFER, reader));
            let packed = packer.join().unwrap_or_else(|_| Err(io::Error::other("packing panicked")));
            let layer = layer?;
            packed.map_err(ImageError::stream("could not pack the container's changes"))?;
            Ok(layer)
        })
    }

    /// Turns a build step's upper directory into a layer without copying. This consumes the writable layer.
    pub fn turn_into_layer(&self, writable: &Arc<Writable>) -> Result<LayerHold> {
        let hold = self.adopt(&writable.upper, Precision::Usual)?;
        self.remove_writable(&writable.id);
        Ok(hold)
    }

    /// Turns an overlay upper directory below the store's root into a layer. This consumes the directory.
    pub fn adopt_directory(&self, directory: &Path) -> Result<LayerHold> {
        self.adopt(directory, Precision::Exact)
    }

    /// Turns a directory into a layer. If a layer with the same tar already exists, that layer is reused instead. If
    /// `needed` is [`Precision::Exact`], the existing layer is reused only if its extra metadata matches too.
    fn adopt(&self, directory: &Path, needed: Precision) -> Result<LayerHold> {
        let writer = self.adopt_layer(directory.to_owned());
        let upper = overlay::open_directory(directory).map_err(ImageError::file("open", directory))?;
        let failed = || ImageError::stream("could not record the step's changes");
        let mut facts = record(upper.as_fd(), Precision::Usual).map_err(failed())?;
        // An existing layer with the same tar would be reused. If later steps could see a difference between the two
        // layers, record exact metadata so that the tars differ too.
        if needed == Precision::Exact
            && let Some(twin) = self.hold_layer(&facts.diff_id)
        {
            let theirs = overlay::open_directory(&self.layer_dir(twin.layer())).map_err(failed())?;
            if !have_same_details(upper.as_fd(), theirs.as_fd()).unwrap_or(false) {
                facts = record(upper.as_fd(), Precision::Exact).map_err(failed())?;
            }
        }
        writer.finish(facts)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `adopt_directory`")]
    pub fn adopt_folder(&self, directory: &Path) -> Result<LayerHold> {
        self.adopt_directory(directory)
    }

    /// Lets `fill` change the files of a stack of layers (topmost first), and stores the changes as a layer. If `fill`
    /// fails, its changes are discarded and the inner result holds its error.
    pub fn layer_from<E>(
        &self,
        lowers: &[PathBuf],
        fill: impl FnOnce(BorrowedFd<'_>) -> Result<(), E>,
    ) -> Result<Result<LayerHold, E>> {
        let upper = self.new_layer()?;
        let work = self.new_layer()?;
        let over = Upper { upper: upper.path(), work: work.path() };
        let root = overlay::mount_detached(lowers, Some(over), &self.temporary())
            .map_err(ImageError::file("mount", upper.path()))?;
        if let Err(error) = fill(root.as_fd()) {
            return Ok(Err(error));
        }
        drop(root);
        let path = upper.into_path();
        self.adopt_directory(&path).map(Ok)
    }

    /// Writes the layer's original uncompressed tar. Fails if the tar cannot be reproduced exactly.
    pub fn write_layer_tar(&self, layer: &Layer, out: &mut impl Write) -> Result<()> {
        let failed = || ImageError::stream(format!("could not read layer {}", layer.diff_id));
        let mut out = Hashing::new(out);
        if let Some(blob) = &layer.blob {
            let file = BufReader::with_capacity(BUFFER, self.open_blob(&blob.digest)?);
            let (_, mut tar) = archive::decompress(file).map_err(failed())?;
            io::copy(&mut tar, &mut out).map_err(failed())?;
        } else {
            let path = self.layer_file(&layer.diff_id, "split");
            let split = File::open(&path).map_err(ImageError::file("open", path))?;
            let root = self.layer_dir(layer);
            let root = overlay::open_directory(&root).map_err(ImageError::file("open", root))?;
            archive::assemble(split, root.as_fd(), &mut out).map_err(failed())?;
        }
        let (_, found, _) = out.finish();
        if found == layer.diff_id {
            return Ok(());
        }
        Err(ImageError::Mismatch { what: "the layer's unpacked copy".into(), expected: layer.diff_id, found })
    }

    /// Unpacks a compressed or uncompressed layer into the store. If the layer is compressed, its original bytes are
    /// also kept as a blob of type `media_type`.
    pub(crate) fn take_layer(
        &self,
        raw: impl BufRead + Send,
        media_type: &str,
        expected_blob: Option<&Digest>,
        expected_diff: Option<&DiffId>,
    ) -> Result<LayerHold> {
        let failed = || ImageError::stream("could not read the layer");
        let (compression, raw) = archive::peek(raw).map_err(failed())?;
        let hold = if compression == Compression::None {
            let hold = self.unpack_recording(raw)?;
            if let Some(expected) = expected_blob {
                expect("the layer", expected, hold.diff_id())?;
            }
            hold
        } else {
            self.take_compressed(raw, media_type, expected_blob)?
        };
        if let Some(expected) = expected_diff {
            expect("the unpacked layer", expected, hold.diff_id())?;
        }
        Ok(hold)
    }

    fn take_compressed(
        &self,
        raw: impl BufRead + Send,
        media_type: &str,
        expected: Option<&Digest>,
    ) -> Result<LayerHold> {
        let writer = self.new_layer()?;
        let tee = Mutex::new(Tee { inner: raw, blob: self.new_blob()? });
        let (_, facts) = {
            let shared = BufReader::with_capacity(BUFFER, SharedTee { tee: &tee });
            let (_, mut tar) =
                archive::decompress(shared).map_err(ImageError::stream("could not read the layer"))?;
            self.unpack(&writer, &mut tar, NoWatch)?
        };
        let mut tee = tee.into_inner().unwrap_or_else(PoisonError::into_inner);
        // What follows the compressed stream belongs to the blob.
        io::copy(&mut tee, &mut io::sink()).map_err(ImageError::stream("could not read the layer"))?;
        if let Some(expected) = expected {
            tee.blob.verify("the downloaded layer", expected)?;
        }
        writer.finish(LayerFacts { blob: Some((tee.blob, media_type.to_owned())), ..facts })
    }

    /// Returns an unused path below `tmp/`, which other engine crates can use to create a detached mount.
    pub fn scratch(&self) -> PathBuf {
        self.temporary()
    }
}

/// Packs an upper directory to compute its layer metadata, without keeping the tar.
fn record(upper: BorrowedFd<'_>, precision: Precision) -> io::Result<LayerFacts> {
    let recorder = RefCell::new(Recorder::default());
    let sink = RecordingSink { recorder: &recorder, content: Cell::new(0), state: RefCell::default() };
    let mut out = Writer::new(&sink);
    pack_announcing(upper, PackMode::Layer, precision, &mut out, &mut |entry| sink.announce(entry))?;
    out.finish()?;
    let size = archive::tree_size(upper)?;
    let (hasher, tar_size) = sink.state.into_inner();
    let split = recorder.into_inner().encode()?;
    Ok(LayerFacts { diff_id: hasher.finish(), size, tar_size, blob: None, split: Some(split) })
}

/// Checks whether two directories that pack to the same tar also match in the extra metadata of [`Precision::Exact`].
fn have_same_details(ours: BorrowedFd<'_>, theirs: BorrowedFd<'_>) -> io::Result<bool> {
    for name in dirfd::entries(ours)? {
        let stat = rustix::fs::statat(ours, &name, AtFlags::SYMLINK_NOFOLLOW)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if !matches!(kind, FileType::Directory | FileType::RegularFile) {
            continue;
        }
        let open =
            |parent| rustix::fs::openat(parent, &name, OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        let ours = open(ours)?;
        let theirs = open(theirs)?;
        let agree = match kind {
            FileType::Directory => have_same_details(ours.as_fd(), theirs.as_fd())?,
            _ => stat.st_mtime_nsec == rustix::fs::fstat(&theirs)?.st_mtime_nsec,
        };
        if !agree || dirfd::attributes(ours.as_fd())? != dirfd::attributes(theirs.as_fd())? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn expect(what: &str, expected: &Digest, found: &Digest) -> Result<()> {
    if expected == found {
        return Ok(());
    }
    Err(ImageError::Mismatch { what: what.to_owned(), expected: *expected, found: *found })
}

/// A reader that copies everything it reads to a blob.
struct Tee<R> {
    inner: R,
    blob: BlobWriter,
}

impl<R: Read> Read for Tee<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.blob.write_all(&buffer[..read])?;
        Ok(read)
    }
}

struct SharedTee<'a, R> {
    tee: &'a Mutex<Tee<R>>,
}

impl<R: Read> Read for SharedTee<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.tee.lock().unwrap_or_else(PoisonError::into_inner).read(buffer)
    }
}

/// A sink that hashes a tar stream and records its framing without storing the stream.
struct RecordingSink<'a> {
    recorder: &'a RefCell<Recorder>,
    /// The remaining bytes of the current file's content.
    content: Cell<u64>,
    state: RefCell<(Hasher, u64)>,
}

impl RecordingSink<'_> {
    fn announce(&self, entry: &Entry) -> io::Result<()> {
        self.content.set(entry.size);
        self.recorder.borrow_mut().content(entry, entry.size)
    }
}

impl Write for &RecordingSink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.state.borrow_mut();
        let (hasher, size) = &mut *state;
        hasher.update(bytes);
        *size += bytes.len() as u64;
        let content = bytes.len().min(usize::try_from(self.content.get()).unwrap_or(usize::MAX));
        self.content.set(self.content.get() - content as u64);
        if content < bytes.len() {
            self.recorder.borrow_mut().framing(&bytes[content..])?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
