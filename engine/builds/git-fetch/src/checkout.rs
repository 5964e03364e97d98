//! Writes the files of a commit and of its submodules.
//!
//! The checkout creates every entry and its parent directory itself, and never reuses an existing path. A symbolic link
//! in the git tree therefore cannot redirect a write.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use gix_hash::ObjectId;
use gix_object::tree::EntryKind;
use gix_object::{CommitRefIter, Kind, TreeRef};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};

use crate::attributes::Attributes;
use crate::git_dir::{GitDir, IndexEntry, create_directory};
use crate::objects::Objects;
use crate::remote::Remote;
use crate::session::Session;
use crate::submodules::{self, Submodule};
use crate::{Address, Revision, with_causes};

const MAX_ENTRIES: usize = 1_000_000;
const DEEPEST: usize = 256;

/// Checks out a revision below `scratch`, and returns the directory that the address selects.
pub(crate) fn run(
    session: &Session<'_>,
    address: &Address,
    revision: &Revision,
    scratch: &Path,
) -> io::Result<PathBuf> {
    let root = scratch.join("files");
    create_directory(&root)?;
    let wanted = root.join(address.subdirectory());
    let mut checkout = Checkout { session, address, scratch, wanted, entries: 0, pending: Vec::new() };
    let committed = checkout.repository(&address.remote, revision, &root)?;
    while let Some((remote, id, root)) = checkout.pending.pop() {
        let done = checkout.repository(&remote, &Revision { id, name: None }, &root);
        done.map_err(|error| io::Error::other(format!("submodule {remote}: {error}")))?;
    }
    if !checkout.wanted.is_dir() {
        return Err(io::Error::other(format!(
            "{} has no directory {:?}",
            revision.id,
            address.subdirectory()
        )));
    }
    if address.commit_times {
        set_times(&checkout.wanted, committed)?;
    }
    Ok(checkout.wanted)
}

struct Checkout<'a> {
    session: &'a Session<'a>,
    address: &'a Address,
    scratch: &'a Path,
    /// The selected subdirectory. Only its contents and its parent directories are written.
    wanted: PathBuf,
    entries: usize,
    /// The submodules that remain to be checked out, with their commits and directories.
    pending: Vec<(Remote, ObjectId, PathBuf)>,
}

/// The main repository or a submodule.
struct Repository<'a> {
    remote: &'a Remote,
    root: &'a Path,
    objects: Objects<'a>,
    attributes: Attributes,
    submodules: Vec<Submodule>,
    git_dir: GitDir,
}

