//! Finds the entries of a tree that a [`Selection`] matches, handling wildcards, links, `--parents` and `--exclude`.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use engine_image::dirfd;
use rustix::fs::{FileType, OFlags};

use super::{Entry, children, locate, resolve};
use crate::plan::op::Selection;
use crate::{Ignore, copy, golang};

/// The result of a selection. Hashing and copying both use it, so that they see the same files.
pub(crate) struct Selected {
    pub(super) matches: Vec<Match>,
    /// Whether `--parents` was given.
    pub(super) keeps_parents: bool,
    pub(super) exclude: Ignore,
}

pub(super) struct Match {
    /// The path as it was matched, relative to the `--parents` base directory (`pivot`) if there is one.
    pub name: PathBuf,
    /// The resolved path. A final symbolic link is followed, except with `--parents`.
    pub path: PathBuf,
    /// The directory that `name` is relative to, if `--parents` was given.
    pivot: Option<PathBuf>,
}

impl Match {
    /// Returns the name and descriptor of each directory between the pivot and the match, outermost first. Used for
    /// `--parents`.
    pub(super) fn parents(&self, root: BorrowedFd<'_>) -> io::Result<Vec<(&Path, OwnedFd)>> {
        let Some(pivot) = &self.pivot else { return Ok(Vec::new()) };
        let names: Vec<&Path> =
            self.name.ancestors().skip(1).filter(|name| !name.as_os_str().is_empty()).collect();
        let open = |name| dirfd::open_in(root, &pivot.join(name), OFlags::DIRECTORY);
        names.into_iter().rev().map(|name| Ok((name, open(name)?))).collect()
    }
}

impl Selected {
    /// Finds the matches of a selection. A path without wildcards must exist, but a pattern may match nothing.
    pub(crate) fn find(root: BorrowedFd<'_>, selection: &Selection) -> io::Result<Self> {
        let exclude = Ignore::parse(&selection.exclude.join("\n"))
            .map_err(|reason| io::Error::other(format!("invalid --exclude: {reason}")))?;
        let is_pattern = |path: &str| selection.wildcards && copy::has_wildcards(path);
        let path = &selection.path;
        let mut matches = Vec::new();
        match selection.pivot.as_deref() {
            Some(pattern) if is_pattern(pattern) => {
                for pivot in (Glob { root, start: Path::new(""), recursive: false }).names(pattern)? {
                    matches.extend(find_below(root, Some(&pivot), path, !path.is_empty())?);
                }
            }
            pivot => matches = find_below(root, pivot.map(Path::new), path, is_pattern(path))?,
        }
        let mut selected = Self { matches: Vec::new(), keeps_parents: selection.pivot.is_some(), exclude };
        for found in matches {
            let (parent, name) = locate(root, &found.path)?;
            let entry = Entry::of(parent.as_fd(), name)?;
            if selected.includes(&entry, selected.filtered_as(&found, &entry))? {
                selected.matches.push(found);
            }
        }
        Ok(selected)
    }

    /// Selects one path that is known to exist, without expanding wildcards.
    pub(crate) fn one(root: BorrowedFd<'_>, path: &Path) -> io::Result<Self> {
        let found = Match { name: path.to_owned(), path: resolve(root, path)?, pivot: None };
        Ok(Self { matches: vec![found], keeps_parents: false, exclude: Ignore::default() })
    }

    /// Returns the path that `--exclude` is matched against. Patterns are relative to the copied directory.
    pub(super) fn filtered_as<'a>(&self, found: &'a Match, entry: &Entry<'_>) -> &'a Path {
        match (self.keeps_parents, entry.kind()) {
            (true, _) => &found.name,
            (false, FileType::Directory) => Path::new(""),
            (false, _) => Path::new(found.name.file_name().unwrap_or_default()),
        }
    }

    /// Whether an entry is still selected after `--exclude` is applied. An excluded directory stays selected if a `!`
    /// pattern includes something below it.
    pub(super) fn includes(&self, entry: &Entry<'_>, path: &Path) -> io::Result<bool> {
        if self.exclude.is_empty()
            || path.as_os_str().is_empty()
            || !self.exclude.excludes(&path.to_string_lossy())
        {
            return Ok(true);
        }
        if entry.kind() == FileType::Directory && self.exclude.has_exceptions() {
            let directory = entry.open()?;
            for name in children(directory.as_fd(), path)? {
                if self.includes(&Entry::of(directory.as_fd(), &name)?, &path.join(&name))? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

fn find_below(
    root: BorrowedFd<'_>,
    pivot: Option<&Path>,
    path: &str,
    is_pattern: bool,
) -> io::Result<Vec<Match>> {
    let start = pivot.unwrap_or(Path::new(""));
    let names = match is_pattern {
        true => Glob { root, start, recursive: pivot.is_some() }.names(path)?,
        false => [PathBuf::from(path)].into(),
    };
    let mut matches: Vec<Match> = Vec::new();
    for name in names {
        // Skip paths below a matched directory, because that match already includes them.
        if matches.last().is_some_and(|last| name.starts_with(&last.name)) {
            continue;
        }
        let whole = start.join(&name);
        let path = match (pivot, name.file_name()) {
            (Some(_), Some(last)) => resolve(root, whole.parent().unwrap_or(start))?.join(last),
            _ => resolve(root, &whole)?,
        };
        if dirfd::lstat_in(root, &path).is_err() {
            let shown = format!("/{}", dirfd::clean(&whole).display());
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("{shown:?}: not found")));
        }
        matches.push(Match { name, path, pivot: pivot.map(Path::to_owned) });
    }
    Ok(matches)
}

struct Glob<'a> {
    root: BorrowedFd<'a>,
    start: &'a Path,
    /// Whether `**` matches any number of directories.
    recursive: bool,
}

impl Glob<'_> {
    fn names(&self, pattern: &str) -> io::Result<BTreeSet<PathBuf>> {
        let mut names = BTreeSet::new();
        self.expand(Path::new(""), &pattern.split('/').collect::<Vec<_>>(), &mut names)?;
        Ok(names)
    }

    fn expand(&self, below: &Path, parts: &[&str], found: &mut BTreeSet<PathBuf>) -> io::Result<()> {
        let Some((part, rest)) = parts.split_first() else {
            found.insert(below.to_owned());
            return Ok(());
        };
        let Ok(directory) = dirfd::open_directory_in(self.root, &self.start.join(below)) else {
            return Ok(());
        };
        let is_recursive = self.recursive && *part == "**" && !rest.is_empty();
        if is_recursive {
            self.expand(below, rest, found)?;
        }
        for name in children(directory.as_fd(), below)? {
            let matches = golang::matches(part, &name.to_string_lossy());
            if !matches.ok_or_else(|| io::Error::other(format!("syntax error in pattern {part:?}")))? {
                continue;
            }
            // Do not descend into a symbolic link that a wildcard matched.
            let is_directory =
                || Entry::of(directory.as_fd(), &name).is_ok_and(|it| it.kind() == FileType::Directory);
            if rest.is_empty() || !copy::has_wildcards(part) || is_directory() {
                self.expand(&below.join(&name), if is_recursive { parts } else { rest }, found)?;
            }
        }
        Ok(())
    }
}
