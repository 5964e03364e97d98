//! Reads an archive, selects the members that the command line names, and maps each member to a file path.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use tar::{Archive, EntryType, Header};

use super::list::Listing;
use super::options::{as_path, without_final_slashes};
use super::transform::Subject;
use super::{FAILED, Tar, stream};
use crate::accounts::Names;

pub(super) type Entry<'a, 'r> = tar::Entry<'a, &'r mut dyn Read>;

/// A member, after `--transform` and `--strip-components`.
pub(super) struct Member<'a> {
    /// The directory that the member's names are relative to.
    pub(super) directory: &'a Path,
    pub(super) name: PathBuf,
    /// The target of a link.
    pub(super) link: PathBuf,
    pub(super) kind: EntryType,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The modification time, as seconds and nanoseconds.
    pub(super) modified: (i64, i64),
}

/// Lists and visits the selected members. Returns the highest exit code.
pub(super) fn each(
    call: &Tar,
    mut visit: impl FnMut(&Member<'_>, &mut Entry<'_, '_>) -> io::Result<u8>,
) -> io::Result<u8> {
    let mut found = vec![false; call.operands.len()];
    let mut listing = Listing::new(call, call.unpacking.to_stdout);
    let names = if call.numeric_owner { Names::default() } else { Names::read() };
    let mut code = 0;
    stream::read(call, |source| {
        let mut archive = Archive::new(source);
        archive.set_ignore_zeros(call.unpacking.ignore_zeros);
        for (index, entry) in archive.entries()?.enumerate() {
            let mut entry = entry.map_err(|error| match index {
                0 => io::Error::other("This does not look like a tar archive"),
                _ => error,
            })?;
            let stored = entry.path()?.into_owned();
            if entry.header().entry_type().is_pax_global_extensions() {
                continue;
            }
            let Some(directory) = select(call, &stored, &mut found) else { continue };
            let member = Member::read(call, directory, &names, &mut entry)?;
            if member.name.as_os_str().is_empty() && !call.list {
                continue;
            }
            let mut transformed = member.name.clone();
            if entry.path_bytes().ends_with(b"/") {
                transformed.as_mut_os_string().push("/");
            }
            let shown = if call.show_transformed_names { &transformed } else { &stored };
            listing.print(entry.header(), entry.size(), shown, &member.link)?;
            match visit(&member, &mut entry) {
                Ok(outcome) => code = code.max(outcome),
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Err(error),
                Err(error) => {
                    eprintln!("tar: {}: {}", member.name.display(), error_causes::with_causes(&error));
                    code = FAILED;
                }
            }
        }
        io::stdout().flush()
    })?;
    for (operand, _) in call.operands.iter().zip(found).filter(|(_, found)| !found) {
        eprintln!("tar: {}: Not found in archive", operand.name.display());
        code = FAILED;
    }
    Ok(code)
}

/// Returns the base directory for a member, or `None` if the member is not selected.
fn select<'a>(call: &'a Tar, name: &Path, found: &mut [bool]) -> Option<&'a Path> {
    let mut directory = call.operands.is_empty().then_some(call.last_directory.as_path());
    for (operand, found) in call.operands.iter().zip(found) {
        if call.selects(operand, name) {
            *found = true;
            directory.get_or_insert(&operand.directory);
        }
    }
    // Unlike in packing, the position of an exclusion does not matter.
    if call.excludes(name, usize::MAX) { None } else { directory }
}

impl<'a> Member<'a> {
    fn read(call: &Tar, directory: &'a Path, names: &Names, entry: &mut Entry<'_, '_>) -> io::Result<Self> {
        let modified = modified(entry)?;
        let header = entry.header();
        let stored = entry.path_bytes();
        let kind = match header.entry_type() {
            EntryType::Regular if stored.ends_with(b"/") => EntryType::Directory,
            // Incremental backups store directories with type `D`.
            other if other.as_byte() == b'D' => EntryType::Directory,
            other => other,
        };
        let link = entry.link_name_bytes().unwrap_or_default();
        let link = match kind {
            EntryType::Link => local_name(call, &link, Subject::HardLink)?,
            EntryType::Symlink => as_path(&call.renamed(&link, Subject::SymbolicLink)?).to_owned(),
            _ => PathBuf::new(),
        };
        let number = |id: io::Result<u64>| u32::try_from(id.unwrap_or(0)).map_err(io::Error::other);
        let uid = header.username().ok().flatten().and_then(|name| names.users.id(name));
        let gid = header.groupname().ok().flatten().and_then(|name| names.groups.id(name));
        Ok(Self {
            directory,
            name: local_name(call, &stored, Subject::Name)?,
            link,
            kind,
            mode: header.mode().unwrap_or(0o644) & 0o7777,
            uid: uid.unwrap_or(number(header.uid())?),
            gid: gid.unwrap_or(number(header.gid())?),
            modified,
        })
    }

    /// Returns the member's path. Any trailing slash is removed, because it would make the kernel follow a symlink at
    /// that path.
    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(&self.name).components().collect()
    }
}

pub(super) fn device(header: &Header) -> (u32, u32) {
    (header.device_major().ok().flatten().unwrap_or(0), header.device_minor().ok().flatten().unwrap_or(0))
}

/// Returns a member's modification time, using the more precise value in the pax records if there is one. Fails if
/// those records describe a sparse file, because the tar crate would mistake the sparse map for file contents.
fn modified(entry: &mut Entry<'_, '_>) -> io::Result<(i64, i64)> {
    let mut time = (entry.header().mtime().unwrap_or(0).cast_signed(), 0);
    for record in entry.pax_extensions()?.into_iter().flatten().map_while(Result::ok) {
        if record.key_bytes().starts_with(b"GNU.sparse.") {
            return Err(io::Error::other(
                "sparse files in the posix format are not supported; use --format=gnu",
            ));
        }
        if record.key_bytes() == b"mtime"
            && let Some((seconds, nanos)) = pax_time::parse(record.value_bytes())
        {
            time = (seconds, nanos.into());
        }
    }
    Ok(time)
}

fn local_name(call: &Tar, stored: &[u8], subject: Subject) -> io::Result<PathBuf> {
    fn relative(name: &[u8]) -> &[u8] {
        &name[name.iter().take_while(|byte| **byte == b'/').count()..]
    }
    let mut renamed = call.renamed(without_final_slashes(stored), subject)?;
    if renamed.is_empty() {
        renamed.push(b'.');
    }
    let mut name = if call.absolute_names { &renamed } else { relative(&renamed) };
    for _ in 0..call.strip_components.min(name.len()) {
        name = relative(relative(name).splitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default());
    }
    Ok(as_path(name).to_owned())
}
