//! Reads the lines of several files as one stream. The stream reads ahead only when the caller asks whether a line is
//! the last.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use crate::Error;
use crate::options::Options;

/// The pattern space or the hold space.
#[derive(Clone)]
pub(crate) struct Line {
    pub(crate) text: Vec<u8>,
    /// Whether the line ended in a newline. False only for a file's last line, if its newline is missing.
    pub(crate) is_terminated: bool,
}

impl Line {
    pub(crate) const EMPTY: Self = Self { text: Vec::new(), is_terminated: true };
}

pub(crate) struct Input<'a> {
    options: &'a Options,
    remaining: &'a [PathBuf],
    open: Option<(&'a Path, BufReader<File>)>,
    /// The file of the line that was read last.
    pub(crate) name: &'a Path,
    pub(crate) line_number: u64,
    /// Whether any file was skipped because it could not be opened. The error has already been reported.
    pub(crate) has_skipped: bool,
}

/// Returns standard input as a file, bypassing the standard library's buffer.
pub(crate) fn stdin() -> io::Result<File> {
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

impl<'a> Input<'a> {
    pub(crate) fn new(files: &'a [PathBuf], options: &'a Options) -> Self {
        Self {
            options,
            remaining: files,
            open: None,
            name: Path::new("-"),
            line_number: 0,
            has_skipped: false,
        }
    }

    /// Opens the single input file for `-i`. Returns false if the file is skipped.
    pub(crate) fn is_editable(&mut self) -> Result<bool, Error> {
        if let Some(name) = self.remaining.first()
            && name.metadata().is_ok_and(|metadata| !metadata.is_file())
        {
            return Err(Error::io("edit", name)(io::Error::other("not a regular file")));
        }
        self.is_at_end().map(|_| !self.has_skipped)
    }

    /// Returns whether the next read may have to wait.
    pub(crate) fn is_drained(&self) -> bool {
        self.open.as_ref().is_none_or(|(_, reader)| reader.buffer().is_empty())
    }

    pub(crate) fn is_at_end(&mut self) -> Result<bool, Error> {
        loop {
            if let Some((name, reader)) = &mut self.open
                && !reader.fill_buf().map_err(Error::io("read", name))?.is_empty()
            {
                return Ok(false);
            }
            self.open = None;
            let Some(name) = self.remaining.split_off_first() else { return Ok(true) };
            let is_stdin = name.as_os_str() == "-" && self.options.in_place.is_none();
            let opened = if is_stdin { stdin() } else { File::open(name) };
            let opened = opened.and_then(|file| match file.metadata()?.is_dir() {
                true => Err(io::ErrorKind::IsADirectory.into()),
                false => Ok(file),
            });
            let capacity = if self.options.unbuffered { 1 } else { 64 << 10 };
            match opened {
                Ok(file) => self.open = Some((name, BufReader::with_capacity(capacity, file))),
                Err(error) => {
                    crate::report(&Error::io("read", name)(error));
                    self.has_skipped = true;
                }
            }
        }
    }

    /// Appends the next line to `line`. The caller must check [`Self::is_at_end`] first.
    pub(crate) fn read(&mut self, line: &mut Line) -> Result<(), Error> {
        if let Some((name, reader)) = &mut self.open {
            let end = self.options.line_end;
            reader.read_until(end, &mut line.text).map_err(Error::io("read", name))?;
            line.is_terminated = line.text.pop_if(|byte| *byte == end).is_some();
            self.name = name;
            self.line_number += 1;
        }
        Ok(())
    }
}

impl Drop for Input<'_> {
    /// Seeks back over input that was buffered but not used. In `(sed 1q; cat) < file`, this lets `cat` continue after
    /// the last line that sed read.
    fn drop(&mut self) {
        if let Some((_, reader)) = &mut self.open {
            let _ = reader.stream_position().and_then(|at| reader.get_mut().seek(io::SeekFrom::Start(at)));
        }
    }
}
