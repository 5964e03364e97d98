//! The routes that the page requests. They are not a public API.
//!
//! | path | purpose |
//! | --- | --- |
//! | `api/rows` | streams all rows and then their changes, as one JSON object per line |
//! | `api/alive` | lets a hidden browser tab keep the server from exiting as idle |
//! | `api/console/MACHINE` | streams a machine's console output |
//! | `api/machine/MACHINE/start`, `resume` | starts or resumes one of the workstation's machines |
//! | `api/engine/MACHINE/...`, `/fleet/v1/...` | forwards the engine and fleet calls that `relay` allows |
//! | `api/keys` | lists the store's keys below a prefix |
//! | `api/key` | accesses one key of the store and its revisions |
//! | `api/watch` | reports changes to the store's keys |

mod keys;
mod relay;
mod updates;

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, header};
use hyper::body::Incoming;
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::board::{self, Board};
use crate::error::{Error, Result};
use crate::{Cluster, Machine, PowerAction, Reply, Topology, Workstation, collect, reply};

/// The size limit of a request, which is above the store's limit for a value.
const MAX_REQUEST: usize = 2 << 20;

/// What a browser may do.
#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Access {
    /// The browser may read machines, units and the store's members. Every certificate of a cluster grants this access.
    Fleet,
    Read,
    Write,
}

impl Access {
    fn permit(self, method: &Method) -> Result<()> {
        match self {
            Self::Fleet => Err(Error::Forbidden("this needs an administrator's certificate")),
            Self::Read if method != Method::GET => {
                Err(Error::Forbidden("the dashboard is read-only; start it with --write"))
            }
            Self::Read | Self::Write => Ok(()),
        }
    }
}

/// The running tasks that collect observations and turn them into boards. They stop when this value is dropped.
pub(crate) struct Dashboard {
    topology: watch::Receiver<Topology>,
    board: watch::Receiver<Arc<Board>>,
    /// Notified at each request and at each update sent to a browser, which shows that a page is still open.
    activity: Arc<Notify>,
    workstation: Option<Arc<dyn Workstation>>,
    _collectors: JoinSet<()>,
}

impl Dashboard {
    pub(crate) fn start(
        topology: watch::Receiver<Topology>,
        workstation: Option<Arc<dyn Workstation>>,
    ) -> Self {
        let (observations, board) = board::start();
        let collectors =
            JoinSet::from_iter([collect::supervise(topology.clone(), observations, workstation.clone())]);
        Self { topology, board, activity: Arc::default(), workstation, _collectors: collectors }
    }

    pub(crate) async fn until_idle(&self, limit: Duration) {
        while tokio::time::timeout(limit, self.activity.notified()).await.is_ok() {}
    }

    pub(crate) async fn handle(
        &self,
        access: Access,
        path: &str,
        request: Request<Incoming>,
    ) -> Result<Reply> {
        self.activity.notify_one();
        let method = request.method().clone();
        let segments = path.split('/').collect::<Vec<_>>();
        if !matches!(path, "api/rows" | "api/alive") {
            access.permit(&method)?;
        }
        let store = || self.cluster().map(|cluster| cluster.registry.client().clone());
        match (method.as_str(), segments.as_slice()) {
            ("GET", ["api", "rows"]) => Ok(self.updates(access)),
            ("GET", ["api", "alive"]) => Ok(reply::json(&())),
            ("GET", ["api", "console", id]) => relay::console(&*self.machine(id)?).await,
            ("POST", ["api", "machine", id, "start"]) => self.power(id, PowerAction::Start).await,
            ("POST", ["api", "machine", id, "resume"]) => self.power(id, PowerAction::Resume).await,
            (_, ["api", "engine", id, rest @ ..]) => {
                relay::to_engine(&*self.machine(id)?, rest, request).await
            }
            ("GET", ["api", "keys"]) => keys::list(&store()?, request.uri()).await,
            ("GET", ["api", "watch"]) => keys::watch(&store()?, request.uri()).await,
            ("GET", ["api", "key"]) => keys::revisions(&store()?, request.uri()).await,
            ("PUT" | "DELETE", ["api", "key"]) => keys::change(&store()?, request).await,
            _ => Err(Error::NotFound(format!("{method} /{path}"))),
        }
    }

    async fn power(&self, id: &str, action: PowerAction) -> Result<Reply> {
        let machine = self.machine(id)?;
        let workstation = self.workstation.clone();
        let workstation =
            workstation.ok_or(Error::Forbidden("only `rmachine dashboard` can start machines"))?;
        let outcome = tokio::task::spawn_blocking(move || workstation.power(&machine.name, action)).await;
        outcome.map_err(Error::unreachable)?.map_err(Error::Unreachable)?;
        Ok(reply::json(&()))
    }

    fn cluster(&self) -> Result<Arc<Cluster>> {
        self.topology.borrow().cluster.clone().ok_or_else(|| Error::NotFound("a cluster".into()))
    }

    fn machine(&self, id: &str) -> Result<Arc<Machine>> {
        self.topology
            .borrow()
            .machines
            .get(id)
            .cloned()
            .ok_or_else(|| Error::NotFound(format!("machine {id}")))
    }
}

/// Returns whether a page of another origin made the browser send this request. Following a link does not count.
///
/// A browser presents its client certificate on behalf of any page, so every route on a port that accepts client
/// certificates needs this check.
pub fn is_from_another_site<B>(request: &Request<B>) -> bool {
    let header = |name: &str| request.headers().get(name).map(|it| it.to_str().unwrap_or_default());
    if let Some(origin) = header(header::ORIGIN.as_str()) {
        return origin.split_once("://").is_none_or(|(_, host)| Some(host) != header(header::HOST.as_str()));
    }
    let follows_link = request.method() == Method::GET && header("sec-fetch-dest") == Some("document");
    matches!(header("sec-fetch-site"), Some("cross-site" | "same-site")) && !follows_link
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_pages_are_distinguished_from_ours_and_from_programs() {
        let is_foreign = |headers: &[(&str, &str)]| {
            let request = Request::get("/").header("host", "localhost:1");
            let request =
                headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            is_from_another_site(&request.body(()).unwrap())
        };
        assert!(!is_foreign(&[]));
        assert!(!is_foreign(&[("origin", "http://localhost:1")]));
        assert!(!is_foreign(&[("sec-fetch-site", "cross-site"), ("sec-fetch-dest", "document")]));
        assert!(is_foreign(&[("origin", "http://localhost:2")]));
        assert!(is_foreign(&[("origin", "null")]));
        assert!(is_foreign(&[("sec-fetch-site", "same-site"), ("sec-fetch-dest", "script")]));
    }
}
