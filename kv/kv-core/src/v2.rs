//! etcd's v2 API: a tree of directories and values in the state. Responses are v2's JSON.
//!
//! Each node is stored as a key in [`Space::V2`], named by its path (`node` describes the value). v2 therefore shares
//! v3's log, snapshots and history, and uses v3's revisions as its indices. The leader proposes expirations, and the
//! time comes from the proposal. `error` defines the errors, `listing` formats reads, `events` builds watch events, and
//! `prefixed` stores the same tree in v3 keys.

mod error;
mod events;
mod listing;
mod node;
mod prefixed;

use std::io;

use bytes::Bytes;
use kv_api::{
    ErrorKind, KeyRange,
    internal::{V2AuthChange, V2Request, v2_request::Action},
};
use serde::Serialize;

use crate::{OpError, Space, State, View, layout::Generation};
use node::{Cause, NodeJson, Operation};

pub use error::KeyError;
pub use events::{Watching, watched};
pub use node::Node;
pub use prefixed::{Plan, Prefixed};

// Names of earlier releases.
#[doc(hidden)]
pub use KeyError as Refusal;

/// Why a change of the tree was not made.
#[derive(Debug)]
pub enum Error {
    Refused(KeyError),
    Failed(OpError),
}

impl From<KeyError> for Error {
    fn from(rejection: KeyError) -> Self {
        Self::Refused(rejection)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

/// Normalises a path: a leading slash, no empty, `.` or `..` components, and no trailing slash.
#[must_use]
pub fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// The maximum number of components in a new node's path. It is limited because each parent directory is stored with
/// its whole path.
pub const MAX_DEPTH: usize = 256;

/// Refuses to write a node that is too deep. Any node may be deleted.
///
/// # Errors
/// Fails if the request would write a node whose path is too deep.
pub fn check_depth(request: &V2Request) -> Result<(), KeyError> {
    let depth = clean(&request.path).matches('/').count();
    let depth = match request.action() {
        Action::Set => depth,
        Action::CreateInOrder => depth + 1,
        Action::Delete | Action::Expire => 0,
    };
    if depth > MAX_DEPTH {
        return Err(KeyError::new(209, format!("the key has {depth} levels; the limit is {MAX_DEPTH}")));
    }
    Ok(())
}

/// Applies a change to the tree and returns the JSON response.
///
/// # Errors
/// Fails if the tree refuses, or the storage fails.
pub fn apply(state: &mut State, request: &V2Request, now_ms: i64) -> Result<String, Error> {
    let path = clean(&request.path);
    let compares = request.prev_value.is_some() || request.prev_index != 0;
    match (request.action(), request.prev_exist) {
        (Action::CreateInOrder, _) => create_in_order(state, &path, request, now_ms),
        (Action::Delete, _) => delete(state, &path, request, now_ms),
        (Action::Expire, _) => expire(state, &path, now_ms),
        (Action::Set, Some(false)) => create(state, &path, request, now_ms),
        (Action::Set, Some(true)) if !compares => update(state, &path, request, now_ms),
        (Action::Set, _) if compares => compare_and_swap(state, &path, request, now_ms),
        (Action::Set, _) => set(state, &path, request, now_ms),
    }
}

fn refuse_root(path: &str) -> Result<(), Error> {
    if path == "/" { Err(KeyError::new(107, "/").into()) } else { Ok(()) }
}

fn expiry(request: &V2Request, now_ms: i64) -> i64 {
    request.ttl_seconds.map_or(0, |ttl| now_ms.saturating_add(ttl.saturating_mul(1000)))
}

fn value_of(request: &V2Request) -> Bytes {
    if request.dir { Bytes::new() } else { Bytes::from(request.value.clone().into_bytes()) }
}

fn set(state: &mut State, path: &str, request: &V2Request, now_ms: i64) -> Result<String, Error> {
    refuse_root(path)?;
    let before = match Node::find(&state.view, path) {
        Ok(found) => Some(found),
        Err(Error::Refused(missing)) if missing.code == 100 && !request.refresh => None,
        Err(error) => return Err(error),
    };
    if before.as_ref().is_some_and(|(node, _)| node.dir) {
        return Err(KeyError::new(102, path).into());
    }
    make_parents(state, path)?;
    let value = match &before {
        Some((node, _)) if request.refresh => node.value.clone(),
        _ => value_of(request),
    };
    let new = New { dir: request.dir, value };
    let operation = if request.refresh { Operation::Refresh } else { Operation::Set };
    let node =
        put_new(state, path, new, expiry(request, now_ms), before.as_ref().map(|(_, g)| *g), operation);
    Ok(answer("set", node.shown(now_ms), before.map(|(node, _)| node), now_ms))
}

fn create(state: &mut State, path: &str, request: &V2Request, now_ms: i64) -> Result<String, Error> {
    refuse_root(path)?;
    match Node::find(&state.view, path) {
        Ok(_) => return Err(KeyError::new(105, path).into()),
        Err(Error::Refused(missing)) if missing.code == 100 => {}
        Err(error) => return Err(error),
    }
    make_parents(state, path)?;
    let new = New { dir: request.dir, value: value_of(request) };
    let node = put_new(state, path, new, expiry(request, now_ms), None, Operation::Create);
    Ok(answer("create", node.shown(now_ms), None, now_ms))
}

fn create_in_order(state: &mut State, dir: &str, request: &V2Request, now_ms: i64) -> Result<String, Error> {
    let name = format!("{:020}", state.view.revision() + 1);
    create(state, &clean(&format!("{dir}/{name}")), request, now_ms)
}

fn update(state: &mut State, path: &str, request: &V2Request, now_ms: i64) -> Result<String, Error> {
    refuse_root(path)?;
    let (node, generation) = Node::find(&state.view, path)?;
    if node.dir && !request.value.is_empty() {
        return Err(KeyError::new(102, path).into());
    }
    let value = if request.refresh || node.dir { node.value.clone() } else { value_of(request) };
    let operation = if request.refresh { Operation::Refresh } else { Operation::Update };
    let reported = rewrite(state, &node, generation, value, expiry(request, now_ms), operation);
    Ok(answer("update", reported.shown(now_ms), Some(node), now_ms))
}

fn compare_and_swap(
    state: &mut State,
    path: &str,
    request: &V2Request,
    now_ms: i64,
) -> Result<String, Error> {
    refuse_root(path)?;
    let (node, generation) = Node::find(&state.view, path)?;
    if node.dir {
        return Err(KeyError::new(102, path).into());
    }
    compare(&node, request)?;
    let value = if request.refresh { node.value.clone() } else { value_of(request) };
    let operation = if request.refresh { Operation::Refresh } else { Operation::CompareAndSwap };
    let reported = rewrite(state, &node, generation, value, expiry(request, now_ms), operation);
    Ok(answer("compareAndSwap", reported.shown(now_ms), Some(node), now_ms))
}

fn compare(node: &Node, request: &V2Request) -> Result<(), KeyError> {
    let value = request.prev_value.as_ref().is_none_or(|value| value.as_bytes() == node.value);
    let index = request.prev_index == 0 || request.prev_index == node.modified as u64;
    let value_text = || {
        let wanted = request.prev_value.clone().unwrap_or_default();
        format!("[{wanted} != {}]", String::from_utf8_lossy(&node.value))
    };
    let index_text = || format!("[{} != {}]", request.prev_index, node.modified);
    match (value, index) {
        (true, true) => Ok(()),
        (false, true) => Err(KeyError::new(101, value_text())),
        (true, false) => Err(KeyError::new(101, index_text())),
        (false, false) => Err(KeyError::new(101, format!("{} {}", value_text(), index_text()))),
    }
}

/// Creates the missing parent directories of a node. Fails if one of the parents is a file.
fn make_parents(state: &mut State, path: &str) -> Result<(), Error> {
    for (slash, _) in path.match_indices('/').skip(1) {
        let parent = &path[..slash];
        match Node::read(&state.view, parent)? {
            Some((node, _)) if node.dir => {}
            Some(_) => return Err(KeyError::new(104, parent).into()),
            None => {
                let index = state.view.revision() + 1;
                let node = Node { path: parent.into(), created: index, modified: index, ..Node::root() };
                write(state, &node, None, Cause { operation: Operation::Create, by_the_way: true });
            }
        }
    }
    Ok(())
}

struct New {
    dir: bool,
    value: Bytes,
}

/// Creates or replaces a node, with a new creation index.
fn put_new(
    state: &mut State,
    path: &str,
    new: New,
    expires_ms: i64,
    before: Option<Generation>,
    operation: Operation,
) -> Node {
    let index = state.view.revision() + 1;
    let New { dir, value } = new;
    let node = Node { path: path.to_owned(), dir, value, expires_ms, created: index, modified: index };
    let before = before.map(|before| {
        unschedule(state, path, before);
        Generation { created: index, ..before }
    });
    write(state, &node, before, Cause { operation, by_the_way: false });
    node
}

/// Updates an existing node, and returns the node to show in the response. For a directory, the stored modification
/// index does not change.
fn rewrite(
    state: &mut State,
    node: &Node,
    generation: Generation,
    value: Bytes,
    expires_ms: i64,
    operation: Operation,
) -> Node {
    let index = state.view.revision() + 1;
    let reported = Node { value, expires_ms, modified: index, ..node.clone() };
    let stored = Node { modified: if node.dir { node.modified } else { index }, ..reported.clone() };
    unschedule(state, &node.path, generation);
    write(state, &stored, Some(generation), Cause { operation, by_the_way: false });
    reported
}

fn write(state: &mut State, node: &Node, before: Option<Generation>, why: Cause) {
    let index = state.view.revision() + 1;
    state.write(Space::V2, Bytes::from(node.path.clone()), node.encode(why, index), 0, before);
    if node.expires_ms != 0 {
        state.set_meta(&expiry_name(node.expires_ms, &node.path), Bytes::from(node.path.clone()));
    }
}

/// Cancels a node's expiry.
fn unschedule(state: &mut State, path: &str, before: Generation) {
    if let Ok(record) = state.view.record(before.at) {
        let node = Node::decode(path, &record.value, 0, 0);
        if node.expires_ms != 0 {
            state.unset(crate::layout::meta(&expiry_name(node.expires_ms, path)));
        }
    }
}

fn expiry_name(ms: i64, path: &str) -> String {
    format!("{EXPIRY}{ms:016x}{path}")
}

pub(crate) const EXPIRY: &str = "v2-expiry/";

const AUTH: &str = "v2-auth";

impl State {
    pub(crate) fn v2_auth(&mut self, change: &V2AuthChange) -> Result<(), OpError> {
        if self.view.v2_auth()? != change.before {
            return Err(ErrorKind::AuthOldRevision.into());
        }
        self.set_meta(AUTH, change.after.clone());
        Ok(())
    }
}

impl View {
    /// Returns the record of v2 users and roles, which is initially empty. The server defines its format.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn v2_auth(&self) -> io::Result<Bytes> {
        Ok(self.meta(AUTH)?.unwrap_or_default())
    }
}

/// Returns the first node that has expired by `now_ms`, so that the leader can propose its expiry.
///
/// # Errors
/// Fails if the storage fails.
pub fn due(view: &View, now_ms: i64) -> io::Result<Option<String>> {
    let start = crate::layout::meta(EXPIRY);
    let end = crate::layout::meta(&format!("{EXPIRY}{now_ms:016x}"));
    let first = view.scan(&start, &end)?.next().transpose()?;
    Ok(first.map(|(_, path)| String::from_utf8_lossy(&path).into_owned()))
}

fn delete(state: &mut State, path: &str, request: &V2Request, now_ms: i64) -> Result<String, Error> {
    refuse_root(path)?;
    let (node, _) = Node::find(&state.view, path)?;
    let compares = request.prev_value.is_some() || request.prev_index != 0;
    if node.dir {
        if !request.dir && !request.recursive || compares {
            return Err(KeyError::new(102, path).into());
        }
        if !request.recursive && below(&state.view, path)?.next().is_some() {
            return Err(KeyError::new(108, path).into());
        }
    }
    compare(&node, request)?;
    let operation = if compares { Operation::CompareAndDelete } else { Operation::Delete };
    remove(state, path, operation)?;
    Ok(gone(operation.name(), node, state.view.revision() + 1, now_ms))
}

fn expire(state: &mut State, path: &str, now_ms: i64) -> Result<String, Error> {
    let (node, _) = Node::find(&state.view, path)?;
    if node.expires_ms == 0 || node.expires_ms > now_ms {
        return Err(KeyError::new(101, path).into());
    }
    remove(state, path, Operation::Expire)?;
    Ok(gone("expire", node, state.view.revision() + 1, now_ms))
}

/// Removes a node and all its descendants. The node itself is removed first, and watchers see the whole removal as one
/// change.
fn remove(state: &mut State, path: &str, operation: Operation) -> Result<(), Error> {
    let mut doomed = vec![Bytes::from(path.to_owned())];
    doomed.extend(below(&state.view, path)?.map(|(path, _)| path));
    for (at, path) in doomed.into_iter().enumerate() {
        if let Some(generation) = state.view.current(Space::V2, &path)? {
            unschedule(state, &String::from_utf8_lossy(&path), generation);
            let why = Cause { operation, by_the_way: at > 0 };
            state.delete_saying(Space::V2, path, why.deletion(), generation);
        }
    }
    Ok(())
}

pub(crate) fn gone(action: &str, before: Node, index: i64, now_ms: i64) -> String {
    let node = NodeJson {
        key: before.path.clone(),
        dir: before.dir,
        modified_index: Some(index),
        created_index: Some(before.created),
        ..NodeJson::default()
    };
    answer(action, node, Some(before), now_ms)
}

pub(crate) fn answer(action: &str, node: NodeJson, before: Option<Node>, now_ms: i64) -> String {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Event<'a> {
        action: &'a str,
        node: NodeJson,
        #[serde(skip_serializing_if = "Option::is_none")]
        prev_node: Option<NodeJson>,
    }
    let event = Event { action, node, prev_node: before.map(|before| before.shown(now_ms)) };
    serde_json::to_string(&event).expect("names are text")
}

