//! Writes a response to standard output, or to a file that is created when the first byte arrives.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use url::Url;

use crate::error::CurlError;
use crate::options::{OutputOptions, Resume};

/// Where the body of one URL goes.
pub(crate) struct Output {
    path: Option<PathBuf>,
    create_dirs: bool,
    /// The offset in the body at which this attempt begins.
    pub(crate) offset: u64,
    /// The number of existing bytes to keep in the file.
    kept: u64,
    open: Option<Box<dyn Write>>,
    /// Whether any attempt has written to the output.
    was_written: bool,
    /// The modification time to set on the finished file.
    pub(crate) modified: Option<SystemTime>,
}

impl Output {
    /// Creates the output for the URL at `index` on the command line.
    pub(crate) fn new(options: &OutputOptions, index: usize, url: &Url) -> Result<Self, CurlError> {
        let path = match options.targets.get(index) {
            Some(Some(path)) if path == Path::new("-") => None,
            Some(Some(path)) => Some(path.clone()),
            Some(None) => Some(remote_name(url)?),
            None if options.remote_name_all => Some(remote_name(url)?),
            None => None,
        };
        let path = path.map(|path| match &options.output_dir {
            Some(dir) => dir.join(path),
            None => path,
        });
        let kept = path.as_ref().and_then(|path| path.metadata().ok()).map_or(0, |file| file.len());
        let offset = match options.continue_at {
            None => 0,
            Some(Resume::At(offset)) => offset,
            Some(Resume::AtEnd | Resume::AtEndIfPossible) => kept,
        };
        Ok(Self {
            path,
            create_dirs: options.create_dirs,
            offset,
            kept,
            open: None,
            was_written: false,
            modified: None,
        })
    }

    /// Returns the file name for `%{filename_effective}`.
    pub(crate) fn name(&self) -> String {
        self.path.as_deref().map(|path| path.display().to_string()).unwrap_or_default()
    }

    /// Writes a chunk of the response.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), CurlError> {
        if self.open.is_none() {
            self.open = Some(self.open().map_err(CurlError::Write)?);
        }
        let Some(out) = &mut self.open else { return Ok(()) };
        self.was_written = true;
        out.write_all(bytes).map_err(CurlError::Write)?;
        // The reader of a stream of events wants each when it comes.
        if self.path.is_none() { self.flush() } else { Ok(()) }
    }

    /// Flushes buffered data, so that other processes can see it.
    pub(crate) fn flush(&mut self) -> Result<(), CurlError> {
        self.open.as_mut().map_or(Ok(()), |out| out.flush().map_err(CurlError::Write))
    }

    /// Completes the output. Creates an empty file if no data arrived.
    pub(crate) fn finish(&mut self) -> Result<(), CurlError> {
        if self.open.is_none() && self.path.is_some() {
            self.open = Some(self.open().map_err(CurlError::Write)?);
        }
        self.flush()?;
        let Some((path, time)) = self.regular_file().zip(self.modified) else { return Ok(()) };
        File::open(path).and_then(|file| file.set_modified(time)).map_err(CurlError::Write)
    }

    /// Removes the output file if the transfer has written to it.
    pub(crate) fn remove(&self) -> io::Result<()> {
        if !self.was_written {
            return Ok(());
        }
        self.regular_file().map_or(Ok(()), fs::remove_file)
    }

    /// Returns the output path if it names a regular file. Paths such as `/dev/stdout` give `None` even if they lead to
    /// a regular file, because the transfer does not own that file.
    fn regular_file(&self) -> Option<&Path> {
        self.path.as_deref().filter(|path| path.is_file() && path.parent() != Some(Path::new("/dev")))
    }

    /// Prepares for another attempt, discarding what the previous attempt wrote to the file.
    pub(crate) fn restart(&mut self) {
        if self.path.is_some() {
            self.open = None;
        }
    }

    fn open(&self) -> io::Result<Box<dyn Write>> {
        let Some(path) = &self.path else { return Ok(Box::new(io::stdout())) };
        if self.create_dirs
            && let Some(parent) = path.parent()
        {
            fs::create_dir_all(parent)?;
        }
        if self.offset == 0 || self.kept == 0 {
            return Ok(Box::new(File::create(path)?));
        }
        let file = File::options().append(true).open(path)?;
        file.set_len(self.kept)?;
        Ok(Box::new(file))
    }
}

/// Returns the last part of the URL's path.
fn remote_name(url: &Url) -> Result<PathBuf, CurlError> {
    let name = url.path().rsplit('/').next().unwrap_or_default();
    if name.is_empty() {
        let message = "Remote file name has no length";
        return Err(CurlError::Write(io::Error::new(io::ErrorKind::InvalidInput, message)));
    }
    Ok(PathBuf::from(name))
}
