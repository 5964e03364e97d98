//! The calls between nodes for backups, and how a machine sends them. Each is a `POST` to [`BACKUP_PATH`], whose query
//! has the [`Call`] as JSON, and whose body is an object's content or empty.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt as _, Limited};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swarm_api::volumes::Backup;

use super::recipe::Recipe;
use super::{REFUSED, has_status};
use crate::api::peer::PeerRequest;
use crate::swarm::error::status;
use crate::swarm::{Node, Result};

pub(crate) const BACKUP_PATH: &str = "/swarm-node/volume-backups";
/// The status for an object that does not exist. It is not 404, with which an earlier release may answer any call.
pub(super) const NO_OBJECT: u16 = 410;
/// The status for a deletion that must wait until a transfer has ended.
pub(super) const IN_USE: u16 = 423;

/// The time limit for a call that does not reach the bucket.
const QUICK_TIMEOUT: Duration = Duration::from_secs(8);
/// The time limit for any other call. It allows four packs to share one megabit per second.
pub(super) const BUCKET_TIMEOUT: Duration = Duration::from_mins(6);

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Call {
    /// Returns the cluster's [`Plan`], or `null` if volumes are not backed up.
    Plan,
    /// Creates the volume's repository if necessary, and returns the [`Access`] to it.
    OpenForBackup {
        volume: String,
        generation: u64,
    },
    /// Returns the [`Access`] to the repository from which the caller restores.
    OpenForRestore {
        volume: String,
    },
    /// Returns the id of a pushed image's build for this architecture, or `null` if the bucket cannot have one.
    FindImage {
        image: String,
        architecture: String,
    },
    /// Returns the [`Access`] to the repository of the images, which every machine may read, or `null`.
    OpenImages,
    /// Saves the volume's record in the bucket, with this backup as its last.
    Finish {
        volume: String,
        place: String,
        backup: Backup,
    },
    Object {
        volume: String,
        place: String,
        action: Action,
    },
    /// Requests a backup, and returns the present time. This is the only call from a manager to a volume's machine.
    Start {
        volume: String,
    },
}

impl Call {
    fn is_quick(&self) -> bool {
        matches!(self, Self::Plan | Self::FindImage { .. } | Self::Start { .. })
    }
}

/// An operation on a repository. A listing is answered as JSON.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    List(String),
    Read(String, Option<Range<u64>>),
    Write(String),
    Delete(String),
}

/// The part of the backup settings that every machine may know.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) every: Duration,
    pub(super) keep: usize,
    /// The bucket's location, for messages.
    pub(super) location: String,
    /// Identifies the bucket. Each call for an object names it, so that no backup is split between two buckets.
    pub(super) place: String,
}

/// What a machine needs to use one repository.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Access {
    pub(super) volume: String,
    pub(super) place: String,
    pub(super) password: String,
    /// The cluster's name in snapshots and locks. It is empty for a restore.
    pub(super) writer: String,
    /// The recipes of the volume's services that name a dump command.
    #[serde(default)]
    pub(super) recipes: Vec<Recipe>,
}

impl Node {
    /// Makes a call that is answered as JSON.
    pub(super) async fn call_gateway_for<T: DeserializeOwned>(&self, call: Call) -> Result<T> {
        Ok(serde_json::from_slice(&self.call_gateway(call, Bytes::new(), &mut None).await?)?)
    }

    /// Makes a call on this machine if it is a manager, and otherwise on the first manager that can serve it.
    /// `preferred` remembers that manager for the next call.
    pub(super) async fn call_gateway(
        &self,
        call: Call,
        body: Bytes,
        preferred: &mut Option<SocketAddr>,
    ) -> Result<Bytes> {
        if self.is_manager() {
            let answer = Box::pin(self.serve_call(self.machine(), call, body));
            return tokio::time::timeout(BUCKET_TIMEOUT, answer).await.context("the bucket is too slow")?;
        }
        let known = preferred.take();
        let managers = self.membership.managers.borrow().clone();
        let mut failure = status(503, "no manager is known");
        for address in known.into_iter().chain(managers.into_values().filter(|it| Some(*it) != known)) {
            let attempt = async {
                // A manager that is off must not cost the long time limit.
                if Some(address) != known && !call.is_quick() {
                    self.call_node(&address.to_string(), &Call::Plan, Bytes::new()).await?;
                }
                self.call_node(&address.to_string(), &call, body.clone()).await
            };
            match attempt.await {
                Err(error) if !is_final(&error) => failure = error,
                outcome => {
                    *preferred = Some(address);
                    return outcome;
                }
            }
        }
        Err(failure)
    }

    pub(super) async fn call_node(&self, address: &str, call: &Call, body: Bytes) -> Result<Bytes> {
        let json = serde_json::to_string(call)?;
        let query = form_urlencoded::Serializer::new(String::new()).append_pair("call", &json).finish();
        let path = format!("{BACKUP_PATH}?{query}");
        let request = PeerRequest { method: Method::POST, body, ..PeerRequest::get(address, &path) };
        let limit = if call.is_quick() { QUICK_TIMEOUT } else { BUCKET_TIMEOUT };
        let identity = self.membership.api.identity().context("this node has no certificate")?;
        let exchange = async {
            let (head, body) = request.open_within(limit, identity).await?.into_parts();
            let body =
                tokio::time::timeout(limit, Limited::new(body, restic_format::MAX_OBJECT).collect()).await?;
            anyhow::Ok((head.status, body.map_err(anyhow::Error::from_boxed)?.to_bytes()))
        };
        let (code, body) = exchange.await.with_context(|| format!("the machine at {address}"))?;
        if code.is_success() {
            return Ok(body);
        }
        let reply = serde_json::from_slice::<fleet_api::ErrorReply>(&body);
        Err(status(code.as_u16(), reply.map_or(code.to_string(), |reply| reply.error.message)))
    }
}

/// Returns whether every manager would give this answer, and give it again.
pub(super) fn is_final(error: &anyhow::Error) -> bool {
    [REFUSED, NO_OBJECT, IN_USE].into_iter().any(|code| has_status(error, code))
}
