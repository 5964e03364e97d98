//! A model of the files that a process would see after the steps that are planned so far.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{Inspect, Node, Source, Step};

/// The kernel's limit on symlinks followed in one path.
const MAX_LINKS: usize = 40;

pub(super) struct Tree<'a> {
    root: PathBuf,
    inspect: Inspect<'a>,
    pub(super) steps: Vec<Step>,
}

impl<'a> Tree<'a> {
    pub(super) fn new(root: PathBuf, inspect: Inspect<'a>) -> Self {
        Self { root, inspect, steps: Vec::new() }
    }

    /// Resolves symlinks and `..` without leaving the root. The path need not exist.
    pub(super) fn resolve(&self, path: &Path) -> Result<PathBuf, String> {
        let mut resolved = PathBuf::from("/");
        let mut remaining: Vec<_> = path.iter().rev().map(OsString::from).collect();
        let mut links = 0;
        while let Some(name) = remaining.pop() {
            match name.to_str() {
                Some("/") => resolved = "/".into(),
                Some(".") => {}
                Some("..") => _ = resolved.pop(),
                _ => match self.node(&resolved.join(&name))? {
                    Some(Node::Link(_)) if links == MAX_LINKS => {
                        return Err(format!("{} has too many levels of symbolic links", path.display()));
                    }
                    Some(Node::Link(target)) => {
                        links += 1;
                        remaining.extend(target.iter().rev().map(OsString::from));
                    }
                    _ => resolved.push(name),
                },
            }
        }
        Ok(resolved)
    }

    /// Returns the node at a path whose parent is already resolved.
    pub(super) fn node(&self, path: &Path) -> Result<Option<Node>, String> {
        for step in self.steps.iter().rev() {
            match step {
                Step::Create(created, node) if created == path => return Ok(Some(node.clone())),
                Step::Create(..) => {}
                Step::Mount(point, source) => {
                    let Ok(rest) = path.strip_prefix(point) else { continue };
                    return match source {
                        Source::Bind { from, .. } => self.on_host(from, rest),
                        _ if point == path => Ok(Some(Node::Directory)),
                        Source::Proc(options) if !options.contains("subset=pid") => {
                            self.on_host(Path::new("/proc"), rest)
                        }
                        Source::Proc(_) | Source::Tmpfs(_) | Source::Inaccessible => Ok(None),
                    };
                }
            }
        }
        self.on_host(&self.root, path.strip_prefix("/").unwrap_or(path))
    }

    fn on_host(&self, base: &Path, rest: &Path) -> Result<Option<Node>, String> {
        // Unlike `join`, this puts no slash behind a file if the rest is empty.
        (self.inspect)(&base.iter().chain(rest).collect::<PathBuf>())
    }

    /// Adds the steps that create `node` at `path`, including any missing parent directories.
    pub(super) fn create(&mut self, path: &Path, node: Node) -> Result<(), String> {
        let parents: Vec<_> = path.ancestors().skip(1).collect();
        for parent in parents.into_iter().rev() {
            if self.node(parent)?.is_none() {
                self.steps.push(Step::Create(parent.to_owned(), Node::Directory));
            }
        }
        self.steps.push(Step::Create(path.to_owned(), node));
        Ok(())
    }

    pub(super) fn has_mount(&self, path: &Path) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Mount(point, _) if point == path))
    }

    pub(super) fn is_inaccessible(&self, path: &Path) -> bool {
        let hides =
            |step: &Step| matches!(step, Step::Mount(point, Source::Inaccessible) if path.starts_with(point));
        self.steps.iter().any(hides)
    }

    /// For a `path` that is missing from this tree, returns whether it exists on the host and is merely left out of the
    /// unit's `RootDirectory=`. The unit cannot see such a path, so there is no need to restrict it.
    pub(super) fn leaves_out(&self, host: &Tree<'_>, path: &Path) -> Result<bool, String> {
        Ok(self.root != host.root && host.node(&host.resolve(path)?)?.is_some())
    }
}
