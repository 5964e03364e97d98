//! Answers the requests in which the engine's [gate](engine_net::dual_stack::pods::gate) asks whether a pod may be
//! connected.
//!
//! Separate watches are not ordered relative to each other, so kubelet may learn of a pod before this process learns of
//! an older policy. For each request, this module therefore lists the policies of the pod's namespace, and waits until
//! the kernel has the rules of exactly those policies.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use connection_limit::Limit;
use engine_net::dual_stack::conntrack;
use engine_net::dual_stack::pods::gate::{Claim, Gate, OPEN};
use error_causes::with_causes;
use kube_client::objects::{Node, Object as _};
use kube_client::{Cache, Client, Snapshot, escape};
use kube_core::annotations::POLICY;
use kube_policy::Policy;
use net_transport::accept::{self, OnStop};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{Outcome, Watched};
use crate::RECHECK;

/// The maximum number of connections, which is more than a node has pod addresses.
const CONNECTIONS: usize = 256;
const LONGEST_REQUEST: u64 = 16 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an admission request waits for the pod's rules to be installed in the kernel. After this time, the
/// request's list of policies may be outdated, so the engine must repeat the request.
const RULES_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Admission {
    pub(super) client: Client,
    pub(super) node_name: String,
    pub(super) nodes: Cache<Node>,
    pub(super) outcome: watch::Sender<Outcome>,
    pub(super) pod_waits: Notify,
}

impl Admission {
    /// Serves the gate's socket. Never returns.
    pub(super) async fn serve(self: &Arc<Self>, exec_root: &Path) {
        let path = Gate::new(exec_root).socket();
        let listener = loop {
            match listen(&path) {
                Ok(listener) => break listener,
                Err(error) => {
                    tracing::warn!(%error, path = %path.display(), "could not listen; new pods wait")
                }
            }
            sleep(RECHECK).await;
        };
        let serve = |stream, _| {
            let admission = self.clone();
            // The engine reports a request that failed.
            async move { drop(timeout(REQUEST_TIMEOUT, admission.respond(stream)).await) }
        };
        accept::each(Limit::new("pod gate", CONNECTIONS), OnStop::Close, || listener.accept(), serve).await;
    }

    async fn respond(&self, mut stream: UnixStream) -> io::Result<()> {
        let mut line = String::new();
        BufReader::new((&mut stream).take(LONGEST_REQUEST)).read_line(&mut line).await?;
        let refusal = self.admit(serde_json::from_str(&line)?).await.err();
        stream.write_all(refusal.as_deref().unwrap_or(OPEN).as_bytes()).await
    }

    async fn admit(&self, claim: Claim) -> Result<(), String> {
        self.pod_waits.notify_one();
        let path =
            format!("/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies", escape(&claim.namespace));
        let current: Snapshot<Watched<Policy>> = match self.client.list(&path).await {
            Ok(policies) => policies.into_iter().collect(),
            // A worker that is upgraded before all the managers are may not read policies yet. It continues without
            // enforcing them.
            Err(error) if error.code() == Some(403) && self.has_never_enforced() => return Ok(()),
            Err(error) => return Err(with_causes(&error)),
        };
        let mut outcome = self.outcome.subscribe();
        let applied = outcome.wait_for(|outcome| check(outcome, &claim, &current).is_ok());
        if timeout(RULES_TIMEOUT, applied).await.is_err() {
            check(&self.outcome.borrow(), &claim, &current)?;
        }
        if current.iter().next().is_none() {
            return Ok(());
        }
        // Forget the UDP flows of the previous pod with this address, which would otherwise count as established.
        let address = claim.address;
        let forget =
            move || conntrack::forget(false, |it| it.client.ip() == address || it.server.ip() == address);
        let forgotten = tokio::task::spawn_blocking(forget).await.map_err(|error| error.to_string())?;
        forgotten.map_err(|error| with_causes(&error))
    }

    fn has_never_enforced(&self) -> bool {
        self.nodes.borrow().get(&self.node_name).is_some_and(|it| it.metadata.annotation(POLICY).is_empty())
    }
}

/// Checks that the kernel has up-to-date rules for the pod in `claim`. `current` holds the latest policies of the pod's
/// namespace.
fn check(outcome: &Outcome, claim: &Claim, current: &Snapshot<Watched<Policy>>) -> Result<(), String> {
    let applied = outcome.as_ref()?;
    if !applied.policies.iter().filter(|it| it.metadata().namespace == claim.namespace).eq(current.iter()) {
        return Err("the node has not received the latest policies yet".into());
    }
    if applied.claims.as_ref().is_some_and(|claims| !claims.contains(claim)) {
        return Err("the node has not received the pod from the API yet".into());
    }
    Ok(())
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    // If an earlier process's socket cannot be removed, `bind` reports an error.
    let _ = std::fs::remove_file(path);
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}
