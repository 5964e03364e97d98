//! Caches that list a collection and then watch it.
//!
//! Receivers wake only when a decoded field changes. Heartbeat times are not decoded, so a node's heartbeat wakes no
//! receiver. While the server is unreachable, a cache keeps its contents. The server is asked to end each watch after
//! [`WATCH`], which limits how long a dead connection goes unnoticed. The next watch continues on the same connection
//! from the last bookmark.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use net_transport::body::Lines;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::client::{MAX_RESPONSE, describe, with_query};
use crate::objects::{EndpointSlice, Node, Object, Service};
use crate::{BoxFuture, Client, Error};

const WATCH: Duration = Duration::from_secs(30);
/// The time without data after which a watch is considered disconnected.
const SILENCE: Duration = Duration::from_secs(40);
const FIRST_DELAY: Duration = Duration::from_millis(200);
const LONGEST_DELAY: Duration = Duration::from_secs(3);

/// The current state of a collection. Do not hold its `borrow()` across an await: clone the snapshot, which is cheap.
pub type Cache<T> = watch::Receiver<Snapshot<T>>;

/// The objects of a collection at one moment.
#[derive(Debug, Clone)]
pub struct Snapshot<T> {
    objects: Option<Arc<BTreeMap<String, Arc<T>>>>,
}

impl<T> Default for Snapshot<T> {
    fn default() -> Self {
        Self { objects: None }
    }
}

impl<T: Object> FromIterator<T> for Snapshot<T> {
    fn from_iter<I: IntoIterator<Item = T>>(objects: I) -> Self {
        let mut by_key = BTreeMap::new();
        for object in objects {
            by_key.insert(object.metadata().key(), Arc::new(object));
        }
        Self { objects: Some(Arc::new(by_key)) }
    }
}

impl<T> Snapshot<T> {
    /// Whether the first list has arrived. Until then the snapshot is empty, even if the collection is not.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.objects.is_some()
    }

    /// Iterates over the objects in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.objects.iter().flat_map(|objects| objects.values()).map(|object| &**object)
    }

    /// Looks up an object by `namespace/name`, or by name alone for a kind without namespaces.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&T> {
        self.objects.as_ref()?.get(key).map(|object| &**object)
    }
}

/// The caches that the tasks of a node share.
#[derive(Debug, Clone)]
pub struct Caches {
    pub nodes: Cache<Node>,
    pub services: Cache<Service>,
    pub endpoint_slices: Cache<EndpointSlice>,
}

impl Caches {
    /// Creates the caches, and the task that fills them until it is dropped.
    pub fn new(client: &Client) -> (Self, BoxFuture<'static, ()>) {
        let (nodes, first) = client.cache(Node::PATH);
        let (services, second) = client.cache(Service::PATH);
        let (endpoint_slices, third) = client.cache(EndpointSlice::PATH);
        let task = async move {
            tokio::join!(first, second, third);
        };
        (Self { nodes, services, endpoint_slices }, Box::pin(task))
    }
}

impl Client {
    /// Returns a cache of the collection at `path`, and the task that keeps the cache current until the task is
    /// dropped. `path` may include selectors.
    pub fn cache<T: Object>(&self, path: &str) -> (Cache<T>, BoxFuture<'static, ()>) {
        let (sender, receiver) = watch::channel(Snapshot::default());
        (receiver, follow(self.clone(), path.to_owned(), Box::new(Typed { sender, listed: Vec::new() })))
    }
}

/// A cache with its object type erased, so that the watch loop is compiled only once.
trait Store: Send {
    fn begin_list(&mut self);
    fn add_listed(&mut self, object: Value);
    fn end_list(&mut self);
    fn change(&mut self, object: Value, is_deleted: bool);
}

struct Typed<T> {
    sender: watch::Sender<Snapshot<T>>,
    listed: Vec<T>,
}

impl<T: Object> Store for Typed<T> {
    fn begin_list(&mut self) {
        self.listed.clear();
    }