impl Checkout<'_> {
    /// Checks out one revision of a repository into the empty directory `root`, and returns the time of the commit.
    fn repository(&mut self, remote: &Remote, revision: &Revision, root: &Path) -> io::Result<i64> {
        let git_dir = if self.address.has_git_dir() { root } else { self.scratch }.join(".git");
        let mut objects = Objects::fetch(self.session, remote, revision.id, &git_dir)?;
        let id = objects.peel(revision.id)?;
        let data = objects.read(id, Kind::Commit)?;
        let commit = || CommitRefIter::from_bytes(&data, id.kind());
        let mut repository = Repository {
            remote,
            root,
            objects,
            attributes: Attributes::default(),
            submodules: Vec::new(),
            git_dir: GitDir::default(),
        };
        self.tree(&mut repository, commit().tree_id().map_err(with_causes)?, Path::new(""))?;
        if self.address.has_git_dir() {
            repository.git_dir.write(&git_dir, remote, revision, id)?;
        } else {
            fs::remove_dir_all(&git_dir)?;
        }
        Ok(commit().committer().map_or(0, |committer| committer.seconds()))
    }

    fn tree(&mut self, repository: &mut Repository<'_>, id: ObjectId, directory: &Path) -> io::Result<()> {
        let data = repository.objects.read(id, Kind::Tree)?;
        let tree = TreeRef::from_bytes(&data, id.kind()).map_err(with_causes)?;
        repository.read_settings(&tree, directory)?;
        for entry in &tree.entries {
            let kind = entry.mode.kind();
            let id = entry.oid.to_owned();
            let path = directory.join(file_name(entry.filename)?);
            let target = repository.root.join(&path);
            if !self.is_wanted(&target, kind) {
                continue;
            }
            self.count(&target)?;
            let created = self.create(repository, kind, id, &path);
            created.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
            if kind == EntryKind::Tree {
                self.tree(repository, id, &path)?;
            } else if self.address.has_git_dir() {
                let path = path.as_os_str().as_bytes().to_vec();
                repository.git_dir.files.push(IndexEntry { path, mode: kind as u32, id });
            }
        }
        repository.attributes.leave(directory);
        Ok(())
    }

    fn is_wanted(&self, target: &Path, kind: EntryKind) -> bool {
        match self.wanted.starts_with(target) {
            true => matches!(kind, EntryKind::Tree | EntryKind::Commit),
            false => target.starts_with(&self.wanted),
        }
    }

    fn count(&mut self, target: &Path) -> io::Result<()> {
        self.entries += 1;
        if self.entries > MAX_ENTRIES {
            return Err(io::Error::other("the commit has more than 1,000,000 files"));
        }
        if target.iter().count() > self.scratch.iter().count() + 1 + DEEPEST {
            return Err(io::Error::other(format!("directories are nested more than {DEEPEST} deep")));
        }
        self.session.check_cancelled()
    }

    fn create(
        &mut self,
        repository: &mut Repository<'_>,
        kind: EntryKind,
        id: ObjectId,
        path: &Path,
    ) -> io::Result<()> {
        let target = repository.root.join(path);
        match kind {
            EntryKind::Tree => create_directory(&target),
            EntryKind::Link => symlink(OsStr::from_bytes(&repository.objects.read(id, Kind::Blob)?), target),
            EntryKind::Blob | EntryKind::BlobExecutable => {
                let content =
                    repository.attributes.convert(path, id, repository.objects.read(id, Kind::Blob)?)?;
                self.session.reserve(content.len())?;
                let mut file = File::create_new(target)?;
                file.set_permissions(Permissions::from_mode(kind as u32 & 0o777))?;
                file.write_all(&content)
            }
            EntryKind::Commit => {
                create_directory(&target)?;
                if self.address.submodules {
                    self.pending.extend(repository.submodule(path)?.map(|remote| (remote, id, target)));
                }
                Ok(())
            }
        }
    }
}

impl Repository<'_> {
    fn read_settings(&mut self, tree: &TreeRef<'_>, directory: &Path) -> io::Result<()> {
        for entry in tree.entries.iter().filter(|entry| entry.mode.is_blob()) {
            if entry.filename == ".gitattributes" {
                self.attributes.enter(directory, &self.objects.read(entry.oid.to_owned(), Kind::Blob)?);
            } else if entry.filename == ".gitmodules" && directory.as_os_str().is_empty() {
                let file = self.objects.read(entry.oid.to_owned(), Kind::Blob)?;
                self.submodules = submodules::parse(&String::from_utf8_lossy(&file));
            }
        }
        Ok(())
    }

    /// Registers the submodule at `path` and returns its remote, or `None` if the submodule should not be fetched.
    fn submodule(&mut self, path: &Path) -> io::Result<Option<Remote>> {
        let unlisted =
            || io::Error::other("the submodule is not in .gitmodules; add ?submodules=false to the URL");
        let module = self.submodules.iter().find(|it| Path::new(&it.path) == path).ok_or_else(unlisted)?;
        if module.is_skipped {
            return Ok(None);
        }
        let remote = self.remote.join(&module.url).map_err(io::Error::other)?;
        self.git_dir.submodules.push((module.name.clone(), remote.clone()));
        Ok(Some(remote))
    }
}

fn file_name(name: &[u8]) -> io::Result<&OsStr> {
    let is_reserved = matches!(name, b"" | b"." | b"..") || name.eq_ignore_ascii_case(b".git");
    if is_reserved || name.contains(&b'/') {
        return Err(io::Error::other(format!("invalid file name {:?}", OsStr::from_bytes(name))));
    }
    Ok(OsStr::from_bytes(name))
}

fn set_times(path: &Path, seconds: i64) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| set_times(&entry?.path(), seconds))?;
    }
    let time = Timespec { tv_sec: seconds, tv_nsec: 0 };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
