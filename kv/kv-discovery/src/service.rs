//! An HTTP discovery service. It serves CoreOS's discovery protocol (v2 keys below a token) to etcd members, and
//! Docker's swarm tokens to `swarm join`.
//!
//! - `GET` or `PUT /new?size=N` returns the URL of a new token.
//! - `/TOKEN/_config/size`, `/TOKEN` and `/TOKEN/MEMBER` are v2 keys, which are also served below `/v2/keys`.
//!   `wait=true` waits for the next initial member.
//! - `POST /v1/clusters` returns a new token. `POST /v1/clusters/TOKEN` adds an entry, and `GET` lists the entries.
//!
//! The service holds no secrets. Knowing a token is the only authorization.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net_transport::accept::{self, OnStop};
use replace_file::Durability;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::registry::{ENTRY_LIFE, Registry, RegistryError};

const MAX_BODY: usize = 8 * 1024;
const HEADER_LIMIT: Duration = Duration::from_secs(10);
/// The maximum duration of a long poll, after which the client repeats its request.
const WAIT: Duration = Duration::from_secs(60);
/// The maximum number of concurrent connections. Further connections wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 512;

/// A token service.
pub struct Service {
    registry: Mutex<Registry>,
    /// The registry's index, which grows with each registered initial member.
    index: watch::Sender<u64>,
    /// The file in which tokens are persisted, if any.
    kept: Option<PathBuf>,
}

type Answer = Response<Full<Bytes>>;

#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error(transparent)]
    Rejected(#[from] RegistryError),
    #[error("the discovery service could not save its tokens: {0}")]
    Save(std::io::Error),
}

impl ChangeError {
    /// Converts the error to a response. `reject` formats a registry error for the protocol in use.
    fn answer(self, reject: impl FnOnce(RegistryError) -> Answer) -> Answer {
        match self {
            Self::Rejected(rejection) => reject(rejection),
            Self::Save(_) => text(StatusCode::INTERNAL_SERVER_ERROR, &format!("{self}\n")),
        }
    }
}

impl Service {
    /// Creates a service, and loads its tokens from the file `kept` if that exists.
    #[must_use]
    pub fn new(kept: Option<PathBuf>) -> Self {
        let read = kept.as_deref().and_then(|path| std::fs::read(path).ok());
        let registry: Registry = read.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        let index = watch::Sender::new(registry.index());
        Self { registry: Mutex::new(registry), index, kept }
    }

