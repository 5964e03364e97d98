//! Writes a config's files, directories and links. Shallow paths come first, and hard links last.

use std::io;

use hostos_config::{Directory, File, Link, Owner, Storage};

use crate::accounts::Accounts;
use crate::fetch::Content;
use crate::prepare::FileContents;
use crate::root::{Access, Kind, OpenedPath, Root};

const FILE_MODE: u32 = 0o644;
const DIRECTORY_MODE: u32 = 0o755;

/// Why a file, directory or link could not be written.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A filesystem operation failed.
    #[error("cannot write {path}")]
    Write {
        /// The path that could not be written.
        path: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The path exists, and the config does not allow overwriting it.
    #[error("{path} is {what} already, and the config does not say `overwrite`")]
    Exists {
        /// The path that already exists.
        path: String,
        /// The kind of file that is at the path.
        what: &'static str,
    },
    /// The owning user or group does not exist in the target.
    #[error("{path} should belong to {kind} `{name}`, which the target does not have")]
    NoOwner {
        /// The path whose owner is unknown.
        path: String,
        /// The kind of owner: `user` or `group`.
        kind: &'static str,
        /// The unknown user or group name.
        name: String,
    },
    /// The owner's id is out of range.
    #[error("{path} cannot belong to number {id}")]
    BadOwner {
        /// The path whose owner is invalid.
        path: String,
        /// The invalid user or group id.
        id: i64,
    },
}

type Result<T> = std::result::Result<T, NodeError>;

/// Writes files, directories and links into one target.
pub(crate) struct Writer<'r> {
    pub(crate) root: &'r Root,
    pub(crate) accounts: &'r Accounts,
}

enum Node<'c> {
    Directory(&'c Directory),
    File(&'c File, &'c FileContents),
    Link(&'c Link),
}

impl Node<'_> {
    fn path(&self) -> &str {
        match self {
            Node::Directory(directory) => &directory.path,
            Node::File(file, _) => &file.path,
            Node::Link(link) => &link.path,
        }
    }

    /// Returns the sort key: by depth, with hard links last.
    fn order(&self) -> (bool, usize) {
        let hard = matches!(self, Node::Link(Link { hard: Some(true), .. }));
        (hard, self.path().split('/').filter(|component| !component.is_empty()).count())
    }
}

