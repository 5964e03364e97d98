//! Calls between nodes, on fleet's port below `/swarm-node/`. The client certificate identifies the calling machine.
//!
//! | call | from | to | purpose |
//! | --- | --- | --- | --- |
//! | `POST register` | a node that has just joined | a manager | register the caller |
//! | `GET ready` | any node | a manager | wait until the swarm counts the caller as ready |
//! | `POST leave` | a node that leaves | another manager | announce that the caller is leaving |
//! | `GET data/TASK/ID` | the task's node | a manager | fetch a secret or config |
//! | `GET unit-secrets/NAME` | a unit's node | a manager | fetch a secret that the unit names |
//! | `POST images` | a task's node | a manager | have the task's image copied to the caller |
//! | `GET cluster-images` | a worker | a manager | list the cluster's protected images |
//! | `GET machine-images` | a manager | any node | list the node's protected images |
//! | `GET machine-ports` | a manager | any node | list the ports on which the node's own programs listen |
//! | `POST volumes/ID/TRANSFER/STEP` | the node that a volume moves to | the volume's node | list or fetch its files |
//! | `POST volume-backups` | a node that holds or receives a volume | a manager | use its backups; see `volumes::backups` |
//! | any other `GET` | a manager | any node | fetch logs |
//!
//! A protected image is an image that users with the role `deploy` may not replace.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use fleet_join::MemberRole;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use swarm_api::{Availability, NodeRole, NodeState};
use swarm_node::wire::Registration;

use super::error::{self, status};
use super::socket::NOT_A_MANAGER;
use super::{Membership, Node, Result};
use crate::api::peer::{Body, PeerRequest};
use crate::api::reply::{Reply, empty, json};
use crate::api::secrets::{UNITS_LABEL, content, is_for_units};

/// The path prefix of calls between nodes.
pub(crate) const PEER_PATH: &str = "/swarm-node/";
/// How long a call waits for a node to be ready. It is shorter than the caller's timeout.
const READY_TIMEOUT: Duration = Duration::from_secs(4);
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

impl Node {
    /// Handles a request from another machine that is still a member.
    pub(crate) async fn answer_peer(&self, caller: &str, role: MemberRole, request: Request<Bytes>) -> Reply {
        self.route_peer(caller, role, request).await.unwrap_or_else(error::to_peer)
    }

    /// Posts to the first other manager that answers.
    pub(crate) async fn post_to_manager(&self, path: &str, body: Bytes) -> Result<()> {
        self.membership.call_manager(Method::POST, path, body).await.map(drop)
    }

    async fn route_peer(&self, caller: &str, role: MemberRole, request: Request<Bytes>) -> Result<Reply> {
        let path: Vec<&str> = request.uri().path().trim_start_matches(PEER_PATH).split('/').collect();
        if ["register", "ready", "leave", "data", "unit-secrets", "images", "cluster-images"]
            .contains(&path[0])
        {
            ensure!(self.is_manager(), status(503, NOT_A_MANAGER));
            self.prepare().await?;
        }
        match (request.method().as_str(), &path[..]) {
            ("POST", ["register"]) => {
                Ok(json(&self.register(caller, role, swarm_api::decode(request.body())?).await?))
            }
            ("GET", ["ready"]) => self.until_ready(caller).await.map(|()| empty(StatusCode::OK)),
            ("POST", ["leave"]) => self.expel(caller).await.map(|()| empty(StatusCode::OK)),
            ("GET", ["data", task, id]) => Ok(content(self.control.secret_for(caller, task, id).await?)),
            ("GET", ["unit-secrets", name]) => Box::pin(self.unit_secret(caller, name)).await.map(content),
            ("POST", ["volumes", id, transfer, step]) => {
                Box::pin(self.serve_volume(caller, [id, transfer, step], request.body().clone())).await
            }
            ("POST", ["images"]) => {
                Box::pin(self.serve_image(caller, swarm_api::decode(request.body())?)).await
            }
            ("GET", ["cluster-images"]) => Ok(json(&Box::pin(self.images_of_cluster()).await?)),
            ("GET", ["machine-images"]) => {
                let is_manager =
                    role == MemberRole::Manager && self.membership.is_still_manager(caller).await;
                ensure!(is_manager, status(403, format!("machine {caller} may not do that")));
                Ok(json(&Box::pin(self.images_of_machine()).await?))
            }
            ("GET", ["machine-ports"])
                if role == MemberRole::Manager && self.membership.is_still_manager(caller).await =>
            {
                Ok(json(&Box::pin(self.ports_of_machine()).await?))
            }
            ("GET", _) if role == MemberRole::Manager && self.membership.is_still_manager(caller).await => {
                Ok(swarm_agent::logs::serve(&self.membership.engine_socket(), &request.uri().to_string())
                    .await)
            }
            _ => Err(status(403, format!("machine {caller} may not do that"))),
        }
    }

