//! `tar -c`. What cannot be read is reported and left out, and the rest is packed.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read as _, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};
use tar::{Builder, EntryType, Header};

use super::{Tar, is_standard};
use crate::named;

pub(super) fn pack(call: &Tar) -> io::Result<()> {
    if call.paths.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "name what to pack"));
    }
    call.codec().map_or(Ok(()), |codec| codec.check_encoder())?;
    let out = match call.file.as_deref().filter(|file| !is_standard(Some(file))) {
        Some(file) => File::create(file).map_err(|error| named(file, &error))?,
        None => std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?.into(),
    };
    let archive = identity(&out.metadata()?);
    let mut out = BufWriter::new(out);
    let is_complete = match call.codec() {
        Some(codec) => codec.encode(&mut out, None, |out| Packer::run(call, archive, out))?,
        None => Packer::run(call, archive, &mut out)?,
    };
    out.flush()?;
    if is_complete { Ok(()) } else { Err(io::Error::other("the archive lacks what could not be read")) }
}

/// Device and inode.
type Identity = (u64, u64);

fn identity(file: &Metadata) -> Identity {
    (file.dev(), file.ino())
}

struct Packer<'a> {
    call: &'a Tar,
    builder: Builder<&'a mut dyn Write>,
    archive: Identity,
    /// The first name of each file that has several.
    linked: BTreeMap<Identity, PathBuf>,
    is_complete: bool,
}

impl<'a> Packer<'a> {
    /// Returns whether everything could be read.
    fn run(call: &'a Tar, archive: Identity, out: &'a mut dyn Write) -> io::Result<bool> {
        let builder = Builder::new(out);
        let mut packer = Self { call, builder, archive, linked: BTreeMap::new(), is_complete: true };
        for path in &call.paths {
            packer.add(path)?;
        }
        packer.builder.finish()?;
        Ok(packer.is_complete)
    }

    fn add(&mut self, path: &Path) -> io::Result<()> {
        if self.call.excludes(path) {
            return Ok(());
        }
        let from = self.call.directory.as_deref().unwrap_or(Path::new("")).join(path);
        let Some(file) = self.checked(&from, fs::symlink_metadata(&from)) else { return Ok(()) };
        let is_archive = file.is_file() && identity(&file) == self.archive;
        if is_archive || file.file_type().is_socket() {
            eprintln!(
                "tar: {}: {} left out",
                path.display(),
                if is_archive { "the archive itself is" } else { "a socket is" }
            );
            return Ok(());
        }
        let name = member_name(path, file.is_dir());
        if self.call.verbose {
            let mut log: Box<dyn Write> = if is_standard(self.call.file.as_deref()) {
                Box::new(io::stderr())
            } else {
                Box::new(io::stdout())
            };
            writeln!(log, "{}", name.display())?;
        }
        self.append(&from, &name, &file)?;
        if file.is_dir() {
            let entries =
                fs::read_dir(&from).and_then(|entries| entries.map(|it| Ok(it?.file_name())).collect());
            let mut entries: Vec<_> = self.checked(&from, entries).unwrap_or_default();
            entries.sort();
            entries.iter().try_for_each(|entry| self.add(&path.join(entry)))?;
        }
        Ok(())
    }

    fn append(&mut self, from: &Path, name: &Path, file: &Metadata) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_metadata(file);
        if file.is_symlink() {
            let Some(target) = self.checked(from, fs::read_link(from)) else { return Ok(()) };
            self.append_xattrs(from)?;
            return self.builder.append_link(&mut header, name, target);
        }
        if !file.is_file() {
            header.set_device_major(u32::try_from(major(file.rdev())).map_err(io::Error::other)?)?;
            header.set_device_minor(u32::try_from(minor(file.rdev())).map_err(io::Error::other)?)?;
            self.append_xattrs(from)?;
            return self.builder.append_data(&mut header, name, io::empty());
        }
        if let Some(first) = self.linked.get(&identity(file)).filter(|first| *first != name) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            return self.builder.append_link(&mut header, name, first);
        }
        let Some(contents) = self.checked(from, File::open(from)) else { return Ok(()) };
        if file.nlink() > 1 {
            self.linked.insert(identity(file), name.to_owned());
        }
        self.append_xattrs(from)?;
        // The header has the size: a log that grows or shrinks meanwhile must not spoil what follows it.
        self.builder.append_data(&mut header, name, contents.chain(io::repeat(0)).take(file.len()))
    }

    /// They apply to the entry that follows.
    fn append_xattrs(&mut self, from: &Path) -> io::Result<()> {
        let records = self.checked(from, self.call.xattrs.records(from)).unwrap_or_default();
        if records.is_empty() {
            return Ok(());
        }
        self.builder
            .append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_slice())))
    }

    fn checked<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        self.is_complete &= result.is_ok();
        result.inspect_err(|error| eprintln!("tar: {}", named(path, error))).ok()
    }
}

/// Without a leading `/`, `./` or `../`; a directory ends in a slash.
fn member_name(path: &Path, is_directory: bool) -> PathBuf {
    let start = path.iter().enumerate().filter(|(_, part)| *part == "/" || *part == "..").last();
    let name: PathBuf =
        path.iter().skip(start.map_or(0, |(at, _)| at + 1)).filter(|part| *part != ".").collect();
    let name = if name.as_os_str().is_empty() { PathBuf::from(".") } else { name };
    if is_directory { name.join("") } else { name }
}