    fn add_listed(&mut self, object: Value) {
        self.listed.extend(T::decode(object).map_err(skipped).ok());
    }

    fn end_list(&mut self) {
        let new: Snapshot<T> = std::mem::take(&mut self.listed).into_iter().collect();
        self.sender.send_if_modified(|old| std::mem::replace(old, new).objects != old.objects);
    }

    fn change(&mut self, object: Value, is_deleted: bool) {
        let Ok(object) = T::decode(object).map_err(skipped) else { return };
        let key = object.metadata().key();
        self.sender.send_if_modified(|snapshot| {
            if !is_deleted && snapshot.get(&key) == Some(&object) {
                return false;
            }
            let objects = Arc::make_mut(snapshot.objects.get_or_insert_default());
            if is_deleted {
                return objects.remove(&key).is_some();
            }
            objects.insert(key, Arc::new(object));
            true
        });
    }
}

/// Logs an object that could not be decoded. One such object must not stop the whole cache.
fn skipped(error: serde_json::Error) {
    tracing::warn!(%error, "skipped an object that does not decode");
}

fn follow(client: Client, path: String, mut store: Box<dyn Store>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut delay = FIRST_DELAY;
        let mut reported = None;
        loop {
            let began = Instant::now();
            let Err(error) = list_and_watch(&client, &path, &mut *store).await;
            if began.elapsed() > SILENCE {
                delay = FIRST_DELAY;
                reported = None;
            }
            // 410 is routine: the server no longer has the changes since our version.
            if error.code() != Some(410) && reported.replace(error.code()) != Some(error.code()) {
                tracing::warn!(error = %error_causes::with_causes(&error), "could not watch; trying again");
            }
            sleep(delay).await;
            delay = LONGEST_DELAY.min(delay * 2);
        }
    })
}

/// Lists a collection and then watches it. After any failure the collection is listed again, because the store may have
/// been restored in the meantime, and the server would then not know our resource version.
async fn list_and_watch(
    client: &Client,
    path: &str,
    store: &mut dyn Store,
) -> Result<std::convert::Infallible, Error> {
    store.begin_list();
    let mut add = |object| {
        store.add_listed(object);
        Ok(())
    };
    let mut version = client.each(path, &mut add).await?;
    store.end_list();
    loop {
        let earliest = Instant::now() + Duration::from_secs(1);
        watch_once(client, path, &mut version, store).await?;
        sleep_until(earliest).await;
    }
}

async fn watch_once(
    client: &Client,
    path: &str,
    version: &mut String,
    store: &mut dyn Store,
) -> Result<(), Error> {
    let request = describe("WATCH", path);
    let seconds = WATCH.as_secs();
    let query =
        format!("watch=1&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={version}");
    let path = with_query(path, &query);
    let opened = timeout(SILENCE, client.open("GET", &path, "application/json", None)).await;
    let mut lines = Lines::new(opened.map_err(|_| client.timed_out(&request))??, MAX_RESPONSE);
    loop {
        let line = timeout(SILENCE, lines.next()).await.map_err(|_| client.timed_out(&request))?;
        let line = line.map_err(|error| Error::connection(&request, io::Error::other(error)))?;
        let Some(line) = line else { return Ok(()) };
        let mut event: Value =
            serde_json::from_slice(&line).map_err(|error| Error::decode(&request, error))?;
        let object = event.get_mut("object").map(Value::take).unwrap_or_default();
        if let Some(new) = object["metadata"]["resourceVersion"].as_str() {
            new.clone_into(version);
        }
        match event["type"].as_str() {
            Some("ADDED" | "MODIFIED") => store.change(object, false),
            Some("DELETED") => store.change(object, true),
            Some("BOOKMARK") => {}
            _ => {
                let code = object["code"].as_u64().and_then(|code| code.try_into().ok()).unwrap_or(500);
                return Err(Error::status(&request, code, object.to_string().as_bytes()));
            }
        }
    }
}
