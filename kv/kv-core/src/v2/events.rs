//! Builds the events for v2 watchers. Side effects of a request, such as the creation of a parent directory, produce no
//! events of their own.

use std::io;

use super::{
    Node, answer, clean, gone,
    node::{Cause, Operation},
};
use crate::{Change, Space, View};

/// The parameters of a v2 watch.
#[derive(Debug, Clone)]
pub struct Watching {
    path: String,
    recursive: bool,
    /// The revision at which the watch began. Later changes are live, and earlier changes are history.
    since: i64,
}

impl Watching {
    /// Creates a watch on `path`. `since` is the newest revision at the time when the watch begins.
    #[must_use]
    pub fn new(path: &str, recursive: bool, since: i64) -> Self {
        Self { path: clean(path), recursive, since }
    }

    pub(super) fn concerns(&self, key: &str, change: &Change) -> bool {
        let under = |path: &str, dir: &str| {
            let below = if dir == "/" { path.strip_prefix('/') } else { path.strip_prefix(dir) };
            below.filter(|rest| dir == "/" || rest.starts_with('/')).map(str::to_owned)
        };
        if key == self.path {
            return true;
        }
        // Deleting a directory also deletes the watched node below it.
        if change.is_deletion() && under(&self.path, key).is_some() {
            return true;
        }
        let hidden = |rest: &str| rest.split('/').any(|part| part.starts_with('_'));
        // As in etcd, changes to hidden nodes are reported only if they happened before the watch began.
        self.recursive
            && under(key, &self.path).is_some_and(|rest| !hidden(&rest) || change.revision() <= self.since)
    }
}

/// Returns the JSON event for a change, if the change matches the watch.
///
/// # Errors
/// Fails if the storage fails.
pub fn watched(view: &View, change: &Change, watching: &Watching, now_ms: i64) -> io::Result<Option<String>> {
    let why = Cause::of(change.recorded());
    if change.space != Space::V2 || why.by_the_way || why.operation == Operation::Refresh {
        return Ok(None);
    }
    let key = String::from_utf8_lossy(change.key()).into_owned();
    if !watching.concerns(&key, change) {
        return Ok(None);
    }
    let before = view
        .before(change)?
        .map(|before| Node::decode(&key, &before.value, before.create_revision, before.mod_revision));
    if change.is_deletion() {
        let Some(before) = before else { return Ok(None) };
        return Ok(Some(gone(why.operation.name(), before, change.revision(), now_ms)));
    }
    let pair = change.event.kv.clone().unwrap_or_default();
    let node = Node::decode(&key, &pair.value, pair.create_revision, pair.mod_revision);
    let node = Node { modified: pair.mod_revision, ..node };
    Ok(Some(answer(why.operation.name(), node.shown(now_ms), before, now_ms)))
}