impl Writer<'_> {
    /// Writes all files, directories and links. `contents` must have the same order as `files`.
    pub(crate) fn write_all(
        &self,
        directories: &[Directory],
        files: &[File],
        contents: &[FileContents],
        links: &[Link],
    ) -> Result<()> {
        let mut nodes: Vec<Node<'_>> = directories.iter().map(Node::Directory).collect();
        nodes.extend(files.iter().zip(contents).map(|(file, contents)| Node::File(file, contents)));
        nodes.extend(links.iter().map(Node::Link));
        nodes.sort_by_key(Node::order);
        nodes.iter().try_for_each(|node| self.write(node))
    }

    /// Checks that all owners exist, before anything is written.
    pub(crate) fn check_owners(&self, storage: &Storage) -> Result<()> {
        let unset = Access { uid: 0, gid: 0, mode: 0 };
        let directories = storage.directories.iter().map(|node| (&node.path, &node.user, &node.group));
        let files = storage.files.iter().map(|node| (&node.path, &node.user, &node.group));
        let links = storage.links.iter().map(|node| (&node.path, &node.user, &node.group));
        directories
            .chain(files)
            .chain(links)
            .try_for_each(|(path, user, group)| self.access(path, user, group, None, unset).map(|_| ()))
    }

    fn write(&self, node: &Node<'_>) -> Result<()> {
        match node {
            Node::Directory(directory) => self.directory(directory),
            Node::File(file, contents) => self.file(file, contents),
            Node::Link(link) => self.link(link),
        }
    }

    fn directory(&self, directory: &Directory) -> Result<()> {
        let path = &directory.path;
        let failed = failed(path);
        let opened_path = self.root.open_parent(path).map_err(&failed)?;
        if directory.overwrite == Some(true) && path != "/" {
            opened_path.remove().map_err(&failed)?;
        }
        let old = match opened_path.kind().map_err(&failed)? {
            None => {
                opened_path.make_directory().map_err(&failed)?;
                Access { uid: 0, gid: 0, mode: DIRECTORY_MODE }
            }
            Some(Kind::Directory) => current(&opened_path).map_err(&failed)?,
            Some(kind) => return Err(NodeError::Exists { path: path.clone(), what: noun(kind) }),
        };
        let access = self.access(path, &directory.user, &directory.group, directory.mode, old)?;
        opened_path.set_access(access).map_err(&failed)
    }

    fn file(&self, file: &File, contents: &FileContents) -> Result<()> {
        let path = &file.path;
        let failed = failed(path);
        let opened_path = self.root.open_parent(path).map_err(&failed)?;
        let overwrite = file.overwrite == Some(true);
        let kind = opened_path.kind().map_err(&failed)?;
        let fresh = Access { uid: 0, gid: 0, mode: FILE_MODE };
        let existing = match kind {
            Some(Kind::File) => Some(opened_path.read().map_err(&failed)?),
            None => None,
            Some(_) if overwrite => None,
            Some(kind) => return Err(NodeError::Exists { path: path.clone(), what: noun(kind) }),
        };
        let same = match &existing {
            Some(existing) => contents.base.is_some() && contents.is(existing).map_err(&failed)?,
            None => false,
        };
        if existing.is_some() && contents.base.is_some() && !overwrite && !same {
            return Err(NodeError::Exists { path: path.clone(), what: "another file" });
        }
        let old =
            if existing.is_some() && !overwrite { current(&opened_path).map_err(&failed)? } else { fresh };
        let access = self.access(path, &file.user, &file.group, file.mode, old)?;
        if same {
            return opened_path.set_access(access).map_err(&failed);
        }
        if overwrite && matches!(kind, Some(Kind::Directory)) {
            opened_path.remove().map_err(&failed)?;
        }
        let parts = parts(contents, if overwrite { None } else { existing.as_deref() });
        drop(existing);
        opened_path
            .write(access, |file| {
                parts.iter().try_for_each(|part| io::copy(&mut part.reader(), file).map(|_| ()))
            })
            .map_err(&failed)
    }

    fn link(&self, link: &Link) -> Result<()> {
        let path = &link.path;
        let failed = failed(path);
        let opened_path = self.root.open_parent(path).map_err(&failed)?;
        let target = link.target.as_deref().unwrap_or_default();
        let hard = link.hard == Some(true);
        let kind = opened_path.kind().map_err(&failed)?;
        let source = if hard { Some(self.root.open_parent(target).map_err(&failed)?) } else { None };
        let same = match (&kind, &source) {
            (Some(_), Some(source)) => {
                source.inode().map_err(&failed)? == opened_path.inode().map_err(&failed)?
            }
            (Some(Kind::Symlink), None) => opened_path.link_target().map_err(&failed)? == target,
            _ => false,
        };
        match kind {
            Some(_) if link.overwrite == Some(true) && !same => opened_path.remove().map_err(&failed)?,
            Some(kind) if !same => return Err(NodeError::Exists { path: path.clone(), what: noun(kind) }),
            _ => {}
        }
        if let Some(source) = source {
            return if same { Ok(()) } else { opened_path.hard_link(&source).map_err(&failed) };
        }
        if same {
            opened_path.remove().map_err(&failed)?;
        }
        let fresh = Access { uid: 0, gid: 0, mode: 0o777 };
        let access = self.access(path, &link.user, &link.group, None, fresh)?;
        opened_path.symlink(target, access.uid, access.gid).map_err(&failed)
    }

    fn access(
        &self,
        path: &str,
        user: &Owner,
        group: &Owner,
        mode: Option<i64>,
        old: Access,
    ) -> Result<Access> {
        let uid_of = |name: &str| self.accounts.user(name).map(|user| user.uid);
        let uid = owner(path, "user", user, old.uid, uid_of)?;
        let gid = owner(path, "group", group, old.gid, |name| self.accounts.group_id(name))?;
        let mode = mode.and_then(|mode| u32::try_from(mode & 0o7777).ok()).unwrap_or(old.mode);
        Ok(Access { uid, gid, mode })
    }
}

/// Returns the parts of a file in order: the configured contents, and then the appended parts. If no contents are
/// configured, the file's existing contents (`kept`) come first instead.
fn parts(contents: &FileContents, kept: Option<&[u8]>) -> Vec<Content> {
    let mut parts: Vec<Content> = Vec::new();
    match (&contents.base, kept) {
        (Some(base), _) => parts.push(base.clone()),
        (None, Some(kept)) => parts.push(Content::from(kept.to_vec())),
        (None, None) => {}
    }
    parts.extend(contents.append.iter().cloned());
    parts
}

fn owner(
    path: &str,
    kind: &'static str,
    owner: &Owner,
    fallback: u32,
    lookup: impl FnOnce(&str) -> Option<u32>,
) -> Result<u32> {
    match (owner.id, owner.name.as_deref()) {
        (Some(id), _) => u32::try_from(id)
            .ok()
            .filter(|id| *id != u32::MAX)
            .ok_or_else(|| NodeError::BadOwner { path: path.into(), id }),
        (None, None | Some("")) => Ok(fallback),
        (None, Some(name)) => {
            lookup(name).ok_or_else(|| NodeError::NoOwner { path: path.into(), kind, name: name.into() })
        }
    }
}

fn current(opened_path: &OpenedPath) -> io::Result<Access> {
    Ok(opened_path.access()?.unwrap_or(Access { uid: 0, gid: 0, mode: FILE_MODE }))
}

fn noun(kind: Kind) -> &'static str {
    match kind {
        Kind::File => "a file",
        Kind::Directory => "a directory",
        Kind::Symlink => "a symbolic link",
        Kind::Other => "a device, pipe or socket",
    }
}

fn failed(path: &str) -> impl Fn(io::Error) -> NodeError + use<> {
    let path = path.to_owned();
    move |source| NodeError::Write { path: path.clone(), source }
}