    /// Serves requests until the future is dropped.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let limit = connection_limit::Limit::new("discovery", MAX_CONNECTIONS);
        let connection = move |stream: TcpStream, _| {
            let service = Arc::clone(&self);
            async move {
                let answer = service_fn(|request| {
                    let service = Arc::clone(&service);
                    async move { Ok::<_, Infallible>(service.answer(request).await) }
                });
                let _ = hyper::server::conn::http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEADER_LIMIT)
                    .serve_connection(TokioIo::new(stream), answer)
                    .await;
            }
        };
        accept::each(limit, OnStop::Finish, || listener.accept(), connection).await;
    }

    async fn answer(&self, request: Request<Incoming>) -> Answer {
        let (parts, body) = request.into_parts();
        let body = match tokio::time::timeout(HEADER_LIMIT, Limited::new(body, MAX_BODY).collect()).await {
            Ok(Ok(body)) => String::from_utf8_lossy(&body.to_bytes()).into_owned(),
            _ => return text(StatusCode::BAD_REQUEST, "the body is too long or too slow\n"),
        };
        let host = parts.headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("");
        let query = parts.uri.query().unwrap_or("");
        let path = parts.uri.path().trim_end_matches('/');
        if path == "/new" && (parts.method == Method::GET || parts.method == Method::PUT) {
            let size = match field(query, "size").map(|size| size.parse()) {
                None => 3,
                Some(Ok(size)) => size,
                Some(Err(_)) => return text(StatusCode::BAD_REQUEST, "the size is not a number\n"),
            };
            return match self.create(Some(size)) {
                Ok(token) => text(StatusCode::OK, &format!("http://{host}/{token}")),
                Err(error) => error.answer(|why| text(StatusCode::BAD_REQUEST, &format!("{why}\n"))),
            };
        }
        if let Some(rest) = path.strip_prefix("/v1/clusters") {
            return self.swarm(&parts.method, rest.trim_start_matches('/'), query, body.trim());
        }
        let prefixes = ["/v2/keys/_etcd/registry", "/v2/keys/discovery", "/v2/keys", ""];
        let below = prefixes.iter().find_map(|prefix| path.strip_prefix(prefix)).unwrap_or(path);
        let mut words = below.trim_start_matches('/').splitn(2, '/');
        let token = words.next().unwrap_or("");
        let key = words.next().unwrap_or("");
        self.keys(&parts.method, token, key, query, &body).await
    }

    fn create(&self, size: Option<usize>) -> Result<String, ChangeError> {
        let token = format!("{:032x}", rand::random::<u128>());
        self.change(|registry| registry.create(token.clone(), size, now()))?;
        Ok(token)
    }

    fn swarm(&self, method: &Method, path: &str, query: &str, body: &str) -> Answer {
        let (token, entry) = path.split_once('/').unwrap_or((path, ""));
        let done = match (method, token, entry) {
            (&Method::POST, "", _) => {
                return match self.create(field(query, "size").and_then(|size| size.parse().ok())) {
                    Ok(token) => text(StatusCode::OK, &token),
                    Err(error) => error.answer(refused),
                };
            }
            (&Method::GET, token, "") => {
                let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
                return match registry.listed(token, now()) {
                    Ok(entries) => reply(StatusCode::OK, &json!(entries), 0),
                    Err(rejection) => refused(rejection),
                };
            }
            (&Method::POST, token, "") => {
                let life = field(query, "ttl").and_then(|life| life.parse().ok()).unwrap_or(ENTRY_LIFE);
                self.change(|registry| registry.list(token, body, life, now()))
            }
            (&Method::DELETE, token, "") => self.change(|registry| registry.remove(token)),
            (&Method::DELETE, token, entry) => self.change(|registry| registry.unlist(token, entry)),
            _ => return text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n"),
        };
        match done {
            Ok(()) => text(StatusCode::OK, "OK"),
            Err(error) => error.answer(refused),
        }
    }

    async fn keys(&self, method: &Method, token: &str, key: &str, query: &str, body: &str) -> Answer {
        let is_size = key == "_config/size";
        match *method {
            Method::GET if field(query, "wait").as_deref() == Some("true") => self.wait(token, query).await,
            Method::GET => self.get(token, key),
            Method::PUT => {
                let value = field(body, "value").or_else(|| field(query, "value")).unwrap_or_default();
                let done = if is_size {
                    let size = value.parse().map_err(|_| ChangeError::Rejected(RegistryError::Value));
                    size.and_then(|size| self.change(|registry| registry.set_size(token, size))).map(|()| 0)
                } else if key.is_empty() || key.contains('/') || key.starts_with('_') {
                    Err(RegistryError::Value.into())
                } else {
                    self.change(|registry| registry.add_initial_member(token, key, &value))
                        .map(|initial_member| initial_member.created)
                };
                match done {
                    Ok(created) => {
                        let node = node(token, key, &value, created);
                        reply(StatusCode::CREATED, &json!({ "action": "create", "node": node }), self.now())
                    }
                    Err(error) => error.answer(|rejection| self.failure(rejection, token, key)),
                }
            }
            _ => text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n"),
        }
    }

    fn get(&self, token: &str, key: &str) -> Answer {
        let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        let found = match key {
            "" => registry.initial_members(token).map(|initial_members| {
                let nodes: Vec<Value> = initial_members
                    .iter()
                    .map(|(member, initial_member)| {
                        node(token, member, &initial_member.value, initial_member.created)
                    })
                    .collect();
                json!({ "key": format!("/{token}"), "dir": true, "nodes": nodes })
            }),
            "_config/size" => registry.size(token).map(|size| node(token, key, &size.to_string(), 0)),
            member => registry.initial_members(token).and_then(|initial_members| {
                let initial_member = initial_members.get(member).ok_or(RegistryError::NotFound)?;
                Ok(node(token, member, &initial_member.value, initial_member.created))
            }),
        };
        drop(registry);
        match found {
            Ok(node) => reply(StatusCode::OK, &json!({ "action": "get", "node": node }), self.now()),
            Err(rejection) => self.failure(rejection, token, key),
        }
    }

    /// Waits until an initial member has registered at or after the index `waitIndex`, and responds with the first such
    /// member.
    async fn wait(&self, token: &str, query: &str) -> Answer {
        let after = field(query, "waitIndex").and_then(|index| index.parse().ok()).unwrap_or(self.now() + 1);
        let mut index = self.index.subscribe();
        let end = tokio::time::Instant::now() + WAIT;
        loop {
            index.borrow_and_update();
            let next = {
                let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
                let initial_members = match registry.initial_members(token) {
                    Ok(initial_members) => initial_members,
                    Err(rejection) => {
                        drop(registry);
                        return self.failure(rejection, token, "");
                    }
                };
                let later =
                    initial_members.iter().filter(|(_, initial_member)| initial_member.created >= after);
                later.min_by_key(|(_, initial_member)| initial_member.created).map(
                    |(member, initial_member)| {
                        node(token, member, &initial_member.value, initial_member.created)
                    },
                )
            };
            if let Some(node) = next {
                return reply(StatusCode::OK, &json!({ "action": "create", "node": node }), self.now());
            }
            if tokio::time::timeout_at(end, index.changed()).await.is_err() {
                // etcd's servers end a watch without an answer as well; clients ask again.
                return reply(StatusCode::OK, &Value::Null, self.now());
            }
        }
    }

    fn now(&self) -> u64 {
        *self.index.borrow()
    }

    /// Changes the registry. The change takes effect and is acknowledged only once it is on disk.
    fn change<T>(
        &self,
        work: impl FnOnce(&mut Registry) -> Result<T, RegistryError>,
    ) -> Result<T, ChangeError> {
        let mut registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changed = registry.clone();
        let done = work(&mut changed)?;
        if let Some(path) = &self.kept {
            let text = serde_json::to_vec(&changed).expect("a registry is plain JSON");
            if let Err(error) = replace_file::replace(path, text, 0o600, Durability::Synced) {
                tracing::warn!(path = %path.display(), %error, "could not save the tokens");
                return Err(ChangeError::Save(error));
            }
        }
        *registry = changed;
        self.index.send_replace(registry.index());
        Ok(done)
    }

    fn failure(&self, rejection: RegistryError, token: &str, key: &str) -> Answer {
        let (status, code) = match rejection {
            RegistryError::NotFound => (StatusCode::NOT_FOUND, 100),
            RegistryError::Exists => (StatusCode::PRECONDITION_FAILED, 105),
            RegistryError::Full => (StatusCode::FORBIDDEN, 107),
            RegistryError::Value => (StatusCode::BAD_REQUEST, 209),
        };
        let cause = format!("/{token}/{key}").trim_end_matches('/').to_owned();
        let index = self.now();
        let message = json!({
            "errorCode": code, "message": rejection.to_string(), "cause": cause, "index": index,
        });
        reply(status, &message, index)
    }
}

