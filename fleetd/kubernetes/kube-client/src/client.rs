//! Requests to the API. Each has a deadline, and writes are never retried.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, header};
use hyper::body::Incoming;
use net_transport::tls::{ConfigError, Tls, Trust};
use net_transport::{Dialer, Remote, body};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::objects::Object;
use crate::{BoxFuture, Error};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The size of the connection pool: one connection for each of a node's watches, and some for requests.
const KEPT_CONNECTIONS: usize = 12;
/// The number of objects per page. It is small because decoding a page takes ten times its size in memory.
const PAGE: usize = 100;
pub(crate) const MAX_RESPONSE: usize = 64 << 20;
const JSON: &str = "application/json";

/// A client of one API server, or of a kubelet. Clones share connections. Every call fails with an [`Error`] when the
/// server rejects it or does not respond in time.
#[derive(Debug, Clone)]
pub struct Client {
    remote: Arc<Remote>,
    host: Arc<str>,
    /// The path below which a proxy serves the API. It is empty for the API server itself.
    prefix: Arc<str>,
    timeout: Duration,
}

impl Client {
    /// Creates a client for `https://host:port`, or in tests `http://host:port`, without connecting yet.
    #[must_use]
    pub fn new(endpoint: &str, tls: Option<Tls>, dialer: Option<Dialer>) -> Self {
        let host = endpoint.split_once("://").map_or(endpoint, |(_, host)| host).trim_end_matches('/');
        let remote = Remote::at(endpoint.to_owned(), tls, dialer, KEPT_CONNECTIONS, CONNECT_TIMEOUT);
        Self { remote: Arc::new(remote), host: host.into(), prefix: "".into(), timeout: TIMEOUT }
    }

    /// Creates a client from PEM files. Each new connection reads the files again, so a renewed certificate takes
    /// effect without a restart.
    ///
    /// # Errors
    /// Fails if one of the files is unusable at the time of this call.
    pub fn from_files(endpoint: &str, ca: &Path, cert: &Path, key: &Path) -> Result<Self, ConfigError> {
        Ok(Self::new(endpoint, Some(Tls::reloading(Trust::Ca(ca), Some((cert, key)))?), None))
    }

    /// Sets the timeout of each request. The default is 30 seconds.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sends each request below `prefix`, such as `/kubernetes`, at which a proxy serves the API.
    #[must_use]
    pub fn with_prefix(self, prefix: &str) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    /// Fetches one object as JSON. [`Object::decode`] converts it to a typed value.
    pub fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value, Error>> {
        self.json("GET", path, JSON, None)
    }

