//! Writes the `.git` directory of a checkout. It is a shallow repository with a detached `HEAD`, in which `git status`
//! is clean.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use gix_hash::ObjectId;

use crate::remote::Remote;
use crate::{Revision, with_causes};

/// The data from which a checkout's `.git` is written.
#[derive(Default)]
pub(crate) struct GitDir {
    /// The checked-out files in tree order, which is also the order of a git index.
    pub files: Vec<IndexEntry>,
    /// The name and remote of each submodule.
    pub submodules: Vec<(String, Remote)>,
}

pub(crate) struct IndexEntry {
    pub path: Vec<u8>,
    pub mode: u32,
    pub id: ObjectId,
}

impl GitDir {
    /// Writes the rest of a `.git` directory that already contains the objects.
    pub(crate) fn write(
        &self,
        directory: &Path,
        remote: &Remote,
        revision: &Revision,
        commit: ObjectId,
    ) -> io::Result<()> {
        let write = |name: &str, content: &[u8]| create_file(&directory.join(name))?.write_all(content);
        for name in ["refs/heads", "refs/tags", "hooks", "info"] {
            create_directories(&directory.join(name))?;
        }
        for name in ["HEAD", "shallow"] {
            write(name, format!("{commit}\n").as_bytes())?;
        }
        if let Some(name) = &revision.name {
            write(name, format!("{}\n", revision.id).as_bytes())?;
        }
        write("config", self.config(remote, commit.kind()).as_bytes())?;
        write("index", &self.index(commit.kind())?)
    }

    fn config(&self, remote: &Remote, hash: gix_hash::Kind) -> String {
        let quoted = |text: &str| {
            format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
        };
        let mut text = String::from("[core]\n\tfilemode = true\n\tbare = false\n");
        text += match hash {
            gix_hash::Kind::Sha1 => "\trepositoryformatversion = 0\n",
            _ => "\trepositoryformatversion = 1\n[extensions]\n\tobjectformat = sha256\n",
        };
        text += &format!("[remote \"origin\"]\n\turl = {}\n", quoted(&remote.to_string()));
        text += "\tfetch = +refs/heads/*:refs/remotes/origin/*\n";
        for (name, remote) in &self.submodules {
            text += &format!("[submodule {}]\n\turl = {}\n", quoted(name), quoted(&remote.to_string()));
        }
        text
    }

    /// Encodes a version 2 git index. Times, inodes, owners and sizes are written as zero, because copying the checkout
    /// would invalidate this metadata anyway. When the metadata does not match a file, git compares the content
    /// instead.
    fn index(&self, hash: gix_hash::Kind) -> io::Result<Vec<u8>> {
        let mut index = [*b"DIRC", 2u32.to_be_bytes(), (self.files.len() as u32).to_be_bytes()].concat();
        for IndexEntry { path, mode, id } in &self.files {
            let length = (path.len().min(0xfff) as u16).to_be_bytes();
            let mut entry =
                [&[0; 24][..], &mode.to_be_bytes(), &[0; 12], id.as_slice(), &length, path].concat();
            entry.resize((entry.len() + 1).next_multiple_of(8), 0);
            index.extend(entry);
        }
        let mut hasher = gix_hash::hasher(hash);
        hasher.update(&index);
        index.extend(hasher.try_finalize().map_err(with_causes)?.as_slice());
        Ok(index)
    }
}

/// Creates a file with mode 644 regardless of the umask, along with its parent directories.
pub(crate) fn create_file(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), create_directories)?;
    let file = File::create_new(path)?;
    file.set_permissions(Permissions::from_mode(0o644))?;
    Ok(file)
}

pub(crate) fn create_directories(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|path| !path.exists()).collect();
    missing.into_iter().rev().try_for_each(create_directory)
}

/// Creates a directory. Fails if the path already exists.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}
