//! Implements `tar -c`. Files that cannot be read are reported and skipped, and the rest are archived.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek as _, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};
use rustix::fs::SeekFrom::{Data, Hole};
use tar::{EntryType, Header};

use super::list::Listing;
use super::options::{Format, Operand, as_path, without_final_slashes};
use super::transform::Subject;
use super::{DIFFERS, FAILED, Tar, header, stream};
use crate::accounts::{Ids, Names};
use crate::named;

const BLOCK: u64 = 512;
const RECORD: u64 = 20 * BLOCK;

pub(super) fn run(call: &Tar) -> io::Result<u8> {
    if call.packing.sparse && call.packing.format != Format::Gnu {
        return Err(io::Error::other("--sparse needs --format=gnu"));
    }
    let file = stream::create(call)?;
    let archive = identity(&file.metadata()?);
    stream::write(call, file, |out| {
        let mut packer = Packer {
            call,
            out,
            written: 0,
            archive,
            names: Names::read(),
            listing: Listing::new(call, call.archive().is_none()),
            linked: BTreeMap::new(),
            parents: Vec::new(),
            code: 0,
        };
        for operand in &call.operands {
            packer.add(operand, &operand.name)?;
        }
        if let Some(option) = &call.trailing_option {
            eprintln!("tar: --{option} has no effect after the last name; put it before the names");
            packer.code = FAILED;
        }
        packer.write(io::repeat(0).take(2 * BLOCK))?;
        packer.pad(RECORD)?;
        Ok(packer.code)
    })
}

/// Device and inode.
type Identity = (u64, u64);

fn identity(file: &Metadata) -> Identity {
    (file.dev(), file.ino())
}

struct Packer<'a> {
    call: &'a Tar,
    out: &'a mut dyn Write,
    written: u64,
    archive: Identity,
    names: Names,
    listing: Listing,
    /// The first stored name of each file that has several hard links.
    linked: BTreeMap<Identity, Vec<u8>>,
    /// The directories that are being read.
    parents: Vec<Identity>,
    code: u8,
}

/// A member that is ready to be written.
struct Prepared {
    header: Header,
    name: Vec<u8>,
    link: Vec<u8>,
    /// All blocks before the contents.
    head: Vec<u8>,
    contents: Option<(File, Vec<Range<u64>>)>,
}