fn below(view: &View, path: &str) -> io::Result<impl Iterator<Item = (Bytes, Generation)> + use<>> {
    let prefix = Bytes::from(if path == "/" { path.to_owned() } else { format!("{path}/") });
    let keys = KeyRange::new(&prefix, &kv_api::prefix_end(&prefix));
    let mut found = Vec::new();
    view.each_generation(Space::V2, &keys, i64::MAX, &mut |key, generation| {
        found.push((key, generation));
        Ok(())
    })?;
    Ok(found.into_iter())
}

/// Reads a node. A directory includes its sorted children, or all descendants if `recursive` is set. Hidden nodes
/// (`_name`) are omitted unless they are requested by name.
///
/// # Errors
/// Fails if there is no such node, or the storage fails.
pub fn get(view: &View, path: &str, recursive: bool, now_ms: i64) -> Result<String, Error> {
    let path = clean(path);
    let node = if path == "/" { Node::root() } else { Node::find(view, &path)?.0 };
    let mut below = if node.dir { descendants(view, &path)? } else { Vec::new() };
    below.retain(|node| !node.path.rsplit('/').next().is_some_and(|name| name.starts_with('_')));
    Ok(listing::answer(&node, &below, recursive, now_ms))
}

/// Returns all nodes below a directory, hidden ones too, in the order of their paths.
///
/// # Errors
/// Fails if the storage fails.
pub fn descendants(view: &View, path: &str) -> io::Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for (path, generation) in below(view, path)? {
        let record = view.record(generation.at)?;
        nodes.push(Node::decode(
            &String::from_utf8_lossy(&path),
            &record.value,
            generation.created,
            generation.at.main,
        ));
    }
    Ok(nodes)
}
