//! Serves the API of the whole cluster or of one machine's engine, and has a [`Guard`] check each request first.
//!
//! The guard checks the decoded request, and that same decoded request is encoded again and forwarded. So the guard and
//! the engine cannot interpret the client's bytes differently.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use engine_http::{Exchange, Handler};
use http::StatusCode;
use serde_json::{Value, json};
use swarm_api::ApiError;

use super::call::{Call, field};
use super::{finish, route};
use crate::client::{Request, objects, text};
use crate::engines::query_all;
use crate::{BoxFuture, Endpoint, Stream};

/// Changes a document before the client gets it.
pub type Filter = fn(&mut Value);

/// Authorises the requests of one client.
pub trait Guard: Send + Sync {
    /// Admits or rejects a request, and may modify it. The body of an archive upload is empty here. If a filter is
    /// returned, the response must be one JSON document.
    fn admit<'a>(&'a self, request: &'a mut Request) -> BoxFuture<'a, Result<Option<Filter>, ApiError>>;

    /// Applies the filter that [`Guard::admit`] has returned for `request`. A guard may spare parts of the document.
    fn filter(&self, _request: &Request, filter: Filter, document: &mut Value) {
        filter(document);
    }

    /// Reports the answer to the latest admitted request, unless that request only reads. `body` is the end of the
    /// answer's body. A client's requests never overlap. A request that is interrupted has no answer.
    fn conclude(&self, _status: u16, _body: &[u8]) {}
}

/// The status and the end of the body of an answer.
#[derive(Default)]
pub(super) struct Transcript {
    status: Option<u16>,
    tail: Vec<u8>,
    /// Whether the engine has finished the answer.
    is_whole: bool,
}

impl Transcript {
    const KEPT: usize = 16 << 10;

    /// Adds a part of the body. `is_last` says that no other part follows.
    pub(super) fn add(&mut self, status: StatusCode, bytes: &[u8], is_last: bool) {
        self.status = Some(status.as_u16());
        self.is_whole = is_last;
        self.tail.extend(&bytes[bytes.len().saturating_sub(Self::KEPT)..]);
        self.tail.drain(..self.tail.len().saturating_sub(Self::KEPT));
    }
}

struct Guarded {
    endpoint: Arc<Endpoint>,
    guard: Box<dyn Guard>,
    /// The socket of the one engine that a tunnel leads to, or `None` when serving the whole cluster.
    engine: Option<PathBuf>,
}

impl Endpoint {
    /// Serves a client like [`Endpoint::serve`], but only the requests that the guard admits.
    pub fn serve_guarded(self: Arc<Self>, client: Stream, guard: Box<dyn Guard>) -> BoxFuture<'static, ()> {
        Box::pin(crate::serve_with(Arc::new(Guarded { endpoint: self, guard, engine: None }), client))
    }

    /// Serves a tunnel like [`serve_tunnel`](crate::port::serve_tunnel), but only the requests that the guard admits.
    pub fn serve_guarded_tunnel(
        self: Arc<Self>,
        client: Stream,
        guard: Box<dyn Guard>,
        engine: PathBuf,
    ) -> BoxFuture<'static, ()> {
        let inner = Arc::new(Guarded { endpoint: self, guard, engine: Some(engine) });
        Box::pin(crate::serve_with(Arc::new(Tunnel { inner }), client))
    }

    /// Returns the names of the volumes that have driver options. Such a volume may mount a device, a share or a
    /// directory of its host. Only machines that are up are queried.
    ///
    /// # Errors
    /// Fails if no engine answers.
    pub async fn mounting_volumes(&self) -> Result<Vec<String>, ApiError> {
        let lists = query_all(&self.engines.up().await?, &Request::get("/volumes")).await?;
        let volumes = lists.into_iter().flat_map(|(_, mut list)| objects(field(&mut list, "Volumes").take()));
        let mounting =
            volumes.filter(|volume| volume["Options"].as_object().is_some_and(|it| !it.is_empty()));
        Ok(mounting.map(|volume| text(&volume, "Name").to_owned()).collect())
    }
}

impl Handler for Guarded {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        let mut transcript = Transcript::default();
        let mut is_change = false;
        let answer = async {
            let mut call = Call::read(&self.endpoint, exchange).await?;
            match self.guard.admit(&mut call.request).await {
                Ok(filter) => call.filter = filter.map(|filter| (&*self.guard, filter)),
                Err(refusal) => {
                    call.discard_archive().await;
                    return Err(refusal);
                }
            }
            is_change = !call.request.method.is_safe();
            call.transcript = is_change.then_some(&mut transcript);
            if let Some(socket) = &self.engine {
                return call.forward_to_socket(socket).await;
            }
            let method = call.request.method.clone();
            let path = call.request.path.clone();
            route(call, method.as_str(), &path)?.await
        };
        let outcome = answer.await;
        match (transcript.status, &outcome) {
            // An answer that is whole counts, even if its client has not stayed for it.
            (Some(status), _) if transcript.is_whole => self.guard.conclude(status, &transcript.tail),
            (None, Err(error)) if is_change => {
                self.guard.conclude(error.status, json!({ "message": error.message }).to_string().as_bytes());
            }
            _ => {}
        }
        finish(exchange, outcome).await
    }
}

struct Tunnel {
    inner: Arc<Guarded>,
}

impl Handler for Tunnel {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        let (reader, writer, _) = exchange.hijack("application/octet-stream", "").await?.into_parts();
        crate::serve_with(Arc::clone(&self.inner), Box::new(tokio::io::join(reader, writer))).await;
        Ok(())
    }
}
