//! Lets the page browse the store's keys one level at a time. Keys and values are arbitrary bytes, so they are sent in
//! hexadecimal.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Uri};
use hyper::body::Incoming;
use kv_client::pb::RangeRequest;
use kv_client::{Client, ErrorKind, Txn, WatchOptions, compare, op, prefix_end};
use serde::Serialize;

use super::MAX_REQUEST;
use crate::endpoint::read_body;
use crate::error::{Error, Result};
use crate::{Reply, reply};

const PAGE_SIZE: usize = 200;
const MAX_REVISIONS: usize = 20;
/// The number of bytes after which a value is truncated.
const MAX_VALUE: usize = 64 << 10;

#[derive(Default, Serialize)]
struct Page {
    entries: Vec<Entry>,
    /// The `from` parameter for the next page.
    next: Option<String>,
}

#[derive(Serialize)]
struct Entry {
    key: String,
    /// The key's revision, or `None` for a prefix.
    revision: Option<i64>,
}

#[derive(Default, Serialize)]
struct History {
    /// The key's revisions, newest first.
    revisions: Vec<Revision>,
    compacted: bool,
}

#[derive(Serialize)]
struct Revision {
    revision: i64,
    version: i64,
    leased: bool,
    size: usize,
    value: String,
}

fn parameter<'a>(uri: &'a Uri, name: &str) -> &'a str {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

fn bytes_parameter(uri: &Uri, name: &str) -> Result<Bytes> {
    hex::decode(parameter(uri, name))
        .map(Bytes::from)
        .map_err(|_| Error::Invalid(format!("`{name}` is not hexadecimal")))
}

/// Returns the start and the end of the key range for a prefix. The prefix may be empty.
fn range_of(prefix: &Bytes) -> (Bytes, Bytes) {
    (prefix.clone().max(Bytes::from_static(&[0])), prefix_end(prefix))
}

/// Lists one page of the keys below a prefix, like a directory listing. Deeper keys are collapsed into their parent.
/// For example, below `a/`, the keys `a/b/1` and `a/b/2` give the single entry `a/b/`.
pub(super) async fn list(store: &Client, uri: &Uri) -> Result<Reply> {
    let prefix = bytes_parameter(uri, "prefix")?;
    let (first, range_end) = range_of(&prefix);
    let mut from = first.max(bytes_parameter(uri, "from")?);
    let request =
        RangeRequest { range_end, keys_only: true, limit: PAGE_SIZE as i64, ..RangeRequest::default() };
    let mut page = Page::default();
    while page.entries.len() < PAGE_SIZE {
        let response = store.range(RangeRequest { key: from.clone(), ..request.clone() }).await?;
        for pair in response.kvs {
            if pair.key < from {
                continue;
            }
            // A leading slash does not count as a directory level.
            let slash = (prefix.len().max(1)..pair.key.len()).find(|&index| pair.key[index] == b'/');
            let key = slash.map_or(&pair.key[..], |index| &pair.key[..=index]);
            page.entries.push(Entry {
                key: hex::encode(key),
                revision: slash.is_none().then_some(pair.mod_revision),
            });
            from = if slash.is_some() { prefix_end(key) } else { [key, &[0]].concat().into() };
        }
        if !response.more {
            return Ok(reply::json(&page));
        }
    }
    Ok(reply::json(&Page { next: Some(hex::encode(from)), ..page }))
}

/// Streams a change notification for a key prefix. The response contains one byte immediately, and another byte
/// whenever a key below the prefix changes.
pub(super) async fn watch(store: &Client, uri: &Uri) -> Result<Reply> {
    let (key, range_end) = range_of(&bytes_parameter(uri, "prefix")?);
    let mut watcher = store.watch(WatchOptions { key, range_end, ..WatchOptions::default() }).await?;
    Ok(reply::stream(|browser| async move {
        loop {
            browser.send(Bytes::from_static(b"\n")).await.ok()?;
            watcher.next().await.ok()?;
            let burst = async { while watcher.next().await.is_ok() {} };
            tokio::time::timeout(Duration::from_millis(50), burst).await.err()?;
        }
    }))
}

pub(super) async fn revisions(store: &Client, uri: &Uri) -> Result<Reply> {
    let mut request = RangeRequest { key: bytes_parameter(uri, "key")?, ..RangeRequest::default() };
    let mut history = History::default();
    while history.revisions.len() < MAX_REVISIONS && history.revisions.last().is_none_or(|it| it.version > 1)
    {
        let response = store.range(request.clone()).await;
        history.compacted = response.as_ref().is_err_and(|error| error.kind() == Some(ErrorKind::Compacted));
        if history.compacted {
            break;
        }
        let Some(pair) = response?.kvs.pop() else { break };
        request.revision = pair.mod_revision - 1;
        history.revisions.push(Revision {
            revision: pair.mod_revision,
            version: pair.version,
            leased: pair.lease != 0,
            size: pair.value.len(),
            value: hex::encode(&pair.value[..pair.value.len().min(MAX_VALUE)]),
        });
    }
    Ok(reply::json(&history))
}

/// Replaces or deletes a key, if it is still at the revision that the user saw. A replaced key keeps its lease.
pub(super) async fn change(store: &Client, request: Request<Incoming>) -> Result<Reply> {
    let key = bytes_parameter(request.uri(), "key")?;
    let revision = parameter(request.uri(), "revision")
        .parse()
        .map_err(|_| Error::Invalid("`revision` is not a number".into()))?;
    let operation = if request.method() == Method::DELETE {
        op::delete(key.clone())
    } else {
        let lease = store.get(key.clone()).await?.map_or(0, |pair| pair.lease);
        op::put_leased(key.clone(), read_body(request.into_body(), MAX_REQUEST).await?, lease)
    };
    let response =
        store.txn(Txn::new().when([compare::modified_at(key, revision)]).then([operation])).await?;
    if response.succeeded { Ok(reply::json(&())) } else { Err(Error::Conflict) }
}
