//! Stores the v2 tree in v3 keys below a prefix, using the layout of etcd's `--experimental-enable-v2v3`.
//!
//! ```text
//! PREFIX/002/k//1/dir/        a directory; the number is its depth plus one, so that a listing is one range
//! PREFIX/003/k//1/dir/name    a value
//! PREFIX/act                  the action of the change in this revision, for watchers
//! ```
//! A v2 index is the revision minus one. TTLs and hidden nodes are not supported. A change is planned on a view and
//! applied by an ordinary transaction, which fails if anything that the plan read has changed. The log therefore needs
//! no operation that an older member lacks.

use std::io;

use bytes::Bytes;
use kv_api::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
    },
    internal::{V2Request, v2_request::Action},
    mvccpb::KeyValue,
    prefix_end,
};

use super::{
    Error, KeyError, Node, Watching, answer, check_depth, clean, compare, gone, listing, refuse_root,
    value_of,
};
use crate::{Change, Space, View};

/// A v2 tree that is stored in v3 keys below a prefix.
#[derive(Debug, Clone)]
pub struct Prefixed {
    prefix: String,
}

/// A change that is ready to be proposed.
pub struct Plan {
    /// The transaction that applies the change. If its conditions fail, the change must be planned again.
    pub txn: TxnRequest,
    action: &'static str,
    before: Option<Node>,
    /// The node after the change, or `None` for a deletion.
    after: Option<Node>,
}

impl Plan {
    /// Returns the JSON of the change, once its transaction has succeeded at this revision.
    #[must_use]
    pub fn answer(self, revision: i64) -> String {
        event(self.action, self.before, self.after, revision - 1).unwrap_or_default()
    }
}

fn event(action: &str, before: Option<Node>, after: Option<Node>, index: i64) -> Option<String> {
    let Some(after) = after else { return Some(gone(action, before?, index, 0)) };
    let created = before.as_ref().map_or(index, |before| before.created);
    Some(answer(action, Node { created, modified: index, ..after }.shown(0), before, 0))
}