    /// Answers a unit of this machine that asks for a secret.
    pub(crate) async fn answer_unit_secret(&self, name: &str) -> Reply {
        let fetch = async {
            if !self.is_manager() {
                let path = format!("{PEER_PATH}unit-secrets/{name}");
                return self.membership.call_manager(Method::GET, &path, Bytes::new()).await;
            }
            self.prepare().await?;
            self.unit_secret(&self.membership.api.machine, name).await
        };
        fetch.await.map_or_else(error::to_peer, content)
    }

    async fn unit_secret(&self, machine: &str, name: &str) -> Result<Bytes> {
        if let Some(reason) = self.membership.api.refusal_of_secret(machine, name).await? {
            bail!(status(403, reason));
        }
        let is_unlabelled = |state: &swarm_core::State| {
            Ok(state.secrets.values().any(|secret| secret.spec.name == name && !is_for_units(&secret.spec)))
        };
        if self.control.read(is_unlabelled).await? {
            let hint = format!("an administrator must create it with `--label {UNITS_LABEL}=true`");
            bail!(status(403, format!("secret {name} is not for units: {hint}")));
        }
        Ok(self.control.secret_named(name).await?)
    }

    async fn register(
        &self,
        machine: &str,
        role: MemberRole,
        availability: Availability,
    ) -> Result<Registration> {
        let cluster = &self.membership.cluster;
        let node_role = if role == MemberRole::Manager { NodeRole::Manager } else { NodeRole::Worker };
        self.control.register_node(machine, node_role, availability).await?;
        if cluster.role(machine).await?.is_none() {
            cluster.set_role(machine, role).await?;
        }
        Ok(Registration { roots: cluster.roots().await?, stores: cluster.stores().await? })
    }

    pub(super) async fn until_ready(&self, machine: &str) -> Result<()> {
        let mut changed = self.control.nodes_changed();
        let ready = async {
            while self
                .control
                .nodes()
                .await?
                .get(machine)
                .is_none_or(|it| it.status.state != NodeState::Ready)
            {
                changed.changed().await?;
            }
            Ok(())
        };
        tokio::time::timeout(READY_TIMEOUT, ready).await.context("the node is not ready yet")?
    }

    /// Removes a node's vote and revokes its certificates. The node stays listed, as a worker that is down.
    pub(super) async fn expel(&self, machine: &str) -> Result<()> {
        self.change_node(machine, cluster_core::roles::EXPEL).await
    }

    /// Checks that a worker may submit a unit through this manager. Fails if the cluster forbids that, or if the swarm
    /// has secrets, which a unit could read.
    pub(crate) async fn permit_worker_units(&self) -> Result<()> {
        const ADVICE: &str = "run this on a manager, or with an administrator's certificate";
        ensure!(self.membership.setup.worker_units, "workers may not change units in this cluster: {ADVICE}");
        let secrets = self.control.handle(Request::get("/secrets").body(Bytes::new())?, u32::MAX).await;
        ensure!(secrets.status().is_success(), "the store does not answer");
        let Ok(list) = secrets.into_body().collect().await;
        if list.to_bytes().trim_ascii() != b"[]" {
            bail!(
                "workers may not change units while the swarm has secrets, which a unit could read: {ADVICE}"
            );
        }
        Ok(())
    }
}

impl Membership {
    /// Calls the other managers in turn until one answers or refuses.
    pub(super) async fn call_manager(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let mut managers = self.managers.borrow().clone();
        if managers.is_empty() {
            managers = self.read_managers().await?;
        }
        managers.remove(&self.api.machine);
        let mut failure = status(503, "no other manager is known");
        for address in managers.into_values() {
            let address = address.to_string();
            let request = PeerRequest {
                method: method.clone(),
                body: body.clone(),
                ..PeerRequest::get(&address, path)
            };
            match self.exchange(request).await {
                Ok((code, body)) if code.is_success() => return Ok(body),
                Ok((code, body)) => {
                    let reply = serde_json::from_slice::<fleet_api::ErrorReply>(&body);
                    failure = status(code.as_u16(), reply.map_or(code.to_string(), |it| it.error.message));
                    if code.is_client_error() {
                        break;
                    }
                }
                Err(error) => failure = error.context(format!("manager {address}")),
            }
        }
        Err(failure)
    }

    pub(super) async fn exchange(&self, request: PeerRequest<'_>) -> Result<(StatusCode, Bytes)> {
        let response = request.open(self.api.identity().context("this node has no certificate")?).await?;
        let (head, body) = response.into_parts();
        Ok((head.status, tokio::time::timeout(BODY_TIMEOUT, body.collect()).await??.to_bytes()))
    }

    pub(super) async fn fetch_logs(&self, machine: &str, path: &str) -> Result<(StatusCode, Body)> {
        if machine == self.api.machine {
            let reply = swarm_agent::logs::serve(&self.engine_socket(), path).await;
            return Ok((reply.status(), reply.into_body()));
        }
        let record = self.api.registry.machine(machine).await?.context("it is down")?;
        let identity = self.api.identity().context("this node has no certificate")?;
        PeerRequest::get(record.api.trim_start_matches("https://"), path).send(identity).await
    }

    pub(super) fn engine_socket(&self) -> std::path::PathBuf {
        self.setup.engine_socket()
    }
}
