//! Reads complete records from either end of the journal, even while it is being written. There is no index.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::record::{Entry, Transport};
use super::writer::files;
use super::{Cursor, HEADER, MAGIC};

/// A record, with the boot during which it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) boot: String,
    pub(crate) entry: Entry,
    file: u64,
    offset: u64,
}

impl Stored {
    pub(crate) fn cursor(&self) -> Cursor {
        Cursor {
            file: self.file,
            offset: self.offset,
            boot: self.boot.clone(),
            realtime: self.entry.realtime,
        }
    }
}

/// The criteria by which records are selected.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    /// The patterns of unit names to select. Empty selects all units.
    pub(crate) units: Vec<String>,
    /// The program names to select. Empty selects all programs.
    pub(crate) identifiers: Vec<String>,
    /// Whether to select only kernel messages.
    pub(crate) kernel: bool,
    /// The ID of the boot to select.
    pub(crate) boot: Option<String>,
    /// The earliest time to select, in microseconds since 1970.
    pub(crate) since: Option<u64>,
    /// The latest time to select, in microseconds since 1970.
    pub(crate) until: Option<u64>,
    /// The range of priorities to select.
    pub(crate) priority: Option<(u8, u8)>,
    /// A regular expression that the message must match.
    pub(crate) pattern: Option<regex::Regex>,
    pub(crate) pid: Option<u32>,
    /// The fields that a record must have, each with its accepted values.
    pub(crate) fields: BTreeMap<String, Vec<String>>,
}

impl Filter {
    pub(crate) fn accepts(&self, boot: &str, entry: &Entry) -> bool {
        self.boot.as_deref().is_none_or(|wanted| wanted == boot)
            && any(&self.units, &entry.unit)
            && any(&self.identifiers, &entry.identifier)
            && (!self.kernel || entry.transport == Transport::Kernel)
            && self.since.is_none_or(|since| entry.realtime >= since)
            && self.until.is_none_or(|until| entry.realtime <= until)
            && self.priority.is_none_or(|(from, to)| (from..=to).contains(&entry.priority))
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(&entry.message))
            && self.pid.is_none_or(|pid| entry.pid == pid)
            && self.fields.iter().all(|(wanted, values)| {
                entry.fields.iter().any(|(name, value)| name == wanted && values.contains(value))
            })
    }
}

/// Reads the journal and remembers its position.
#[derive(Debug)]
pub(crate) struct Reader {
    dir: PathBuf,
    /// The file number and offset at which reading continues. Only the newest file grows.
    position: (u64, u64),
    start: Option<Cursor>,
}

impl Reader {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), position: (0, 0), start: None }
    }

    /// Skips the records before `start`.
    pub(crate) fn seek(&mut self, mut start: Cursor) {
        let all = files(&self.dir);
        let last_of_boot =
            all.iter().rfind(|(_, path)| open(path).is_some_and(|(_, boot)| boot == start.boot));
        // If the journal still has files from the cursor's boot, seek by file number, which does not rely on
        // timestamps.
        if let Some((last, _)) = last_of_boot {
            if *last < start.file {
                // A failed disk or a power cut has lost the cursor's file, and later boots reuse its number.
                start.file = *last;
                start.offset = u64::MAX;
            }
            self.position = (start.file, 0);
        }
        self.start = Some(start);
    }

    /// Calls `visit` for every record that came since the last call.
    pub(crate) fn read(&mut self, filter: &Filter, mut visit: impl FnMut(Stored)) {
        let unread = self.unread();
        let mut visit = |stored: Stored| {
            // Once the start cursor is reached, all later records are visited without comparing them to it.
            self.start.take_if(|start| !start.has_passed(&stored.cursor()));
            if self.start.is_none() {
                visit(stored);
            }
        };
        for (number, path, from) in unread {
            if let Some(chunk) = Chunk::load(&path, number, from, filter) {
                self.position = (number, chunk.read(filter, &mut visit));
            }
        }
    }

    /// Calls `visit` for the last `count` records, newest first, opening only the files needed. [`Reader::read`] then
    /// continues with records that are written later.
    pub(crate) fn read_backwards(
        &mut self,
        filter: &Filter,
        mut count: usize,
        mut visit: impl FnMut(Stored),
    ) {
        let start = self.start.take();
        for (number, path, from) in self.unread().into_iter().rev() {
            let Some(chunk) = Chunk::load(&path, number, from, filter) else { continue };
            let (candidates, end) = chunk.scan(filter);
            self.position = self.position.max((number, end));
            let records = candidates.into_iter().rev().filter_map(|at| chunk.decode(at));
            for stored in records.filter(|stored| filter.accepts(&stored.boot, &stored.entry)).take(count) {
                if start.as_ref().is_some_and(|start| start.has_passed(&stored.cursor())) {
                    return;
                }
                visit(stored);
                count -= 1;
            }
            if count == 0 {
                return;
            }
        }
    }

    /// Returns the last `count` records, oldest first.
    pub(crate) fn tail(&mut self, filter: &Filter, count: usize) -> Vec<Stored> {
        let mut last = Vec::new();
        self.read_backwards(filter, count, |stored| last.push(stored));
        last.reverse();
        last
    }

    /// Limits reading to the newest files, which together hold about `bytes` bytes.
    pub(crate) fn within_last(mut self, bytes: u64) -> Self {
        let mut total = 0;
        for (number, path) in files(&self.dir).into_iter().rev() {
            total += path.metadata().map_or(0, |file| file.len());
            if total >= bytes {
                self.position = (number, 0);
                break;
            }
        }
        self
    }

    /// Returns the ID of each boot with the times of its first and last records, oldest boot first.
    pub(crate) fn boots(&self) -> Vec<(String, u64, u64)> {
        let all: Vec<_> =
            files(&self.dir).into_iter().filter_map(|(_, path)| Some((open(&path)?.1, path))).collect();
        let span = |(_, path): &(String, PathBuf)| {
            let chunk = Chunk::load(path, 0, 0, &Filter::default())?;
            let (records, _) = chunk.scan(&Filter::default());
            let mut times = records.into_iter().filter_map(|at| Some(chunk.decode(at)?.entry.realtime));
            let first = times.next()?;
            Some((first, times.next_back().unwrap_or(first)))
        };
        let boot = |files: &[(String, PathBuf)]| {
            Some((files[0].0.clone(), files.iter().find_map(span)?.0, files.iter().rev().find_map(span)?.1))
        };
        all.chunk_by(|a, b| a.0 == b.0).filter_map(boot).collect()
    }

    /// Returns the number, path and first unread offset of each file that may have unread records, oldest first.
    fn unread(&self) -> Vec<(u64, PathBuf, u64)> {
        let (current, offset) = self.position;
        let remaining = files(&self.dir).into_iter().filter(|(number, _)| *number >= current);
        remaining.map(|(number, path)| (number, path, if number == current { offset } else { 0 })).collect()
    }
}