impl Prefixed {
    /// Returns the tree below this prefix.
    #[must_use]
    pub fn new(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned() }
    }

    /// Reads a node of this tree, as [`super::get`] does for the native tree.
    ///
    /// # Errors
    /// Fails if there is no such node, or the storage fails.
    pub fn get(&self, view: &View, path: &str, recursive: bool) -> Result<String, Error> {
        let path = clean(path);
        let node = if path == "/" { Some(Node::root()) } else { Reading::new(self, view).node(&path)? };
        let node = node.ok_or_else(|| KeyError::new(100, &path))?;
        let mut below = Vec::new();
        for depth in 1.. {
            let level = self.level(&path, depth);
            let pairs = range(view, &level, &prefix_end(level.as_bytes()))?;
            below.extend(pairs.iter().filter_map(|pair| self.node(pair)));
            if pairs.is_empty() || !recursive {
                break;
            }
        }
        below.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(listing::answer(&node, &below, recursive, 0))
    }

    /// Plans a change as a v3 transaction, without applying it.
    ///
    /// # Errors
    /// Fails if the tree refuses the change, or the storage fails.
    pub fn plan(&self, view: &View, request: &V2Request) -> Result<Plan, Error> {
        check_depth(request)?;
        if request.ttl_seconds.is_some() || request.refresh {
            return Err(KeyError::new(300, "TTLs are unsupported").into());
        }
        let mut reading = Reading::new(self, view);
        let mut path = clean(&request.path);
        if request.action() == Action::CreateInOrder {
            // Generated names are in order only if no other change intervenes, so make the plan depend on the action
            // key.
            reading.pair(&self.action_key())?;
            path = clean(&format!("{path}/{:020}", view.revision()));
        }
        refuse_root(&path)?;
        let before = reading.node(&path)?;
        let action = decide(request, &path, before.as_ref())?;
        let after = (request.action() != Action::Delete).then(|| Node {
            path: path.clone(),
            dir: request.dir,
            value: value_of(request),
            ..Node::root()
        });
        let mut success = match (&after, &before) {
            (Some(after), _) => reading.puts(after)?,
            (None, Some(before)) => reading.deletions(before, request.recursive)?,
            (None, None) => Vec::new(),
        };
        success.push(put(self.action_key(), action.into()));
        Ok(Plan {
            txn: TxnRequest { compare: reading.compares, success, failure: Vec::new() },
            action,
            before,
            after,
        })
    }

    /// Returns the events that a watcher receives for one revision, including changes made by v3 clients.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn watched(&self, view: &View, changes: &[Change], watching: &Watching) -> io::Result<Vec<String>> {
        let pairs = changes.iter().filter(|change| change.space == Space::V3);
        let pairs = pairs.filter_map(|change| Some((change, change.event.kv.as_ref()?)));
        let action_key = self.action_key();
        let action = pairs.clone().find(|(_, pair)| pair.key == action_key);
        let action = action.map(|(_, pair)| String::from_utf8_lossy(&pair.value));
        let mut nodes: Vec<_> = pairs.filter_map(|(change, pair)| Some((change, self.node(pair)?))).collect();
        if action.is_some() {
            // A v2 request yields one event. Parents that it created and children that it deleted get no events of
            // their own.
            nodes.sort_by_key(|(change, node)| {
                node.path.len() as i64 * if change.is_deletion() { 1 } else { -1 }
            });
            nodes.truncate(1);
        }
        let mut events = Vec::new();
        for (change, node) in nodes.into_iter().filter(|(change, node)| watching.concerns(&node.path, change))
        {
            let before = view.before(change)?.and_then(|pair| self.node(&pair));
            let action = action.as_deref().unwrap_or(if change.is_deletion() { "delete" } else { "set" });
            events.extend(event(
                action,
                before,
                (!change.is_deletion()).then_some(node),
                change.revision() - 1,
            ));
        }
        Ok(events)
    }

    fn action_key(&self) -> String {
        format!("{}/act", self.prefix)
    }

    fn key(&self, path: &str, dir: bool) -> String {
        format!(
            "{}/{:03}/k//1{path}{}",
            self.prefix,
            path.matches('/').count() + 1,
            if dir { "/" } else { "" }
        )
    }

    /// Returns the key prefix of all nodes that are `depth` levels below a directory.
    fn level(&self, dir: &str, depth: usize) -> String {
        let dir = dir.trim_end_matches('/');
        format!("{}/{:03}/k//1{dir}/", self.prefix, dir.matches('/').count() + 1 + depth)
    }

    /// Decodes a pair into a node, or returns `None` if the key is outside the tree.
    fn node(&self, pair: &KeyValue) -> Option<Node> {
        let key = str::from_utf8(&pair.key).ok()?;
        let path = key.strip_prefix(&self.prefix)?.split_once("/k//1")?.1;
        let dir = path.ends_with('/');
        let path = clean(path);
        let created = pair.create_revision - 1;
        let modified = pair.mod_revision - 1;
        (self.key(&path, dir) == key).then(|| Node {
            path,
            dir,
            value: pair.value.clone(),
            expires_ms: 0,
            created,
            modified,
        })
    }
}

