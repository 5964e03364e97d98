//! Reading, also while someone writes: whole records only, oldest first.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::record::{Entry, Transport};
use super::writer::files;
use super::{Cursor, HEADER, MAGIC};

/// A record and the boot it is of.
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

/// Which records are wanted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    /// Any of these units (patterns); none: all.
    pub(crate) units: Vec<String>,
    /// Any of these programs; none: all.
    pub(crate) identifiers: Vec<String>,
    /// Only the kernel's.
    pub(crate) kernel: bool,
    /// This boot only.
    pub(crate) boot: Option<String>,
    /// Not before, in microseconds since 1970.
    pub(crate) since: Option<u64>,
    /// Not after.
    pub(crate) until: Option<u64>,
    /// Not less important than this.
    pub(crate) priority: Option<(u8, u8)>,
    /// The message matches this.
    pub(crate) pattern: Option<regex::Regex>,
    pub(crate) pid: Option<u32>,
    /// Each of these fields has one of its values.
    pub(crate) fields: BTreeMap<String, Vec<String>>,
}

impl Filter {
    pub(crate) fn accepts(&self, boot: &str, entry: &Entry) -> bool {
        let any = |patterns: &[String], text: &str| {
            patterns.is_empty() || patterns.iter().any(|pattern| unit_file::glob::matches(pattern, text))
        };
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

/// Where reading has come to in each file.
#[derive(Debug)]
pub(crate) struct Reader {
    dir: PathBuf,
    positions: BTreeMap<u64, u64>,
    start: Option<Cursor>,
}

impl Reader {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), positions: BTreeMap::new(), start: None }
    }

    /// Passes over the records before `start`.
    pub(crate) fn seek(&mut self, start: Cursor) {
        let all = files(&self.dir);
        // Then the numbers are those that the cursor means, and no time has to be trusted.
        if all.iter().any(|(_, path)| open(path).is_some_and(|(_, boot)| boot == start.boot)) {
            self.positions.extend(
                all.iter().filter(|(number, _)| *number < start.file).map(|(number, _)| (*number, u64::MAX)),
            );
        }
        self.start = Some(start);
    }

    /// Calls `visit` for every record that came since the last call.
    pub(crate) fn read(&mut self, filter: &Filter, mut visit: impl FnMut(Stored)) {
        let mut visit = |stored: Stored| {
            // Once a record is new, so are all behind it.
            self.start.take_if(|start| !start.has_passed(&stored.cursor()));
            if self.start.is_none() {
                visit(stored);
            }
        };
        for (number, path) in files(&self.dir) {
            let from = self.positions.get(&number).copied().unwrap_or(0);
            if let Some(to) = read_file(&path, number, from, filter, &mut visit) {
                self.positions.insert(number, to);
            }
        }
    }

    /// The last records, oldest first.
    pub(crate) fn tail(&mut self, filter: &Filter, count: usize) -> Vec<Stored> {
        let mut last = VecDeque::new();
        self.read(filter, |stored| {
            if last.len() == count {
                last.pop_front();
            }
            if count > 0 {
                last.push_back(stored);
            }
        });
        last.into()
    }

    /// Ids of all boots, oldest first, each with its first and last moment.
    pub(crate) fn boots(&mut self) -> Vec<(String, u64, u64)> {
        let mut boots: Vec<(String, u64, u64)> = Vec::new();
        self.read(&Filter::default(), |stored| match boots.last_mut() {
            Some((boot, _, last)) if *boot == stored.boot => *last = stored.entry.realtime,
            _ => boots.push((stored.boot, stored.entry.realtime, stored.entry.realtime)),
        });
        boots
    }
}

/// May the caller read the journal? [`Reader`] passes over what it cannot open.
///
/// # Errors
/// The directory, or every file in it, cannot be opened.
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

/// A file, and the boot that wrote it.
fn open(path: &Path) -> Option<(File, String)> {
    let file = File::open(path).ok()?;
    let mut header = [0; HEADER];
    file.read_exact_at(&mut header, 0).ok()?;
    Some((file, String::from_utf8_lossy(header.strip_prefix(MAGIC)?).into_owned()))
}

fn read_file(
    path: &Path,
    number: u64,
    from: u64,
    filter: &Filter,
    visit: &mut impl FnMut(Stored),
) -> Option<u64> {
    let (file, boot) = open(path)?;
    if filter.boot.as_deref().is_some_and(|wanted| wanted != boot) {
        return Some(file.metadata().ok()?.len());
    }
    let mut at = from.max(HEADER as u64);
    let size = file.metadata().ok()?.len();
    let mut bytes = vec![0; usize::try_from(size.saturating_sub(at)).ok()?];
    file.read_exact_at(&mut bytes, at).ok()?;
    let mut rest = bytes.as_slice();
    while let Some((entry, length)) = Entry::decode(rest) {
        if filter.accepts(&boot, &entry) {
            visit(Stored { boot: boot.clone(), entry, file: number, offset: at });
        }
        rest = &rest[length..];
        at += length as u64;
    }
    Some(at)
}