/// Checks that the caller may read the journal. [`Reader`] silently skips files that it cannot open.
///
/// # Errors
/// Fails if the directory cannot be opened, or if none of its files can.
pub(crate) fn check_access(dir: &Path) -> std::io::Result<()> {
    std::fs::read_dir(dir)?;
    let mut refused = None;
    for (_, path) in files(dir) {
        match File::open(path) {
            Ok(_) => return Ok(()),
            Err(error) => refused = Some(error),
        }
    }
    refused.map_or(Ok(()), Err)
}

/// Opens a journal file and returns it with the ID of the boot that wrote it.
fn open(path: &Path) -> Option<(File, String)> {
    let file = File::open(path).ok()?;
    let mut header = [0; HEADER];
    file.read_exact_at(&mut header, 0).ok()?;
    Some((file, String::from_utf8_lossy(header.strip_prefix(MAGIC)?).into_owned()))
}

/// The contents of a journal file from an offset to the end.
struct Chunk {
    boot: String,
    file: u64,
    offset: u64,
    bytes: Vec<u8>,
}

impl Chunk {
    /// Loads a file from offset `from`. The chunk is empty if the filter selects another boot.
    fn load(path: &Path, number: u64, from: u64, filter: &Filter) -> Option<Self> {
        let (file, boot) = open(path)?;
        let size = file.metadata().ok()?.len();
        let is_wanted = filter.boot.as_deref().is_none_or(|wanted| wanted == boot);
        let offset = if is_wanted { from.max(HEADER as u64) } else { size };
        let mut bytes = vec![0; usize::try_from(size.saturating_sub(offset)).ok()?];
        file.read_exact_at(&mut bytes, offset).ok()?;
        Some(Self { boot, file: number, offset, bytes })
    }

    /// Visits the records up to the first broken one. Returns the offset in the file at which to continue.
    fn read(&self, filter: &Filter, visit: &mut impl FnMut(Stored)) -> u64 {
        let (candidates, end) = self.scan(filter);
        for at in candidates {
            let Some(stored) = self.decode(at) else { return self.offset + at as u64 };
            if filter.accepts(&self.boot, &stored.entry) {
                visit(stored);
            }
        }
        end
    }

    /// Finds the records of the units that `filter` selects. Returns their offsets within this chunk, and the file
    /// offset at which the chunk's last record ends.
    fn scan(&self, filter: &Filter) -> (Vec<usize>, u64) {
        let mut wanted_units = BTreeMap::new();
        let mut candidates = Vec::new();
        let mut at = 0;
        while let Some((unit, length)) = Entry::peek(&self.bytes[at..]) {
            let is_wanted = filter.units.is_empty()
                || *wanted_units
                    .entry(unit)
                    .or_insert_with(|| any(&filter.units, &String::from_utf8_lossy(unit)));
            if is_wanted {
                candidates.push(at);
            }
            at += length;
        }
        (candidates, self.offset + at as u64)
    }

    fn decode(&self, at: usize) -> Option<Stored> {
        let (entry, _) = Entry::decode(&self.bytes[at..])?;
        Some(Stored { boot: self.boot.clone(), entry, file: self.file, offset: self.offset + at as u64 })
    }
}

/// Returns whether any pattern matches `text`. An empty list matches everything.
fn any(patterns: &[String], text: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| unit_file::glob::matches(pattern, text))
}