impl Packer<'_> {
    fn add(&mut self, operand: &Operand, path: &Path) -> io::Result<()> {
        let call = self.call;
        if call.excludes(path, operand.position) {
            return Ok(());
        }
        let from: PathBuf = operand.directory.join(path);
        let file = if call.packing.dereference { from.metadata() } else { from.symlink_metadata() };
        if !self.parents.is_empty()
            && file.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        {
            self.note_change("file-removed", path, "File removed before we read it");
            return Ok(());
        }
        let Some(file) = self.checked(path, file) else { return Ok(()) };
        if file.is_file() && identity(&file) == self.archive {
            call.warn("ignore-archive", path, "file is the archive; not dumped");
            return Ok(());
        }
        if file.file_type().is_socket() {
            call.warn("file-ignored", path, "socket ignored");
            return Ok(());
        }
        if !file.is_dir() && call.packing.newer_mtime.is_some_and(|time| file.mtime() < time) {
            return Ok(());
        }
        let prepared = self.prepare(&from, path, &file);
        let Some(prepared) = self.checked(path, prepared) else { return Ok(()) };
        self.append(prepared, path, &file)?;
        let is_on_other_device = self.parents.first().is_some_and(|(device, _)| *device != file.dev());
        if !file.is_dir() || !operand.recurses || call.packing.one_file_system && is_on_other_device {
            return Ok(());
        }
        let entries = fs::read_dir(&from).and_then(|entries| entries.map(|it| Ok(it?.file_name())).collect());
        let mut entries: Vec<_> = self.checked(path, entries).unwrap_or_default();
        entries.sort();
        self.parents.push(identity(&file));
        entries.iter().try_for_each(|entry| self.add(operand, &path.join(entry)))?;
        self.parents.pop();
        Ok(())
    }

    fn prepare(&mut self, from: &Path, path: &Path, file: &Metadata) -> io::Result<Prepared> {
        let call = self.call;
        if call.packing.dereference && self.parents.contains(&identity(file)) {
            return Err(io::Error::other("the link leads to a directory that contains it"));
        }
        let plain = member_name(path, call.absolute_names);
        let mut name = call.renamed(plain, Subject::Name)?;
        if name.is_empty() {
            name.push(b'.');
        }
        if file.is_dir() && !name.ends_with(b"/") {
            name.push(b'/');
        }
        let mut header = self.header(file)?;
        let mut link = Vec::new();
        let mut sparse_map = Vec::new();
        let mut contents = None;
        if file.is_symlink() {
            link = call.renamed(fs::read_link(from)?.as_os_str().as_bytes(), Subject::SymbolicLink)?;
        } else if let Some(first) = self.linked.get(&identity(file)).filter(|first| *first != plain) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            link = call.renamed(first, Subject::HardLink)?;
        } else if file.is_file() {
            let opened = File::open(from)?;
            let mut extents = vec![Range { start: 0, end: file.len() }];
            if call.packing.sparse && file.blocks() * BLOCK < file.len() {
                extents = data_extents(&opened, file.len())?;
                sparse_map = header::set_sparse(&mut header, file.len(), &extents);
            }
            contents = Some((opened, extents));
        }
        let mut head =
            header::encode(call.packing.format, &mut header, &name, &link, call.xattrs.records(from)?)?;
        head.extend(sparse_map);
        if contents.is_some() && file.nlink() > 1 {
            self.linked.insert(identity(file), plain.to_vec());
        }
        Ok(Prepared { header, name, link, head, contents })
    }

    fn header(&self, file: &Metadata) -> io::Result<Header> {
        let options = &self.call.packing;
        let mut header = if options.format == Format::Gnu { Header::new_gnu() } else { Header::new_ustar() };
        header.set_metadata(file);
        header.set_mode(file.mode() & 0o7777);
        if let Some(changes) = &options.mode {
            let mode =
                uucore::mode::parse_chmod(header.mode()?, changes, file.is_dir(), uucore::mode::get_umask());
            header.set_mode(mode.map_err(|error| io::Error::other(error.to_string()))?);
        }
        header.set_mtime(options.mtime.unwrap_or(file.mtime()).max(0).cast_unsigned());
        header.set_device_major(u32::try_from(major(file.rdev())).map_err(io::Error::other)?)?;
        header.set_device_minor(u32::try_from(minor(file.rdev())).map_err(io::Error::other)?)?;
        let (user, uid) = account(&self.names.users, options.owner.as_deref(), file.uid())?;
        let (group, gid) = account(&self.names.groups, options.group.as_deref(), file.gid())?;
        header.set_uid(uid.into());
        header.set_gid(gid.into());
        if !self.call.numeric_owner {
            header.set_username(user)?;
            header.set_groupname(group)?;
        }
        Ok(header)
    }

    fn append(&mut self, member: Prepared, path: &Path, file: &Metadata) -> io::Result<()> {
        let given = if file.is_dir() { path.join("") } else { path.to_owned() };
        let shown = if self.call.show_transformed_names { as_path(&member.name) } else { &given };
        self.listing.print(&member.header, member.header.size()?, shown, as_path(&member.link))?;
        self.write(&member.head[..])?;
        let Some((mut contents, extents)) = member.contents else { return Ok(()) };
        for extent in extents.into_iter().filter(|extent| !extent.is_empty()) {
            contents.seek(SeekFrom::Start(extent.start))?;
            // The header has the size: a log that grows or shrinks meanwhile must not spoil what follows it.
            self.write((&contents).chain(io::repeat(0)).take(extent.end - extent.start))?;
        }
        let now = contents.metadata()?;
        if now.len() != file.len() || now.modified()? != file.modified()? {
            self.note_change("file-changed", path, "file changed as we read it");
        }
        self.pad(BLOCK)
    }

    fn write(&mut self, mut bytes: impl Read) -> io::Result<()> {
        self.written += io::copy(&mut bytes, self.out)?;
        Ok(())
    }

    fn pad(&mut self, unit: u64) -> io::Result<()> {
        self.write(io::repeat(0).take(self.written.next_multiple_of(unit) - self.written))
    }

    fn note_change(&mut self, keyword: &str, path: &Path, message: &str) {
        self.call.warn(keyword, path, message);
        if !self.call.packing.ignore_failed_read {
            self.code = self.code.max(DIFFERS);
        }
    }

    fn checked<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        if result.is_err() && !self.call.packing.ignore_failed_read {
            self.code = FAILED;
        }
        result.inspect_err(|error| eprintln!("tar: {}", named(path, error))).ok()
    }
}

/// Returns the name and ID of the user or group to store in the archive. They come from `requested`, the value of
/// `--owner` or `--group`, or else from `own`, the file's user or group ID.
fn account<'a>(ids: &'a Ids, requested: Option<&'a str>, own: u32) -> io::Result<(&'a str, u32)> {
    let by_number = |id| (ids.name(id).unwrap_or_default(), id);
    let Some(text) = requested else { return Ok(by_number(own)) };
    Ok(match text.split_once(':') {
        Some((name, id)) => {
            (name, id.parse().map_err(|_| io::Error::other(format!("`{id}` is not a valid ID")))?)
        }
        None => text.parse().map_or_else(|_| (text, ids.id(text).unwrap_or(own)), by_number),
    })
}

/// Returns the ranges of a file that are not holes, plus an empty range at its end.
fn data_extents(file: &File, size: u64) -> io::Result<Vec<Range<u64>>> {
    let mut extents = Vec::new();
    let mut end = 0;
    while end < size {
        let start = match rustix::fs::seek(file, Data(end)) {
            Err(rustix::io::Errno::NXIO) => break,
            start => start?.min(size),
        };
        end = rustix::fs::seek(file, Hole(start))?.min(size);
        extents.push(start..end);
    }
    extents.push(size..size);
    Ok(extents)
}

/// Returns the name under which a path is stored in the archive. Trailing slashes are removed. Unless
/// `is_absolute_allowed` is set, also removes any prefix that would escape the target directory.
fn member_name(path: &Path, is_absolute_allowed: bool) -> &[u8] {
    let mut name = without_final_slashes(path.as_os_str().as_bytes());
    let leads_out =
        |name: &[u8]| name.starts_with(b"/") || name.split(|byte| *byte == b'/').any(|part| part == b"..");
    while !is_absolute_allowed && leads_out(name) {
        name = name.splitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default();
    }
    name
}
