//! Coordinates a machine's published ports with the companion process that opens them on the user's workstation.
//!
//! If a port is already in use on the workstation, clients would reach the wrong program. While a companion is
//! attached, every container start therefore claims its ports on the workstation first, and fails if a claim is
//! refused. Containers that started without a companion, as during a boot, are *reviewed* when a companion attaches:
//! their ports are claimed then. A container with a conflict is restarted, and stays stopped if that start fails. Swarm
//! tasks are exempt, because several machines publish the same port.
//!
//! The companion is also notified of the ports on which containers in the host's network listen.

mod listeners;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine_core::network::ports::{self, PortRequest};
use engine_core::record::Record;
use engine_core::{Error, Result};
use engine_node_api::TASK_LABEL;
use engine_types::network::Protocol;
use hostos_api::workstation::TAKEN_PORTS_PATH;
use replace_file::Durability;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::effects::detached;
use crate::{BoxFuture, Container, Daemon};

/// How long to wait for a companion to attach or answer. After this timeout, containers start anyway, and their ports
/// are checked later, once a companion answers.
const COMPANION_TIMEOUT: Duration = Duration::from_secs(15);

/// The state that the engine sends to a companion as JSON after each change.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    /// The claims that await an answer, by number.
    claims: BTreeMap<u64, Claim>,
    listeners: Vec<ContainerPorts>,
}

/// A companion's response to a request to reserve ports.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Answer {
    claim: u64,
    /// Why the container must not start.
    conflict: Option<String>,
    /// The TCP ports that the engine should not choose.
    taken: Option<Vec<u16>>,
}

#[derive(Serialize)]
struct Claim {
    #[serde(flatten)]
    ports: ContainerPorts,
    #[serde(skip)]
    answer: oneshot::Sender<Option<String>>,
}

/// A container's ports, in the format of `GET /containers/json`.
#[derive(PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerPorts {
    names: [String; 1],
    ports: Vec<Port>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct Port {
    #[serde(rename = "Type")]
    protocol: Protocol,
    #[serde(rename = "IP")]
    address: IpAddr,
    /// The port number, or 0 if the engine will choose it.
    #[serde(rename = "PublicPort")]
    number: u16,
}

#[derive(Default)]
pub(crate) struct Link {
    /// The current status. Each companion holds a receiver.
    status: watch::Sender<Status>,
    was_attached: watch::Sender<bool>,
    next_claim: AtomicU64,
    /// Signals that a claim got no answer, so that its container needs a review.
    unanswered: Notify,
    /// Maps the name of each container that a port review stopped to the reason. An entry is removed once it has been
    /// reported. The lock is held during a review.
    stopped: Mutex<BTreeMap<String, String>>,
}

impl Link {
    /// Claims ports on the workstation. Returns the companion's decision, or `None` if it does not answer.
    async fn claim(&self, name: &str, ports: Vec<Port>) -> Option<Result<()>> {
        let number = self.next_claim.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        let claim = Claim { ports: ContainerPorts { names: [name.to_owned()], ports }, answer };
        self.status.send_modify(|status| drop(status.claims.insert(number, claim)));
        let answer = tokio::select! {
            biased;
            answer = timeout(COMPANION_TIMEOUT, answered) => answer.ok().and_then(|it| it.ok()),
            () = self.status.closed() => None,
        };
        self.status.send_if_modified(|status| status.claims.remove(&number).is_some());
        if answer.is_none() {
            self.unanswered.notify_one();
        }
        Some(answer?.map_or(Ok(()), |conflict| Err(Error::internal(conflict))))
    }
}

impl Daemon {
    /// Attaches a workstation's companion process, and returns a status receiver and a future. The companion stays
    /// attached until the receiver is dropped. The future keeps the status up to date, and never completes.
    pub fn attach_workstation(self: &Arc<Self>) -> (watch::Receiver<Status>, BoxFuture<'_, ()>) {
        let status = self.workstation.status.subscribe();
        self.workstation.was_attached.send_replace(true);
        let work = async move {
            tokio::join!(self.keep_reviewing(), listeners::follow(self));
        };
        (status, Box::pin(work))
    }