fn node(token: &str, key: &str, value: &str, created: u64) -> Value {
    json!({
        "key": format!("/{token}/{key}"), "value": value, "createdIndex": created, "modifiedIndex": created,
    })
}

fn refused(rejection: RegistryError) -> Answer {
    match rejection {
        RegistryError::NotFound => text(StatusCode::NOT_FOUND, "no such token\n"),
        RegistryError::Value => text(StatusCode::BAD_REQUEST, "the body must be HOST:PORT\n"),
        other => text(StatusCode::FORBIDDEN, &format!("{other}\n")),
    }
}

fn text(status: StatusCode, text: &str) -> Answer {
    let mut answer = Response::new(Full::from(text.to_owned()));
    *answer.status_mut() = status;
    answer
}

fn reply(status: StatusCode, value: &Value, index: u64) -> Answer {
    let mut answer = text(status, &if value.is_null() { String::new() } else { value.to_string() });
    let headers = answer.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    headers.insert("x-etcd-index", index.into());
    answer
}

/// Returns a field of a query or a form.
fn field(form: &str, name: &str) -> Option<String> {
    let pair = form.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    let mut bytes = pair.bytes();
    let mut value = Vec::new();
    while let Some(byte) = bytes.next() {
        value.push(match byte {
            b'+' => b' ',
            b'%' => {
                let digits = [bytes.next()?, bytes.next()?];
                u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
            }
            byte => byte,
        });
    }
    String::from_utf8(value).ok()
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use kv_client::fetch::fetch;

    use super::*;
    use crate::Source;

    async fn serve(kept: Option<PathBuf>) -> (String, tokio::task::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let base = format!("http://{}", listener.local_addr().expect("an address"));
        (base, tokio::spawn(Arc::new(Service::new(kept)).serve(listener)))
    }

    async fn send_request(method: Method, url: &str, body: &str) -> (u16, String) {
        let requested = fetch(method, url, Some(body.to_owned()), None, Duration::from_secs(10)).await;
        let (status, _, text) = requested.expect("an answer");
        (status, text)
    }

    #[tokio::test]
    async fn initial_members_find_each_other_and_a_late_one_is_woken() {
        let (base, _served) = serve(None).await;
        let (_, url) = send_request(Method::GET, &format!("{base}/new?size=2"), "").await;
        let (_, size) = send_request(Method::GET, &format!("{url}/_config/size"), "").await;
        assert!(size.contains("\"value\":\"2\""), "{size}");
        let waiting = tokio::spawn({
            let url = format!("{url}?wait=true&recursive=true&waitIndex=1");
            async move { send_request(Method::GET, &url, "").await }
        });
        let put =
            send_request(Method::PUT, &format!("{url}/abc?prevExist=false"), "value=a%3Dhttps%3A%2F%2Fh:1")
                .await;
        assert_eq!(put.0, 201, "{put:?}");
        let again = send_request(Method::PUT, &format!("{url}/abc?prevExist=false"), "value=x").await;
        assert_eq!(again.0, 412, "{again:?}");
        assert!(again.1.contains("\"errorCode\":105"), "{again:?}");
        let woken = waiting.await.expect("no panic");
        assert!(woken.1.contains("a=https://h:1"), "{woken:?}");
        let (status, text) = send_request(Method::GET, &format!("{base}/{:032x}/_config/size", 1), "").await;
        assert_eq!((status, text.contains("\"errorCode\":100")), (404, true));
    }

    #[tokio::test]
    async fn a_swarm_lists_its_nodes_and_tokens_outlive_the_service() {
        let dir = tempfile::tempdir().expect("a directory");
        let kept = Some(dir.path().join("tokens.json"));
        let (base, served) = serve(kept.clone()).await;
        let id = Source::new_token(&base).await.expect("a token");
        let source = Source::parse(&format!("token://{id}"), Some(&base)).expect("a source");
        source.register("10.0.0.1:2375", Duration::from_secs(180)).await.expect("listed");
        assert_eq!(source.entries().await.expect("entries"), ["10.0.0.1:2375"]);
        assert!(source.register("nonsense", Duration::from_secs(180)).await.is_err());
        served.abort();
        let (base, _served) = serve(kept).await;
        let source = Source::parse(&format!("token://{id}"), Some(&base)).expect("a source");
        assert_eq!(source.entries().await.expect("entries"), ["10.0.0.1:2375"]);
    }

    #[tokio::test]
    async fn a_change_that_cannot_be_saved_fails_and_can_be_repeated() {
        let dir = tempfile::tempdir().expect("a directory");
        let (base, _served) = serve(Some(dir.path().join("tokens.json"))).await;
        let (_, url) = send_request(Method::GET, &format!("{base}/new"), "").await;
        let member = format!("{url}/abc");
        std::fs::remove_dir_all(dir.path()).expect("removed");
        for (method, url) in [
            (Method::GET, &format!("{base}/new")),
            (Method::POST, &format!("{base}/v1/clusters")),
            (Method::PUT, &member),
        ] {
            let (status, text) = send_request(method, url, "value=a").await;
            assert!(status == 500 && text.contains("could not save"), "{url}: {status} {text}");
        }
        std::fs::create_dir(dir.path()).expect("created");
        assert_eq!(send_request(Method::PUT, &member, "value=a").await.0, 201);
    }
}
