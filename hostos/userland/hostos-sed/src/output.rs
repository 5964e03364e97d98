//! An output file of sed. If an input line had no newline, the newline is added only when more output follows.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use crate::Error;

pub(crate) const STDOUT: &str = "/dev/stdout";

pub(crate) struct Output {
    name: PathBuf,
    writer: BufWriter<File>,
    line_end: u8,
    owes_line_end: bool,
}

impl Output {
    pub(crate) fn new(file: File, name: &Path, line_end: u8) -> Self {
        Self { name: name.to_owned(), writer: BufWriter::new(file), line_end, owes_line_end: false }
    }

    /// Opens an output file and truncates it, unless it is a standard stream.
    pub(crate) fn create(name: &Path, line_end: u8) -> Result<Self, Error> {
        let file = match name.to_str() {
            Some(STDOUT) => io::stdout().as_fd().try_clone_to_owned().map(File::from),
            Some("/dev/stderr") => io::stderr().as_fd().try_clone_to_owned().map(File::from),
            _ => File::create(name),
        };
        Ok(Self::new(file.map_err(Error::io("open", name))?, name, line_end))
    }

    pub(crate) fn line(&mut self, text: &[u8], is_terminated: bool) -> Result<(), Error> {
        self.bytes(text)?;
        self.owes_line_end = true;
        if is_terminated { self.bytes(b"") } else { Ok(()) }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let owed = &[self.line_end][..usize::from(std::mem::take(&mut self.owes_line_end))];
        let written = self.writer.write_all(owed).and_then(|()| self.writer.write_all(bytes));
        written.map_err(Error::io("write", &self.name))
    }

    /// Copies a file to the output. As POSIX specifies, a file that cannot be opened counts as empty.
    pub(crate) fn copy(&mut self, name: &Path) -> Result<(), Error> {
        self.bytes(b"")?;
        let Ok(mut file) = open_for_reading(name) else { return Ok(()) };
        io::copy(&mut file, &mut self.writer).map(drop).map_err(Error::io("copy", name))
    }

    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        self.writer.flush().map_err(Error::io("write", &self.name))
    }
}

/// Opens the file of an `r` or `R` command.
pub(crate) fn open_for_reading(name: &Path) -> io::Result<File> {
    if name.as_os_str() == "/dev/stdin" { crate::input::stdin() } else { File::open(name) }
}