    /// Fetches a path whose response is not JSON, such as `/readyz`.
    pub fn text<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let body = self.read("GET", path, JSON, None).await?;
            Ok(String::from_utf8_lossy(&body).into_owned())
        })
    }

    /// Lists all objects of a collection such as [`Object::PATH`]. `path` may have a query with selectors.
    pub async fn list<T: Object>(&self, path: &str) -> Result<Vec<T>, Error> {
        let mut objects = Vec::new();
        self.each(path, &mut |item| T::decode(item).map(|object| objects.push(object))).await?;
        Ok(objects)
    }

    /// Passes each object of a collection to `take`, page by page, and returns the list's resource version.
    pub fn each<'a>(
        &'a self,
        path: &'a str,
        take: &'a mut (dyn FnMut(Value) -> serde_json::Result<()> + Send),
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let mut query = format!("limit={PAGE}");
            loop {
                let mut page = self.get(&with_query(path, &query)).await?;
                if let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) {
                    for item in items {
                        take(item).map_err(|error| Error::decode(&format!("GET {path}"), error))?;
                    }
                }
                let field = |name: &str| page["metadata"][name].as_str().unwrap_or_default();
                match field("continue") {
                    "" => return Ok(field("resourceVersion").to_owned()),
                    token => query = format!("limit={PAGE}&continue={}", escape(token)),
                }
            }
        })
    }

    /// Adds an object to a collection. If it exists, the error [is a conflict](Error::is_conflict).
    pub fn create<'a>(&'a self, path: &'a str, object: &'a Value) -> BoxFuture<'a, Result<Value, Error>> {
        self.json("POST", path, JSON, Some(object))
    }

    /// Applies a JSON merge patch: objects are merged, lists are replaced, and `null` removes a field.
    pub fn patch<'a>(&'a self, path: &'a str, patch: &'a Value) -> BoxFuture<'a, Result<Value, Error>> {
        self.json("PATCH", path, "application/merge-patch+json", Some(patch))
    }

    /// Performs a server-side apply, which creates the object or sets the given fields. Fields that another field
    /// manager owns are overwritten too.
    pub fn apply<'a>(&'a self, path: &'a str, object: &'a Value) -> BoxFuture<'a, Result<Value, Error>> {
        Box::pin(async move {
            let path = with_query(path, "fieldManager=rmachine&force=true");
            self.json("PATCH", &path, "application/apply-patch+yaml", Some(object)).await
        })
    }

    /// Deletes an object. A missing object is not an error.
    pub fn delete<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { gone(self.json("DELETE", path, JSON, None).await) })
    }

    /// Evicts a pod. A missing pod is not an error. Fails with 429 while a disruption budget forbids the eviction.
    pub fn evict<'a>(&'a self, namespace: &'a str, pod: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let metadata = json!({"namespace": namespace, "name": pod});
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
            gone(self.create(&format!("/api/v1/namespaces/{namespace}/pods/{pod}/eviction"), &eviction).await)
        })
    }

    /// Sends a request and decodes its JSON response.
    pub fn json<'a>(
        &'a self,
        method: &'a str,
        path: &'a str,
        content_type: &'a str,
        body: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<Value, Error>> {
        Box::pin(async move {
            let body = self.read(method, path, content_type, body).await?;
            serde_json::from_slice(&body).map_err(|error| Error::decode(&describe(method, path), error))
        })
    }

    async fn read(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: Option<&Value>,
    ) -> Result<Bytes, Error> {
        let request = describe(method, path);
        let reading = async {
            let response = self.open(method, path, content_type, body).await?;
            let body = body::read(response, MAX_RESPONSE).await;
            body.map_err(|error| Error::connection(&request, io::Error::other(error)))
        };
        tokio::time::timeout(self.timeout, reading).await.unwrap_or_else(|_| Err(self.timed_out(&request)))
    }

    /// Sends a request, and returns the body of a successful response. The caller sets the deadline.
    pub(crate) async fn open(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: Option<&Value>,
    ) -> Result<Incoming, Error> {
        let failed = |error| Error::connection(&describe(method, path), error);
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.prefix))
            .header(header::HOST, &*self.host)
            .header(header::USER_AGENT, concat!("rmachine/", env!("CARGO_PKG_VERSION")))
            .header(header::ACCEPT, "application/json, */*")
            .header(header::CONTENT_TYPE, content_type)
            .body(Bytes::from(body.map(Value::to_string).unwrap_or_default()));
        let request = request.map_err(|error| failed(io::Error::other(error)))?;
        let response = self.remote.send(request).await.map_err(failed)?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        if status == http::StatusCode::UNAUTHORIZED {
            // A connection keeps the certificate that it began with, also after that has expired.
            self.remote.disconnect();
        }
        let body = body::read(response.into_body(), 1 << 20).await.unwrap_or_default();
        Err(Error::status(&describe(method, path), status.as_u16(), &body))
    }

    /// Returns a timeout error and drops the pooled connections, which probably lead to the same lost server.
    pub(crate) fn timed_out(&self, request: &str) -> Error {
        self.remote.disconnect();
        Error::connection(request, io::ErrorKind::TimedOut.into())
    }
}

/// Escapes a value of a query, such as a selector.
#[must_use]
pub fn escape(value: &str) -> String {
    utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()
}

pub(crate) fn with_query(path: &str, query: &str) -> String {
    format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' })
}

pub(crate) fn describe(method: &str, path: &str) -> String {
    format!("{method} {}", path.split_once('?').map_or(path, |(path, _)| path))
}

fn gone(result: Result<Value, Error>) -> Result<(), Error> {
    match result {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}
