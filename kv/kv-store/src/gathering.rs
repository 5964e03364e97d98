//! The file of an incoming snapshot. redb writes pages in arbitrary order, so they are buffered here and adjacent pages
//! are written with one system call. Any other operation flushes the buffer first.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, IoSlice, Seek as _, SeekFrom, Write as _},
    ops::Range,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
};

use redb::{BackendError, StorageBackend};

const MAX_COLLECTED: usize = 4 << 20;
/// The size at which no more adjacent writes are merged into one write call. The kernel would cache a larger write in
/// larger units, which slows later single-page writes.
const MAX_RUN: u64 = 256 << 10;

#[derive(Debug)]
pub(crate) struct Gathering {
    collector: Mutex<Collector>,
}

#[derive(Debug)]
struct Collector {
    file: File,
    data: Vec<u8>,
    /// The buffered writes, each as a range of `data`, keyed by its offset in the file. The writes do not overlap.
    writes: BTreeMap<u64, Range<usize>>,
}

impl Gathering {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(Self { collector: Mutex::new(Collector { file, data: Vec::new(), writes: BTreeMap::new() }) })
    }

    fn lock(&self) -> MutexGuard<'_, Collector> {
        self.collector.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn flushed(&self) -> io::Result<MutexGuard<'_, Collector>> {
        let mut collector = self.lock();
        collector.flush()?;
        Ok(collector)
    }
}

impl Collector {
    fn overlaps(&self, offset: u64, length: usize) -> bool {
        let last = self.writes.range(..offset + length as u64).next_back();
        last.is_some_and(|(start, part)| start + part.len() as u64 > offset)
    }

    /// Writes the buffered pages. After an error, all of them remain buffered.
    fn flush(&mut self) -> io::Result<()> {
        let mut writes = self.writes.iter().peekable();
        while let Some(&(&start, _)) = writes.peek() {
            let mut run = Vec::new();
            let mut end = start;
            while let Some((_, part)) = writes.next_if(|(offset, _)| **offset == end && end - start < MAX_RUN)
            {
                run.push(IoSlice::new(&self.data[part.clone()]));
                end += part.len() as u64;
            }
            write_run(&self.file, start, &mut run)?;
        }
        self.writes.clear();
        self.data.clear();
        Ok(())
    }
}

fn write_run(mut file: &File, start: u64, mut run: &mut [IoSlice<'_>]) -> io::Result<()> {
    file.seek(SeekFrom::Start(start))?;
    while !run.is_empty() {
        match file.write_vectored(run) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut run, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl StorageBackend for Gathering {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.flushed()?.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.flushed()?.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.flushed()?.file.set_len(length)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.flushed()?.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if data.is_empty() {
            return Ok(());
        }
        let mut collector = self.lock();
        if collector.data.len() + data.len() > MAX_COLLECTED || collector.overlaps(offset, data.len()) {
            collector.flush()?;
        }
        let start = collector.data.len();
        collector.data.extend_from_slice(data);
        collector.writes.insert(offset, start..start + data.len());
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        Ok(self.lock().flush()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_in_any_order_and_over_each_other_end_as_in_a_file() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("file");
        let mut model = vec![0_u8; 600 << 12];
        let file = Gathering::create(&path).expect("created");
        file.set_len(model.len() as u64).expect("room");
        let pages = (0..600).map(|number| (number * 131 % 600 * 4096, 4096));
        let over = [(4096, 8192), (0, 4097), (4096, 1), (100, 0), (8192, 4096), (8192, 4096), (8191, 2)];
        for (number, (offset, length)) in pages.chain(over).enumerate() {
            let data = vec![(number % 255) as u8 + 1; length];
            file.write(offset as u64, &data).expect("room");
            model[offset..offset + length].copy_from_slice(&data);
        }
        let mut read = vec![0; model.len()];
        file.read(0, &mut read).expect("reads");
        assert!(read == model);
        file.write(0, b"last").and_then(|()| file.close()).expect("room");
        assert!(std::fs::read(&path).expect("reads").starts_with(b"last"));
    }
}