    /// Delivers a companion's answer to a port claim. A container makes the claim while it starts. If the container is
    /// no longer waiting, the answer is ignored.
    pub fn answer_claim(&self, answer: Answer) {
        // Write the file while the status is locked, because concurrent answers would use the same temporary file.
        self.workstation.status.send_if_modified(|status| {
            let Some(claim) = status.claims.remove(&answer.claim) else { return false };
            if let Some(taken) = answer.taken {
                let json = serde_json::json!(taken).to_string();
                let path = Path::new(TAKEN_PORTS_PATH);
                if let Err(error) = replace_file::replace(path, json, 0o644, Durability::Unsynced) {
                    tracing::warn!(%error, "could not store the workstation's ports");
                }
            }
            // The starting container may have just stopped waiting for the answer.
            let _ = claim.answer.send(answer.conflict);
            true
        });
    }

    /// Waits for the port review of the containers that started with the engine. Returns the containers that the review
    /// stopped, each with the reason.
    pub fn await_review(self: &Arc<Self>) -> BoxFuture<'_, BTreeMap<String, String>> {
        Box::pin(async move {
            if !self.unchecked().is_empty() {
                let mut was_attached = self.workstation.was_attached.subscribe();
                // If no companion attaches in time, the review below ends immediately.
                let _ = timeout(COMPANION_TIMEOUT, was_attached.wait_for(|it| *it)).await;
                self.review_all().await;
            }
            std::mem::take(&mut *self.workstation.stopped.lock().await)
        })
    }

    /// Fails if the workstation refuses a port of a container that is about to start.
    pub(crate) async fn claim_ports(&self, container: &Container, record: &Record) -> Result<()> {
        let ports = claimed_by(record);
        container.has_unchecked_ports.store(!ports.is_empty(), Ordering::SeqCst);
        if ports.is_empty() {
            return Ok(());
        }
        let Some(decision) = self.workstation.claim(&record.name, ports).await else { return Ok(()) };
        container.has_unchecked_ports.store(false, Ordering::SeqCst);
        decision
    }

    fn unchecked(&self) -> Vec<Arc<Container>> {
        let mut all = self.containers();
        all.retain(|container| container.has_unchecked_ports.load(Ordering::SeqCst));
        all
    }

    /// Reviews the containers' unchecked ports now, and again after each claim that got no answer. Never returns.
    async fn keep_reviewing(self: &Arc<Self>) {
        loop {
            self.review_all().await;
            self.workstation.unanswered.notified().await;
        }
    }

    /// Reviews all containers with unchecked ports. The review continues if the future is dropped.
    async fn review_all(self: &Arc<Self>) {
        let daemon = self.clone();
        let work = detached(async move {
            let mut stopped = daemon.workstation.stopped.lock().await;
            let reviews: JoinSet<_> =
                daemon.unchecked().into_iter().map(|it| daemon.clone().review(it)).collect();
            stopped.extend(reviews.join_all().await.into_iter().flatten());
            Ok(())
        });
        if let Err(error) = work.await {
            tracing::error!(%error, "could not review the published ports");
        }
    }

    /// Reviews a container's ports. If the container had to be stopped, returns its name and the reason.
    async fn review(self: Arc<Self>, container: Arc<Container>) -> Option<(String, String)> {
        let lock = container.lifecycle.lock().await;
        let published = container.record().published.clone();
        let ports = published.iter().map(|it| Port {
            protocol: it.protocol,
            address: it.host_ip,
            number: it.host_port,
        });
        let decision = self.workstation.claim(&container.name(), ports.collect()).await?;
        container.has_unchecked_ports.store(false, Ordering::SeqCst);
        if decision.is_ok() || container.program().is_none() {
            return None;
        }
        drop(lock);
        // The restart either chooses other ports or fails, as it would with dockerd. Unlike a stop, it leaves the
        // restart policy in effect.
        let error = self.restart(&container, None, None).await.err()?;
        tracing::warn!(container = %container.id, %error, "stopped a container whose port is taken");
        Some((container.name(), error.message))
    }
}

fn claimed_by(record: &Record) -> Vec<Port> {
    let is_task = record.config.labels.as_ref().is_some_and(|labels| labels.contains_key(TASK_LABEL));
    if is_task || matches!(record.host.network(), "host" | "none") {
        return Vec::new();
    }
    let port = |request: PortRequest| Port {
        protocol: request.protocol,
        address: request.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        number: request.range.filter(|range| range.start() == range.end()).map_or(0, |range| *range.start()),
    };
    // The start itself reports invalid ports.
    ports::requested(record).unwrap_or_default().into_iter().map(port).collect()
}
