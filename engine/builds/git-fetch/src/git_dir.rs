//! The `.git` of a checkout: a shallow repository with a detached `HEAD`, in which `git status` is clean.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use gix_hash::ObjectId;

use crate::remote::Remote;
use crate::{Revision, with_causes};

/// What a checkout records for its `.git`.
#[derive(Default)]
pub(crate) struct GitDir {
    /// In the order of the trees, which is that of an index.
    pub files: Vec<IndexEntry>,
    /// By name.
    pub submodules: Vec<(String, Remote)>,
}

pub(crate) struct IndexEntry {
    pub path: Vec<u8>,
    pub mode: u32,
    pub id: ObjectId,
}

impl GitDir {
    /// Completes a directory that has the objects.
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

    /// Version 2. Times, inodes, owners and sizes are zero: a copy changes them anyway, and git then compares content.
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

/// A new file of mode 644, whatever the umask, with the directories above it.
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

/// Fails if anything is there.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}
