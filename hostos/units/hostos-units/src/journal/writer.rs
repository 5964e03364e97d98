//! Appends records, rotates files, deletes the oldest files and syncs periodically. A disk error never stops the
//! supervisor: the record is lost, and the writer tries again with the next record.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::record::Entry;
use super::settings::{Settings, Space};
use super::{HEADER, MAGIC};

/// The maximum size of a journal file. It is small because a reader holds one whole file in memory.
const LARGEST_FILE: u64 = 8 << 20;

#[derive(Debug)]
pub(crate) struct Writer {
    dir: Option<PathBuf>,
    settings: Settings,
    default_max: u64,
    /// The size at which the next file begins.
    file_max: u64,
    file: Option<File>,
    size: u64,
    number: u64,
    dirty: bool,
    urgent: bool,
    buffer: Vec<u8>,
}

impl Writer {
    /// Opens the newest file of this boot for appending. If there is none, the first record creates a file.
    pub(crate) fn open(dir: Option<&Path>, default_max: u64) -> Self {
        let mut writer = Self {
            dir: dir.map(Path::to_owned),
            settings: Settings::default(),
            default_max,
            file_max: LARGEST_FILE.min(default_max / 8),
            file: None,
            size: 0,
            number: 0,
            dirty: false,
            urgent: false,
            buffer: Vec::new(),
        };
        if let Some(dir) = dir {
            if let Err(error) = fs::create_dir_all(dir) {
                tracing::warn!(path = %dir.display(), %error, "could not create the journal's directory");
            }
            if let Some((number, path)) = files(dir).pop() {
                writer.number = number;
                writer.continue_file(&path);
            }
        }
        writer
    }

    /// Applies new settings. A smaller size limit deletes old files immediately.
    pub(crate) fn configure(&mut self, settings: Settings) {
        if settings != self.settings {
            self.settings = settings;
            self.forget_oldest();
        }
    }

    /// Reopens the newest file if it belongs to this boot, and truncates a torn last record.
    fn continue_file(&mut self, path: &Path) {
        let Ok(bytes) = fs::read(path) else { return };
        let header = bytes.get(..HEADER);
        if header != Some(&header_bytes()[..]) {
            return;
        }
        let mut end = HEADER;
        while let Some((_, length)) = Entry::decode(&bytes[end..]) {
            end += length;
        }
        let Ok(file) = OpenOptions::new().append(true).open(path) else { return };
        if end < bytes.len() && file.set_len(end as u64).is_err() {
            return;
        }
        self.file = Some(file);
        self.size = end as u64;
    }

    pub(crate) fn append(&mut self, entry: &Entry) {
        if self.dir.is_none() {
            return;
        }
        self.buffer.clear();
        entry.encode(&mut self.buffer);
        let length = self.buffer.len() as u64;
        if self.file.is_none() || self.size + length > self.file_max {
            self.rotate();
        }
        let Some(file) = &mut self.file else { return };
        if file.write_all(&self.buffer).is_ok() {
            self.size += length;
            self.dirty = true;
            self.urgent |= entry.priority <= 3;
        } else {
            // A part may have been written; the next record begins a new file.
            self.file = None;
        }
    }

    fn rotate(&mut self) {
        self.sync();
        self.file = None;
        let Some(dir) = &self.dir else { return };
        self.number += 1;
        let path = dir.join(format!("{:016x}.journal", self.number));
        let mut options = OpenOptions::new();
        let Ok(mut file) = options.append(true).create_new(true).mode(0o640).open(&path) else { return };
        if file.write_all(&header_bytes()).is_ok() {
            self.size = HEADER as u64;
            self.file = Some(file);
        } else {
            // On a full disk each record would leave an empty file otherwise.
            let _ = fs::remove_file(&path);
            self.number -= 1;
        }
        self.forget_oldest();
    }

    fn forget_oldest(&mut self) {
        let Some(dir) = &self.dir else { return };
        let mut all = files(dir);
        let size = |path: &Path| fs::metadata(path).map_or(0, |meta| meta.len());
        let used = all.iter().map(|(_, path)| size(path)).sum();
        let max = self.settings.size(Space::of(dir, used), self.default_max);
        self.file_max = LARGEST_FILE.min(max / 8);
        // Reserve room for the newest file to grow to its full size.
        let mut total = used + self.file_max.saturating_sub(self.size);
        all.pop();
        for (_, path) in all {
            if total <= max {
                return;
            }
            total = total.saturating_sub(size(&path));
            let _ = fs::remove_file(path);
        }
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Returns how long written records may stay unsynced. Errors are synced sooner.
    pub(crate) fn sync_after(&self) -> Duration {
        Duration::from_secs(if self.urgent { 1 } else { 10 })
    }

    pub(crate) fn sync(&mut self) {
        if self.dirty
            && let Some(file) = &self.file
        {
            // An error is not logged, because the log line would need another sync. The kernel reports a failing disk
            // anyway.
            let _ = file.sync_data();
        }
        self.dirty = false;
        self.urgent = false;
    }
}

fn header_bytes() -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(format!("{:0>32}", crate::host::boot_id()).into_bytes());
    bytes
}

/// Lists all journal files with their numbers, oldest first.
pub(crate) fn files(dir: &Path) -> Vec<(u64, PathBuf)> {
    let mut found: Vec<_> = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name();
            let number = name.to_str()?.strip_suffix(".journal")?;
            Some((u64::from_str_radix(number, 16).ok()?, entry.path()))
        })
        .collect();
    found.sort();
    found
}
