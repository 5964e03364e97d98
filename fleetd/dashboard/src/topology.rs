//! Describes the dashboard's data sources, which are machines with their engines and at most one cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use fleet_client::Request;
use fleet_registry::{DEFAULT_PREFIX, Registry};
use futures_util::future::select_ok;
use http::Response;
use hyper::body::Incoming;

use crate::collect::load::StoreLoad;
use crate::endpoint::read_body;
use crate::error::{Error, Result};
use crate::{Endpoint, Status};

/// How long one member has to answer before the next is tried too.
const HEAD_START: Duration = Duration::from_millis(700);
/// The maximum number of members tried for one request.
const MAX_ATTEMPTS: usize = 7;
/// A path that fleetd answers without the store.
const PING: &str = "/discovery";

/// Everything that the dashboard shows. An entry's connections stay open across updates as long as the entry remains
/// the same `Arc`.
#[derive(Clone, Default)]
pub struct Topology {
    /// The machines by id. A cluster member's id is its fleet machine id. Members that are missing from this map are
    /// still shown, but without their containers.
    pub machines: BTreeMap<String, Arc<Machine>>,
    /// The source of units and keys.
    pub cluster: Option<Arc<Cluster>>,
    /// A sentence that tells the user what the dashboard is not showing.
    pub notice: String,
}

/// A callback that finds out why a machine's engine does not answer. The callback may block. It returns `None` if the
/// machine seems to be running.
pub type Probe = Arc<dyn Fn() -> Option<Status> + Send + Sync>;

/// A machine, and how to reach it.
#[derive(Default)]
pub struct Machine {
    /// The machine's name, as commands accept it.
    pub name: String,
    /// The name of the machine's driver, if rmachine manages the machine.
    pub driver: String,
    /// Whether the machine should be registered in [`Topology::cluster`].
    pub is_member: bool,
    /// The machine's Docker API.
    pub engine: Option<Endpoint>,
    /// The file that the machine's console is written to.
    pub console: Option<PathBuf>,
    /// Diagnoses an unresponsive engine. Without a probe, a machine whose engine never answered is assumed to have no
    /// engine.
    pub probe: Option<Probe>,
}

/// A cluster's store and fleet API.
pub struct Cluster {
    /// The cluster's name as `--cluster` accepts it, or empty if the dashboard runs on a cluster member.
    pub(crate) name: String,
    pub(crate) registry: Registry,
    pub(crate) fleet: Vec<Endpoint>,
    pub(crate) load: StoreLoad,
    /// The index in `fleet` of the member that answered last.
    preferred: AtomicUsize,
}

impl Cluster {
    /// Describes a cluster that rmachine manages. `store` has one endpoint for each member.
    #[must_use]
    pub fn new(name: &str, store: kv_client::Client, fleet: Vec<Endpoint>) -> Self {
        Self { name: name.to_owned(), ..Self::from_inside(Registry::new(store, DEFAULT_PREFIX), fleet) }
    }

    pub(crate) fn from_inside(registry: Registry, fleet: Vec<Endpoint>) -> Self {
        Self {
            name: String::new(),
            registry,
            fleet,
            load: StoreLoad::default(),
            preferred: AtomicUsize::new(0),
        }
    }

    /// Whether the addresses that members advertise can be reached from here.
    pub(crate) fn is_inside(&self) -> bool {
        self.name.is_empty()
    }

    /// Sends a read request to one member. The request is never retried on another member, because a slow response
    /// usually means that the store is slow, and all members use the same store.
    pub(crate) async fn get(&self, request: Request) -> Result<Response<Incoming>> {
        let index = self.find_member().await?;
        let response = self.fleet[index].call_fleet(request).await;
        if !response.as_ref().is_ok_and(|it| !it.status().is_server_error()) {
            // This member may be cut off from the others, so prefer the next member from now on.
            self.preferred.store(index + 1, Ordering::Relaxed);
        }
        response
    }

    /// Sends a modifying request without retrying it. If there are several members, it goes to one that has just
    /// answered.
    pub(crate) async fn change(&self, request: Request) -> Result<Response<Incoming>> {
        self.fleet[self.find_member().await?].call_fleet(request).await
    }

    /// The index of the first member that answers.
    async fn find_member(&self) -> Result<usize> {
        match self.fleet.len() {
            0 => return Err(Error::unreachable("no member has an address")),
            1 => return Ok(0),
            _ => {}
        }
        let first = self.preferred.load(Ordering::Relaxed);
        let attempt = |turn: usize| {
            Box::pin(async move {
                tokio::time::sleep(HEAD_START * turn as u32).await;
                let index = (first + turn) % self.fleet.len();
                read_body(self.fleet[index].call_fleet(Request::get(PING)).await?.into_body(), 1 << 20)
                    .await?;
                self.preferred.store(index, Ordering::Relaxed);
                Ok::<_, Error>(index)
            })
        };
        Ok(select_ok((0..self.fleet.len().min(MAX_ATTEMPTS)).map(attempt)).await?.0)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use kv_client::{Client, Config};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Reply;

    /// Starts a fake fleetd whose reads each take three times `HEAD_START`.
    async fn slow_member(reads: &'static AtomicUsize) -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::new(&listener.local_addr().unwrap().to_string(), None);
        let service = service_fn(move |request: http::Request<Incoming>| async move {
            if request.uri() != "/fleet/v1/discovery" {
                reads.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(HEAD_START * 3).await;
            }
            Ok::<_, Infallible>(Reply::default())
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        endpoint
    }

    #[tokio::test]
    async fn a_slow_read_reaches_the_store_once_and_a_silent_member_is_skipped() {
        static READS: AtomicUsize = AtomicUsize::new(0);
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let fleet = vec![Endpoint::new(&address, None), slow_member(&READS).await, slow_member(&READS).await];
        let cluster = Cluster::new("demo", Client::new(Config::new([address])).unwrap(), fleet);
        assert!(cluster.get(Request::get("/why/a")).await.unwrap().status().is_success());
        assert_eq!(READS.load(Ordering::Relaxed), 1);
    }
}
