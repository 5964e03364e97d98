//! Prints the selected records, follows the journal, and keeps the file of `--cursor-file`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use replace_file::Durability;

use super::Call;
use crate::journal::{Cursor, Reader, Stored};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Call {
    pub(super) fn show(&self, out: &mut impl Write) -> io::Result<()> {
        let mut reader = Reader::new(&self.dir);
        let stored = self.cursor_file.as_deref().map(read_cursor).transpose()?.flatten();
        let start = stored.or(self.start.clone());
        let has_start = start.is_some();
        if let Some(start) = start {
            reader.seek(start);
        }
        let starts_near_end = self.follow && !has_start && self.filter.since.is_none();
        let lines = if self.no_tail { None } else { self.lines.or(starts_near_end.then_some(10)) };
        // With a cursor, `-n` selects the first lines from the cursor on, instead of the last lines.
        let limit = match lines {
            Some(count) if has_start && !self.follow => count,
            _ => usize::MAX,
        };
        let last = self.print(out, limit, |visit| match lines {
            _ if self.reverse => reader.read_backwards(&self.filter, lines.unwrap_or(usize::MAX), visit),
            Some(count) if !has_start => reader.tail(&self.filter, count).into_iter().for_each(visit),
            _ => reader.read(&self.filter, visit),
        })?;
        if self.follow {
            loop {
                std::thread::sleep(POLL_INTERVAL);
                self.print(out, usize::MAX, |visit| reader.read(&self.filter, visit))?;
            }
        }
        if last.is_none() && !self.quiet && !self.format.is_for_programs() {
            writeln!(out, "-- No entries --")?;
        }
        // `-n 0` asks where the journal ends.
        let end = || Some(Reader::new(&self.dir).tail(&self.filter, 1).pop()?.cursor());
        let end = if lines == Some(0) && !has_start { end() } else { None };
        self.save(end.as_ref())?;
        if self.show_cursor
            && let Some(cursor) = last.or(end)
        {
            writeln!(out, "-- cursor: {cursor}")?;
        }
        out.flush()
    }

    /// Prints the records that `read` finds, and returns the cursor of the last printed record. With `--cursor-file`,
    /// termination signals are blocked until that cursor is saved, so that the next run does not print these records
    /// again.
    fn print(
        &self,
        out: &mut impl Write,
        mut limit: usize,
        read: impl FnOnce(&mut dyn FnMut(Stored)),
    ) -> io::Result<Option<Cursor>> {
        let signals = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP];
        let deferred: SigSet =
            if self.cursor_file.is_some() { signals.into_iter().collect() } else { SigSet::empty() };
        deferred.thread_block()?;
        let host = crate::host::host_name();
        let mut written = Ok(None);
        read(&mut |stored| {
            if written.is_ok() && limit > 0 {
                limit -= 1;
                written = out.write_all(&self.render(&stored, &host)).map(|()| Some(stored));
            }
        });
        let last = written?.map(|stored| stored.cursor());
        out.flush()?;
        self.save(last.as_ref())?;
        deferred.thread_unblock()?;
        Ok(last)
    }

    fn save(&self, cursor: Option<&Cursor>) -> io::Result<()> {
        let (Some(path), Some(cursor)) = (&self.cursor_file, cursor) else { return Ok(()) };
        let fresh = path.with_added_extension("new");
        let fill = |file: &mut File| file.write_all(format!("{cursor}\n").as_bytes());
        let saved = replace_file::replace_via(&fresh, path, 0o666, Durability::OldOrNew, fill);
        saved.map_err(|error| io::Error::other(format!("cannot write {}: {error}", path.display())))
    }
}

/// Reads the cursor at which to continue. Returns `None` if the file is missing or empty.
fn read_cursor(path: &Path) -> io::Result<Option<Cursor>> {
    let cursor = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(text) if text.trim().is_empty() => return Ok(None),
        Ok(text) => text.trim().parse().map(Cursor::behind),
    };
    cursor.map(Some).map_err(|problem| io::Error::other(format!("{}: {problem}", path.display())))
}
