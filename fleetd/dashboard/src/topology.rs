//! Where the dashboard looks: machines with their engines, and at most one cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fleet_registry::{DEFAULT_PREFIX, Registry};
use futures_util::future::select_ok;
use http::{Method, Response};
use hyper::body::Incoming;

use crate::error::{Error, Result};
use crate::{Endpoint, Status};

/// How long one member has to answer before the next is tried too.
const HEAD_START: Duration = Duration::from_millis(700);
/// No request is sent to more members.
const MAX_ATTEMPTS: usize = 7;

/// Everything to show. Connections stay open for as long as an entry is the same `Arc`.
#[derive(Clone, Default)]
pub struct Topology {
    /// By machine id, which is fleet's for a member. Other members of the cluster are shown without their containers.
    pub machines: BTreeMap<String, Arc<Machine>>,
    /// The source of units and keys.
    pub cluster: Option<Arc<Cluster>>,
    /// A sentence about what is left out.
    pub notice: String,
}

/// Finds out why a machine's engine does not answer; `None` if the machine seems to run. It may block.
pub type Probe = Arc<dyn Fn() -> Option<Status> + Send + Sync>;

/// A machine and the ways to it.
#[derive(Default)]
pub struct Machine {
    /// As commands take it.
    pub name: String,
    /// The name of its driver, if rmachine manages it.
    pub driver: String,
    /// Whether it should be registered in [`Topology::cluster`].
    pub is_member: bool,
    /// Its Docker API.
    pub engine: Option<Endpoint>,
    /// The file that its console is written to.
    pub console: Option<PathBuf>,
    /// Without one, a machine whose engine never answered is taken to have none.
    pub probe: Option<Probe>,
}

/// A cluster's store and fleet API.
pub struct Cluster {
    /// As `--cluster` takes it; empty on a member.
    pub(crate) name: String,
    pub(crate) registry: Registry,
    pub(crate) fleet: Vec<Endpoint>,
    /// The index in `fleet` that answered last.
    preferred: AtomicUsize,
}

impl Cluster {
    /// A cluster of rmachine's. `store` has one endpoint for each of its members.
    #[must_use]
    pub fn new(name: &str, store: kv_client::Client, fleet: Vec<Endpoint>) -> Self {
        Self { name: name.to_owned(), ..Self::from_inside(Registry::new(store, DEFAULT_PREFIX), fleet) }
    }

    pub(crate) fn from_inside(registry: Registry, fleet: Vec<Endpoint>) -> Self {
        Self { name: String::new(), registry, fleet, preferred: AtomicUsize::new(0) }
    }

    /// Whether the addresses that members advertise can be reached from here.
    pub(crate) fn is_inside(&self) -> bool {
        self.name.is_empty()
    }

    /// Reads from the first member that answers.
    pub(crate) async fn get(&self, path: &str) -> Result<Response<Incoming>> {
        if self.fleet.is_empty() {
            return Err(Error::unreachable("no member has an address"));
        }
        let first = self.preferred.load(Ordering::Relaxed);
        let attempt = |turn: usize| {
            Box::pin(async move {
                tokio::time::sleep(HEAD_START * turn as u32).await;
                let index = (first + turn) % self.fleet.len();
                let response = self.fleet[index].get(path).await?;
                self.preferred.store(index, Ordering::Relaxed);
                Ok::<_, Error>(response)
            })
        };
        Ok(select_ok((0..self.fleet.len().min(MAX_ATTEMPTS)).map(attempt)).await?.0)
    }

    /// Sends a change once, to a member that has just answered.
    pub(crate) async fn change(&self, method: Method, path: &str, body: Bytes) -> Result<Response<Incoming>> {
        self.get("/fleet/v1/discovery").await?;
        self.fleet[self.preferred.load(Ordering::Relaxed)].change(method, path, body).await
    }
}
