//! Plans the mounts of a service, as a list of steps for a new mount namespace. This module mounts nothing and reads no
//! file.
//!
//! A plan first builds the tree, from the root downwards, and then restricts parts of it. Three rules keep one key from
//! cancelling another:
//!
//! - Paths are compared after links are resolved, in the tree as the unit will see it. On a machine, for example,
//!   `/home` is below `/var`.
//! - The rule for a file's nearest enclosing path applies. If one path has several rules, the strictest applies.
//! - No step lifts a restriction. A "writable" path is only as writable as it is on the host.

mod request;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub use request::Request;
use request::{IfMissing, Mount, Rule};
use tree::Tree;

/// The kind of file at a path, without following a final symlink.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Node {
    Directory,
    /// A regular file, a socket or a pipe.
    File,
    /// A device with this number.
    Device(u64),
    /// A symbolic link with this target.
    Link(PathBuf),
}

/// A function that inspects a host path. It returns `None` if the path is missing. Its error value is a message for the
/// journal.
pub type Inspect<'a> = &'a dyn Fn(&Path) -> Result<Option<Node>, String>;

/// The source of a mount.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// An empty file or directory without permissions.
    Inaccessible,
    /// A bind mount of the host path `from`. The mount shows what that path held before the plan's first step. If
    /// `recursive` is true, submounts are included.
    Bind { from: PathBuf, recursive: bool },
    /// A new procfs with these options.
    Proc(String),
    /// A new tmpfs with these options. It is writable until the restrictions are applied.
    Tmpfs(String),
}

/// One change to the tree. Its path is below the unit's root and has no links.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Creates a mount point or an entry of a private `/dev`.
    Create(PathBuf, Node),
    Mount(PathBuf, Source),
}

/// A restriction on part of the tree, which applies in addition to the host's restrictions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restriction {
    pub read_only: bool,
    pub no_exec: bool,
}

/// The steps that build the filesystem tree that one process sees.
#[derive(Debug)]
#[non_exhaustive]
pub struct MountPlan {
    /// The host directory that is the root of the tree.
    pub root: PathBuf,
    /// The steps, in the order in which to perform them.
    pub steps: Vec<Step>,
    /// The restrictions, parents first. Each applies to its subtree, except where a deeper entry overrides it.
    pub restrictions: Vec<(PathBuf, Restriction)>,
}

impl Request {
    /// Computes the plan for the host's files as they are now.
    ///
    /// # Errors
    /// Fails if a path is missing or cannot be resolved. The error message names the path.
    pub fn plan(&self, inspect: Inspect<'_>) -> Result<MountPlan, String> {
        let host = Tree::new("/".into(), inspect);
        let root = host.resolve(&self.root)?;
        if host.node(&root)? != Some(Node::Directory) {
            return Err(format!("{} is not a directory", self.root.display()));
        }
        let mut tree = Tree::new(root.clone(), inspect);
        let mut read_only = BTreeMap::new();
        let mut pending = with_resolved_sources(&self.mounts, &host)?;
        while let Some((path, mount)) = take_topmost(&mut pending, &tree)? {
            if place(&mut tree, &host, &path, &mount)? {
                *read_only.entry(path).or_default() |= mount.read_only;
            }
        }
        add_rules(&self.read_only, &tree, &host, &mut read_only)?;
        let mut no_exec = BTreeMap::new();
        add_rules(&self.no_exec, &tree, &host, &mut no_exec)?;
        Ok(MountPlan { root, steps: tree.steps, restrictions: restrictions(&read_only, &no_exec) })
    }
}

fn add_rules(
    rules: &[Rule],
    tree: &Tree<'_>,
    host: &Tree<'_>,
    resolved: &mut BTreeMap<PathBuf, bool>,
) -> Result<(), String> {
    for rule in rules {
        let path = tree.resolve(&rule.path)?;
        if tree.is_inaccessible(&path) {
            continue;
        }
        if tree.node(&path)?.is_some() {
            *resolved.entry(path).or_default() |= rule.forbids;
        } else if !rule.optional && !tree.leaves_out(host, &rule.path)? {
            return Err(missing(&rule.path));
        }
    }
    Ok(())
}

/// Resolves the sources of bind mounts, and drops optional binds whose source is missing.
fn with_resolved_sources(mounts: &[Mount], host: &Tree<'_>) -> Result<Vec<Mount>, String> {
    let mut found = Vec::new();
    for mut mount in mounts.iter().cloned() {
        if let Source::Bind { from, .. } = &mut mount.source {
            let resolved = host.resolve(from)?;
            match host.node(&resolved)? {
                Some(_) => *from = resolved,
                None if mount.optional_source => continue,
                None => return Err(missing(from)),
            }
        }
        found.push(mount);
    }
    Ok(found)
}

/// Removes and returns the pending mount closest to the root. Paths are resolved on every call, because each mount may
/// add or hide symlinks.
fn take_topmost(pending: &mut Vec<Mount>, tree: &Tree<'_>) -> Result<Option<(PathBuf, Mount)>, String> {
    let paths = pending.iter().map(|mount| tree.resolve(&mount.path)).collect::<Result<Vec<_>, _>>()?;
    Ok(paths.into_iter().zip(0..).min().map(|(path, index)| (path, pending.remove(index))))
}

/// Adds the steps that mount `mount` at `path`, creating the mount point if necessary. Returns whether `path` has a
/// mount afterwards, which is false if the mount was skipped.
fn place(tree: &mut Tree<'_>, host: &Tree<'_>, path: &Path, mount: &Mount) -> Result<bool, String> {
    if tree.is_inaccessible(path) {
        return Ok(false);
    }
    if tree.has_mount(path) {
        return Ok(true);
    }
    if tree.node(path)?.is_none() {
        match mount.if_missing {
            IfMissing::Create => {}
            IfMissing::Fail if !tree.leaves_out(host, &mount.path)? => return Err(missing(&mount.path)),
            IfMissing::Fail | IfMissing::Skip => return Ok(false),
        }
        let node = match &mount.source {
            Source::Bind { from, .. } if host.node(from)? != Some(Node::Directory) => Node::File,
            _ => Node::Directory,
        };
        tree.create(path, node)?;
    }
    tree.steps.push(Step::Mount(path.to_owned(), mount.source.clone()));
    for name in mount.copies {
        if let Some(node) = host.node(&mount.path.join(name))? {
            tree.create(&path.join(name), node)?;
        }
    }
    Ok(true)
}

/// Returns the paths at which the restriction differs from that of the parent directory.
fn restrictions(
    read_only: &BTreeMap<PathBuf, bool>,
    no_exec: &BTreeMap<PathBuf, bool>,
) -> Vec<(PathBuf, Restriction)> {
    let at = |path: &Path| {
        let closest = |rules: &BTreeMap<PathBuf, bool>| {
            path.ancestors().find_map(|above| rules.get(above).copied()).unwrap_or(false)
        };
        Restriction { read_only: closest(read_only), no_exec: closest(no_exec) }
    };
    let paths: BTreeSet<_> = read_only.keys().chain(no_exec.keys()).collect();
    let changes = paths.into_iter().filter(|path| at(path) != path.parent().map(at).unwrap_or_default());
    changes.map(|path| (path.clone(), at(path))).collect()
}

fn missing(path: &Path) -> String {
    format!("{} does not exist; create it, or write `-` before the path if it may be missing", path.display())
}
