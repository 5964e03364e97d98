//! Serves the API of the whole cluster or of one machine's engine, and has a [`Guard`] check each request first.
//!
//! The guard checks the decoded request, and that same decoded request is encoded again and forwarded. So the guard and
//! the engine cannot interpret the client's bytes differently.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use engine_http::{Exchange, Handler};
use serde_json::Value;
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
        let answer = async {
            let mut call = Call::read(&self.endpoint, exchange).await?;
            match self.guard.admit(&mut call.request).await {
                Ok(filter) => call.filter = filter,
                Err(refusal) => {
                    call.discard_archive().await;
                    return Err(refusal);
                }
            }
            if let Some(socket) = &self.engine {
                return call.forward_to_socket(socket).await;
            }
            let method = call.request.method.clone();
            let path = call.request.path.clone();
            route(call, method.as_str(), &path)?.await
        };
        let outcome = answer.await;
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
