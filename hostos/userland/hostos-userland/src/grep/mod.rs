//! An implementation of `grep` that gives the same results as GNU grep. It uses the same regex engine as `sed`, except
//! with `-P`.
//!
//! This file chooses the files to search.

mod matcher;
mod options;
mod pcre;
mod search;

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::ExitCode;

use options::Grep;
use search::{SearchError, Searcher};

const TROUBLE: u8 = 2;

/// Runs `grep`, `egrep` or `fgrep`.
pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    match Grep::read(args) {
        Ok(call) => crate::finish("grep", TROUBLE, execute(call)),
        Err(usage) => crate::misused(&usage),
    }
}

fn execute(mut call: Grep) -> io::Result<u8> {
    if call.has_colour() {
        crate::words::warn_of_variables("grep", &["GREP_COLORS", "GREP_COLOR"]);
    }
    let patterns = call.take_patterns()?;
    if call.selects_nothing(&patterns) && !call.files_without_match {
        return Ok(1);
    }
    let matcher = matcher::Matcher::new(&call, &patterns)?;
    let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let mut walk = Walk {
        call: &call,
        output: identity(&out.metadata()?),
        searcher: Searcher::new(&call, matcher, BufWriter::new(out)),
        parents: Vec::new(),
        has_match: false,
        has_failed: false,
    };
    if call.operands.is_empty() {
        let (path, name) = if call.recurses() { (".", "") } else { ("-", "-") };
        walk.visit(Path::new(path), Path::new(name))?;
    }
    for operand in &call.operands {
        walk.visit(Path::new(operand), Path::new(operand))?;
    }
    walk.searcher.out.flush()?;
    Ok(if walk.has_failed && !walk.is_done() { TROUBLE } else { u8::from(!walk.has_match) })
}

fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

struct Walk<'a> {
    call: &'a Grep,
    searcher: Searcher<'a>,
    output: (u64, u64),
    /// The device and inode of each directory that is being read, for detecting loops.
    parents: Vec<(u64, u64)>,
    has_match: bool,
    has_failed: bool,
}

impl Walk<'_> {
    fn is_done(&self) -> bool {
        self.has_match && self.call.quiet
    }

    /// Searches a file or directory. Fails only if the output cannot be written.
    fn visit(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        if self.is_done() {
            return Ok(());
        }
        match self.search_path(path, name) {
            Ok(()) => {}
            Err(SearchError::Output(error)) => return Err(error),
            Err(SearchError::Input(error)) => {
                self.has_failed = true;
                if !self.call.no_messages {
                    self.searcher.out.flush()?;
                    eprintln!("grep: {}: {}", name.display(), uucore::error::strip_errno(&error));
                }
            }
        }
        Ok(())
    }

    fn search_path(&mut self, path: &Path, name: &Path) -> Result<(), SearchError> {
        let call = self.call;
        if path == Path::new("-") {
            return self
                .search_file(io::stdin().as_fd().try_clone_to_owned()?.into(), Path::new(&call.label));
        }
        let follows_links = self.parents.is_empty() || call.dereference_recursive;
        let file = if follows_links { path.metadata()? } else { path.symlink_metadata()? };
        if file.is_dir() {
            return self.search_directory(path, name, &file);
        }
        let reads_devices = call.devices.as_deref().map_or(follows_links, |action| action == "read");
        let is_readable = file.is_file() || reads_devices && !file.is_symlink();
        if is_readable && call.includes(self.filtered_name(name)) {
            self.search_file(File::open(path)?, name)?;
        }
        Ok(())
    }

    fn search_directory(
        &mut self,
        path: &Path,
        name: &Path,
        directory: &Metadata,
    ) -> Result<(), SearchError> {
        if self.call.skips_directory(self.filtered_name(name)) {
            return Ok(());
        }
        if !self.call.recurses() {
            return Err(io::Error::from_raw_os_error(libc::EISDIR).into());
        }
        if self.parents.contains(&identity(directory)) {
            eprintln!("grep: {}: warning: recursive directory loop", name.display());
            return Ok(());
        }
        let mut entries =
            fs::read_dir(path)?.map(|it| Ok(it?.file_name())).collect::<io::Result<Vec<_>>>()?;
        entries.sort();
        self.parents.push(identity(directory));
        for entry in entries {
            self.visit(&path.join(&entry), &name.join(&entry)).map_err(SearchError::Output)?;
        }
        self.parents.pop();
        Ok(())
    }

    /// Returns the name to compare with filters such as `--include`. For a file named on the command line, this is the
    /// whole path. For a file found inside a directory, it is the last component.
    fn filtered_name<'p>(&self, name: &'p Path) -> &'p Path {
        if self.parents.is_empty() {
            return name;
        }
        name.file_name().map_or(name, Path::new)
    }

    fn search_file(&mut self, file: File, name: &Path) -> Result<(), SearchError> {
        let call = self.call;
        let metadata = file.metadata()?;
        if call.prints_lines() && metadata.is_file() && identity(&metadata) == self.output {
            return Err(io::Error::other("input file is also the output").into());
        }
        let is_one_of_many = call.operands.len() > 1 || !self.parents.is_empty();
        let shows_name = call.with_filename || is_one_of_many && !call.no_filename;
        self.has_match |= self.searcher.search(file, name, shows_name)?;
        Ok(())
    }
}
