//! Finds the sources of a `COPY` or `ADD` in the classic builder and computes their digests for the cache.
//! [`files::Copier`] does the copying.

use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use engine_image::digest::Hasher;
use engine_image::dirfd;
use rustix::fs::{AtFlags, FileType, Mode, OFlags};

use crate::error::BuildError;
use crate::plan::op;
use crate::{files, golang};

const BUFFER: usize = 256 * 1024;

/// A file or directory to copy.
pub(crate) struct Source {
    /// The path relative to the source's root, with symbolic links unresolved.
    pub path: PathBuf,
    /// The digest of the content, as `file:HEX` or `dir:HEX`.
    pub digest: String,
    /// Whether the file came from a URL. Such a file is never unpacked.
    pub downloaded: bool,
}

impl Source {
    /// If the source is an archive, mixes the version of the unpacking rules into its digest.
    pub(crate) fn mark_archive(&mut self, root: BorrowedFd<'_>) {
        if matches!(files::open_archive(|| dirfd::open_file_in(root, &self.path)), Ok(Some(_))) {
            self.digest = format!("file:{}", op::digest_of(&("unpack.v2", &self.digest)).hex());
        }
    }
}

/// Finds the files below `root` that one source argument matches. `instruction` and `from_context` determine the
/// wording of errors.
pub(crate) fn find(
    root: BorrowedFd<'_>,
    instruction: &str,
    word: &str,
    from_context: bool,
) -> Result<Vec<Source>, BuildError> {
    if from_context && climbs_out(word) {
        return Err(BuildError::failed(format!(
            "{instruction} failed: forbidden path outside the build context: {word} ()"
        )));
    }
    if !has_wildcards(word) {
        return Ok(vec![examine(root, &dirfd::clean(Path::new(word)), instruction, word, from_context)?]);
    }
    let pattern = dirfd::clean(Path::new(word));
    let mut found = Vec::new();
    walk(root, Path::new(""), &pattern.to_string_lossy(), &mut found)
        .map_err(|error| BuildError::failed(format!("{instruction} failed: {error}")))?;
    found.iter().map(|path| examine(root, path, instruction, word, from_context)).collect()
}

/// Returns the source for a downloaded file.
pub(crate) fn downloaded(root: BorrowedFd<'_>, name: &str) -> Result<Source, BuildError> {
    let source = examine(root, Path::new(name), "COPY", name, true)?;
    Ok(Source { downloaded: true, ..source })
}

fn climbs_out(word: &str) -> bool {
    let mut depth = 0;
    Path::new(word).components().any(|component| {
        match component {
            std::path::Component::ParentDir => depth -= 1,
            std::path::Component::Normal(_) => depth += 1,
            _ => {}
        }
        depth < 0
    })
}

pub(crate) fn has_wildcards(word: &str) -> bool {
    let mut chars = word.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => drop(chars.next()),
            '*' | '?' | '[' => return true,
            _ => {}
        }
    }
    false
}

fn walk(root: BorrowedFd<'_>, directory: &Path, pattern: &str, found: &mut Vec<PathBuf>) -> io::Result<()> {
    let opened = dirfd::open_in(root, directory, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW)?;
    for name in dirfd::entries(opened.as_fd())? {
        let path = directory.join(&name);
        if golang::matches(pattern, &path.to_string_lossy())
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "syntax error in pattern"))?
        {
            found.push(path.clone());
        }
        let stat = rustix::fs::statat(&opened, &name, AtFlags::SYMLINK_NOFOLLOW)?;
        let deeper = pattern.matches('/').count() > path.components().count() - 1;
        if deeper && FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            walk(root, &path, pattern, found)?;
        }
    }
    Ok(())
}

fn examine(
    root: BorrowedFd<'_>,
    path: &Path,
    instruction: &str,
    word: &str,
    from_context: bool,
) -> Result<Source, BuildError> {
    let stat = dirfd::stat_in(root, path).map_err(|_| {
        let shown = word.trim_start_matches('/');
        BuildError::failed(match from_context {
            true => format!(
                "{instruction} failed: file not found in build context or excluded by .dockerignore: stat {shown}: file does not exist"
            ),
            false => format!("{instruction} failed: stat {shown}: file does not exist"),
        })
    })?;
    let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
    let mut hasher = Hasher::new();
    let opened =
        dirfd::open_in(root, path, OFlags::PATH).map_err(|error| BuildError::failed(error.to_string()))?;
    let hashed =
        if is_directory { hash_directory(&opened, &mut hasher) } else { hash_opened(&opened, &mut hasher) };
    hashed.map_err(|error| {
        BuildError::failed(format!("{instruction} failed: could not read {word}: {error}"))
    })?;
    let digest = format!("{}:{}", if is_directory { "dir" } else { "file" }, hasher.finish().hex());
    Ok(Source { path: path.to_owned(), digest, downloaded: false })
}

/// Hashes the metadata of an entry for the cache key. As in Docker, timestamps are left out.
fn hash_stat(stat: &rustix::fs::Stat, hasher: &mut Hasher) {
    let kind = FileType::from_raw_mode(stat.st_mode);
    let size = if kind == FileType::RegularFile { stat.st_size } else { 0 };
    hasher.update(
        format!("{:o} {} {} {size} {}\n", stat.st_mode, stat.st_uid, stat.st_gid, stat.st_rdev).as_bytes(),
    );
}

fn hash_opened(opened: &OwnedFd, hasher: &mut Hasher) -> io::Result<()> {
    let stat = rustix::fs::fstat(opened)?;
    hash_stat(&stat, hasher);
    if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile {
        let again = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(opened));
        hash_content(std::fs::File::open(again)?, hasher)?;
    }
    Ok(())
}

fn hash_content(mut file: std::fs::File, hasher: &mut Hasher) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(()),
            read => hasher.update(&buffer[..read]),
        }
    }
}

fn hash_directory(directory: &OwnedFd, hasher: &mut Hasher) -> io::Result<()> {
    hash_stat(&rustix::fs::fstat(directory)?, hasher);
    let readable = rustix::fs::openat(
        directory,
        ".",
        OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    for name in dirfd::entries(readable.as_fd())? {
        hasher.update(name.as_bytes());
        hasher.update(b"\0");
        let stat = rustix::fs::statat(&readable, &name, AtFlags::SYMLINK_NOFOLLOW)?;
        let flags = OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                let inner = rustix::fs::openat(&readable, &name, flags | OFlags::PATH, Mode::empty())?;
                hash_directory(&inner, hasher)?;
            }
            FileType::RegularFile => {
                hash_stat(&stat, hasher);
                let inner = rustix::fs::openat(&readable, &name, flags | OFlags::RDONLY, Mode::empty())?;
                hash_content(inner.into(), hasher)?;
            }
            FileType::Symlink => {
                hash_stat(&stat, hasher);
                hasher.update(rustix::fs::readlinkat(&readable, &name, Vec::new())?.as_bytes());
            }
            _ => hash_stat(&stat, hasher),
        }
    }
    Ok(())
}

/// Returns one digest for all sources of an instruction, as shown to the user.
pub(crate) fn digest_of<'a>(sources: impl Iterator<Item = &'a Source>) -> String {
    match sources.collect::<Vec<_>>().as_slice() {
        [only] => only.digest.clone(),
        many => {
            let joined: Vec<&str> = many.iter().map(|source| source.digest.as_str()).collect();
            let mut hasher = Hasher::new();
            hasher.update(joined.join(",").as_bytes());
            format!("multi:{}", hasher.finish().hex())
        }
    }
}
