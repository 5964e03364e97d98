//! A minimal API server for testing kube-proxy and network policies. Clients can list and watch objects, and annotate
//! Nodes. It uses plain HTTP, and does not support selectors.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

/// The supported kinds of object, each with its API version and the suffix of its URL path.
const KINDS: [(&str, &str, &str); 7] = [
    ("Namespace", "v1", "/namespaces"),
    ("Pod", "v1", "/pods"),
    ("NetworkPolicy", "networking.k8s.io/v1", "/networkpolicies"),
    ("Node", "v1", "/nodes"),
    ("Service", "v1", "/services"),
    ("EndpointSlice", "discovery.k8s.io/v1", "/endpointslices"),
    ("ServiceCIDR", "networking.k8s.io/v1", "/servicecidrs"),
];

#[derive(Clone, Default)]
pub(crate) struct ApiServer {
    collections: Arc<Mutex<BTreeMap<&'static str, Collection>>>,
}

#[derive(Default)]
struct Collection {
    objects: Vec<Value>,
    /// The watch events, one line each. A resource version is the number of events plus one.
    events: Vec<String>,
    watchers: Vec<TcpStream>,
    is_forbidden: bool,
}

impl ApiServer {
    /// Serves on the loopback of the calling thread's namespace.
    pub(crate) fn listen(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = self.clone();
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| drop(server.answer(stream)))
        });
        address
    }

    /// Replaces all objects of a kind. Watches get the deletions first, then the other changes in the order of
    /// `objects`.
    pub(crate) fn replace(&self, kind: &'static str, objects: Vec<Value>) {
        self.change(kind, |all| *all = objects);
    }

    pub(crate) fn objects(&self, kind: &'static str) -> Vec<Value> {
        self.collections.lock().unwrap().entry(kind).or_default().objects.clone()
    }

    fn change(&self, kind: &'static str, edit: impl FnOnce(&mut Vec<Value>)) {
        let mut all = self.collections.lock().unwrap();
        let Collection { objects: old, events, watchers, .. } = all.entry(kind).or_default();
        let mut objects = old.clone();
        edit(&mut objects);
        for object in &mut objects {
            object["kind"] = kind.into();
            object["apiVersion"] = KINDS.iter().find(|it| it.0 == kind).unwrap().1.into();
        }
        let key = |it: &Value| ["namespace", "name"].map(|field| it["metadata"][field].clone());
        let has = |list: &[Value], it: &Value| list.iter().any(|other| key(other) == key(it));
        let gone = old.iter().filter(|it| !has(&objects, it)).map(|it| ("DELETED", it));
        let changed = objects.iter().filter(|it| !old.contains(it));
        for (change, object) in
            gone.chain(changed.map(|it| (if has(old, it) { "MODIFIED" } else { "ADDED" }, it)))
        {
            let mut event = json!({"type": change, "object": object});
            event["object"]["metadata"]["resourceVersion"] = (events.len() + 2).to_string().into();
            let line = format!("{event}\n");
            watchers.retain_mut(|watcher| watcher.write_all(line.as_bytes()).is_ok());
            events.push(line);
        }
        *old = objects;
    }

    /// Stops sending events to the open watches of a kind. The watches end when the returned streams are dropped.
    pub(crate) fn stall(&self, kind: &'static str) -> Vec<TcpStream> {
        std::mem::take(&mut self.collections.lock().unwrap().entry(kind).or_default().watchers)
    }

    pub(crate) fn forbid(&self, kind: &'static str, is_forbidden: bool) {
        self.collections.lock().unwrap().entry(kind).or_default().is_forbidden = is_forbidden;
    }

    fn annotate(&self, name: &str, patch: &Value) {
        self.change("Node", |nodes| {
            for node in nodes.iter_mut().filter(|node| node["metadata"]["name"] == name) {
                for (key, value) in patch["metadata"]["annotations"].as_object().into_iter().flatten() {
                    node["metadata"]["annotations"][key] = value.clone();
                }
            }
        });
    }

    fn answer(&self, mut stream: TcpStream) -> io::Result<()> {
        const HEAD: &str = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n";
        let mut reader = BufReader::new(&stream);
        let lines = (&mut reader).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let target = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name));
        if let Some(name) = path.strip_prefix("/api/v1/nodes/")
            && head[0].starts_with("PATCH")
        {
            let patch = serde_json::Deserializer::from_reader(reader).into_iter::<Value>().next();
            self.annotate(name, &patch.transpose()?.unwrap_or_default());
            return write!(stream, "{HEAD}{{}}");
        }
        let Some(&(kind, version, _)) = KINDS.iter().find(|it| path.ends_with(it.2)) else {
            return stream.write_all(b"HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n");
        };
        let mut all = self.collections.lock().unwrap();
        let Collection { objects, events, watchers, is_forbidden } = all.entry(kind).or_default();
        if *is_forbidden {
            return stream.write_all(b"HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n");
        }
        if parameter("watch=").is_some() {
            let seen: usize = parameter("resourceVersion=").and_then(|it| it.parse().ok()).unwrap_or(1);
            write!(stream, "{HEAD}{}", events[seen - 1..].concat())?;
            watchers.push(stream);
            return Ok(());
        }
        let namespace = path.split('/').skip_while(|part| *part != "namespaces").nth(1);
        let is_selected = |it: &&Value| namespace.is_none_or(|name| it["metadata"]["namespace"] == name);
        let objects: Vec<_> = objects.iter().filter(is_selected).collect();
        let metadata = json!({"resourceVersion": (events.len() + 1).to_string()});
        let list = json!({"kind": format!("{kind}List"), "apiVersion": version, "metadata": metadata, "items": objects});
        stream.write_all(format!("{HEAD}{list}").as_bytes())
    }
}
