//! A blocking connection to a cluster's store. All members are tried at once and the first that can serve requests is
//! used, so members that are down cause no delay.
//!
//! A TCP probe distinguishes a slow member from a machine that is off, because the kernel accepts a connection however
//! busy the daemon is. A slow member gets the whole timeout, and a machine that is off gets only a short timeout.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::Method;
use kv_client::fetch::fetch;
use kv_client::{Client, Config, Tls};
use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::{Failure, FailureKind, chain};
use machine_types::MachineName;
use scaled_timeout::scaled;
use serde_json::Value;
use swarm_node::cluster::Cluster;
use swarm_node::restore::keys::MACHINE_LIST;
use tokio::runtime::Runtime;

use crate::kv::{self, Kv};
use crate::members;

/// The timeout for callers that cannot do without the store.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum timeout of a call, however much `--timeout` scales it. Even a call that hangs must leave enough time to
/// renew the cluster-wide lock (see `turn`).
const LONGEST_TIMEOUT: Duration = Duration::from_secs(25);
/// The delay before a member's port is probed. Most members have answered by then.
const PROBE_DELAY: Duration = Duration::from_millis(500);
/// The timeout for probing a member's port. It allows for one lost SYN.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member that cannot serve a read waits for one that can.
const HEAD_START: Duration = Duration::from_secs(1);

pub(crate) struct Connection {
    client: Client,
    runtime: Arc<Runtime>,
    /// The store's cluster id, which every restore and recovery changes.
    pub(crate) store_id: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("the cluster's store has no leader")]
    NoLeader,
    #[error("the cluster's store does not answer: {0}")]
    NoAnswer(String),
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let is_silent = matches!(error, ConnectError::NoAnswer(_));
        Self::new(error.to_string()).with_kind(if is_silent {
            FailureKind::Unreachable
        } else {
            FailureKind::Other
        })
    }
}

impl Connection {
    /// Connects with this workstation's certificate. `limit` is the timeout for connecting and for each later call. It
    /// is first scaled by `--timeout` and capped at `LONGEST_TIMEOUT`.
    pub(crate) fn open(context: &Context, name: &MachineName, limit: Duration) -> Result<Self, ConnectError> {
        let kv =
            Kv::without_renewal(context, name).map_err(|failure| ConnectError::NoAnswer(failure.message))?;
        kv.connect(limit)
    }

    /// Connects to the first serving member among `endpoints`, which have the form `HOST:PORT`.
    pub(crate) fn to(
        endpoints: &[&str],
        tls: &Tls,
        runtime: Arc<Runtime>,
        limit: Duration,
    ) -> Result<Self, ConnectError> {
        let (client, store_id) = runtime.block_on(async {
            let mut attempts: FuturesUnordered<_> =
                endpoints.iter().map(|at| connect(at, tls, scaled(limit).min(LONGEST_TIMEOUT))).collect();
            let mut reason = ConnectError::NoAnswer("this workstation knows none of its managers".into());
            while let Some(attempt) = attempts.next().await {
                match attempt {
                    Ok(connected) => return Ok(connected),
                    Err(_) if matches!(reason, ConnectError::NoLeader) => {}
                    Err(error) => reason = error,
                }
            }
            Err(reason)
        })?;
        Ok(Self { client, runtime, store_id })
    }

    /// Makes typed requests in the keys of the cluster's membership.
    pub(crate) fn membership<T>(
        &self,
        work: impl AsyncFnOnce(Cluster) -> anyhow::Result<T>,
    ) -> Result<T, Failure> {
        self.runtime.block_on(work(Cluster(self.client.clone()))).map_err(|error| {
            let kind = error.downcast_ref().map_or(FailureKind::Other, members::kind_of);
            Failure::new(format!("the cluster's store failed: {error:#}")).with_kind(kind)
        })
    }

    pub(crate) fn call<T, E>(&self, work: impl AsyncFnOnce(&Client) -> Result<T, E>) -> Result<T, Failure>
    where
        E: Into<Box<dyn std::error::Error>>,
    {
        let result = self.runtime.block_on(work(&self.client));
        result.map_err(|error| {
            let error: Box<dyn std::error::Error> = error.into();
            let kind = error.downcast_ref().map_or(FailureKind::Other, members::kind_of);
            Failure::because("the cluster's store failed", &*error).with_kind(kind)
        })
    }
}

/// Creates a client of one member, whether or not that member serves. Call it inside a runtime.
pub(crate) fn client_at(endpoint: &str, tls: Tls, limit: Duration) -> Result<Client, kv_client::ConfigError> {
    let config = Config::new([format!("https://{endpoint}")]).with_tls(tls);
    Client::new(Config { connect_timeout: limit, request_timeout: limit, ..config })
}

async fn connect(endpoint: &str, tls: &Tls, limit: Duration) -> Result<(Client, u64), ConnectError> {
    let url = format!("https://{endpoint}/v3/maintenance/status");
    let answer = tokio::select! {
        answer = fetch(Method::POST, &url, Some("{}".into()), Some(tls), limit) => answer,
        () = until_silent(endpoint) => return Err(ConnectError::NoAnswer(format!("nothing answers at {endpoint}"))),
    };
    let (code, _, text) = answer.map_err(|error| ConnectError::NoAnswer(chain(&error)))?;
    if code != 200 {
        return Err(ConnectError::NoAnswer(format!("{url} answered {code}")));
    }
    let status: Value = serde_json::from_str(&text).unwrap_or_default();
    if kv::id(&status["leader"]) == 0 || status["isLearner"] == true {
        return Err(ConnectError::NoLeader);
    }
    let client =
        client_at(endpoint, tls.clone(), limit).map_err(|error| ConnectError::NoAnswer(chain(&error)))?;
    // A member that was just removed still names its leader, but cannot serve a read. Such a member is only held back,
    // so that any other wins: the caller's own request reports what is wrong if there is no other.
    let deadline = tokio::time::Instant::now() + HEAD_START;
    if !matches!(tokio::time::timeout_at(deadline, client.get(MACHINE_LIST)).await, Ok(Ok(_))) {
        tokio::time::sleep_until(deadline).await;
    }
    Ok((client, kv::id(&status["header"]["cluster_id"])))
}

/// Completes if the endpoint neither accepts nor refuses a connection, and otherwise waits forever.
async fn until_silent(endpoint: &str) {
    tokio::time::sleep(PROBE_DELAY).await;
    let (host, port) = engine::host_and_port(endpoint).unwrap_or_default();
    let dial = net_transport::dial::tcp(host.trim_matches(['[', ']']), port);
    if tokio::time::timeout(PROBE_TIMEOUT, dial).await.is_ok() {
        std::future::pending::<()>().await;
    }
}