/// Returns the request's action name, or an error if the node's current state forbids the request.
fn decide(request: &V2Request, path: &str, node: Option<&Node>) -> Result<&'static str, KeyError> {
    let compares = request.prev_value.is_some() || request.prev_index != 0;
    let action = match (request.action(), request.prev_exist) {
        (Action::Delete, _) if compares => "compareAndDelete",
        (Action::Delete, _) => "delete",
        (Action::CreateInOrder, _) | (_, Some(false)) => "create",
        _ if compares => "compareAndSwap",
        (_, Some(true)) => "update",
        _ => "set",
    };
    let code = match (action, node) {
        ("create" | "set", None) => return Ok(action),
        (_, None) => 100,
        ("create", Some(_)) => 105,
        ("delete", Some(_)) if request.dir || request.recursive => return Ok(action),
        ("set", Some(node)) if node.dir && request.dir => return Ok(action),
        (_, Some(node)) if node.dir => 102,
        (_, Some(_)) if request.dir && request.action() != Action::Delete => 104,
        (_, Some(node)) => return compare(node, request).map(|()| action),
    };
    Err(KeyError::new(code, path))
}

/// Reads from a view and records the preconditions that must still hold when the change is applied.
struct Reading<'a> {
    tree: &'a Prefixed,
    view: &'a View,
    compares: Vec<Compare>,
}

impl<'a> Reading<'a> {
    fn new(tree: &'a Prefixed, view: &'a View) -> Self {
        Self { tree, view, compares: Vec::new() }
    }

    fn expect(&mut self, key: &str, range_end: Bytes, modified: i64) {
        self.compares.push(Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.to_owned().into(),
            range_end,
            target_union: Some(TargetUnion::ModRevision(modified)),
        });
    }

    fn pair(&mut self, key: &str) -> Result<Option<KeyValue>, Error> {
        let pair = range(self.view, key, &[])?.pop();
        self.expect(key, Bytes::new(), pair.as_ref().map_or(0, |pair| pair.mod_revision));
        Ok(pair)
    }

    fn node(&mut self, path: &str) -> Result<Option<Node>, Error> {
        let dir = self.pair(&self.tree.key(path, true))?;
        let value = self.pair(&self.tree.key(path, false))?;
        Ok(dir.or(value).and_then(|pair| self.tree.node(&pair)))
    }

    /// Returns the puts that write the node and its missing parents.
    fn puts(&mut self, node: &Node) -> Result<Vec<RequestOp>, Error> {
        let mut puts = Vec::new();
        for (slash, _) in node.path.match_indices('/').skip(1) {
            let parent = &node.path[..slash];
            match self.node(parent)? {
                Some(parent) if parent.dir => {}
                Some(_) => return Err(KeyError::new(104, &node.path).into()),
                None => puts.push(put(self.tree.key(parent, true), Bytes::new())),
            }
        }
        puts.push(put(self.tree.key(&node.path, node.dir), node.value.clone()));
        Ok(puts)
    }

    /// Returns the operations that delete the node and its descendants. Each level of descendants gets one operation,
    /// until an empty level is reached.
    fn deletions(&mut self, node: &Node, recursive: bool) -> Result<Vec<RequestOp>, Error> {
        let mut deletions = vec![delete(self.tree.key(&node.path, node.dir), Bytes::new())];
        loop {
            let level = self.tree.level(&node.path, deletions.len());
            let end = prefix_end(level.as_bytes());
            if range(self.view, &level, &end)?.is_empty() {
                self.expect(&level, end, 0);
                return Ok(deletions);
            }
            if !recursive {
                return Err(KeyError::new(108, &node.path).into());
            }
            deletions.push(delete(level, end));
        }
    }
}

fn range(view: &View, key: &str, end: &[u8]) -> Result<Vec<KeyValue>, Error> {
    let request =
        RangeRequest { key: key.to_owned().into(), range_end: end.to_vec().into(), ..Default::default() };
    Ok(view.range(&request).map_err(Error::Failed)?.kvs)
}

fn put(key: String, value: Bytes) -> RequestOp {
    RequestOp {
        request: Some(Request::RequestPut(PutRequest { key: key.into(), value, ..Default::default() })),
    }
}

fn delete(key: String, range_end: Bytes) -> RequestOp {
    let request = DeleteRangeRequest { key: key.into(), range_end, prev_kv: false };
    RequestOp { request: Some(Request::RequestDeleteRange(request)) }
}
