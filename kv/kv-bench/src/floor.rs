//! Measures one small synced write, the lower bound on any store's write latency.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    time::Instant,
};

use crate::Figures;

const WRITES: usize = 300;
/// The approximate size of the log record for one put of the benchmark.
const RECORD: usize = 352;

/// Measures appending records to a file in `dir`, each followed by an `fdatasync`. The file's blocks are written
/// beforehand, so that no sync waits for the file system's journal.
pub(crate) fn fdatasync(dir: &Path) -> io::Result<Figures> {
    let path = dir.join("floor");
    let file = File::create(&path)?;
    file.write_all_at(&vec![0; WRITES * RECORD], 0)?;
    file.sync_all()?;
    let mut times = Vec::new();
    let began = Instant::now();
    for number in 0..WRITES {
        let started = Instant::now();
        file.write_all_at(&[b'v'; RECORD], (number * RECORD) as u64)?;
        file.sync_data()?;
        times.push(started.elapsed());
    }
    let figures = Figures::new(times, 0, began.elapsed());
    fs::remove_file(path).map(|()| figures)
}
