//! Implements `docker swarm init` and `docker swarm join`. Both return when the node is ready.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use fleet_join::{Authority, JoinError, JoinOrder, Joined, MEMBER_LIFE};
use http::Method;
use swarm_api::{ApiError, NodeRole};
use swarm_node::address::{Addresses, with_port};
use swarm_node::state::{self, Credentials, NodeState, Stored};
use swarm_node::wire::{EntryRequest, Registration};
use swarm_node::{certify, relocation, shared_network, spec, voters};
use time::OffsetDateTime;
use tokio::time::Instant;

use super::running::listen;
use super::{Daemon, Running, Start};
use crate::swarm::error::{bad_request, status};
use crate::swarm::socket::{ALREADY_A_NODE, LOCKED, NOT_A_MANAGER};
use crate::swarm::{Error, PEER_PATH, Result};

const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
const READY_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Daemon {
    /// Creates a swarm, and returns the node's id.
    pub(super) async fn init(&self, slot: &mut Option<Running>, request: EntryRequest) -> Result<String> {
        if let Some(stored) = self.directories.load()? {
            ensure!(request.force_new_cluster, status(503, ALREADY_A_NODE));
            return self.force_new_cluster(slot, stored, &request).await;
        }
        let addresses = Addresses::resolve(&request).await.map_err(bad_request)?;
        let swarm = spec::new_swarm(&request)?;
        let authority = spec::authority(&request.spec.ca_config)?;
        let id = swarm_node::new_id();
        let life = time::Duration::nanoseconds(swarm.spec.ca_config.node_cert_expiry);
        let state = NodeState {
            credentials: Credentials::new(
                certify(&authority, &id, &addresses.names(), life)?,
                vec![authority.pair().cert.clone()],
            ),
            initial_cluster: Some(format!("{id}={}", voters::url(addresses.advertise))),
            id: id.clone(),
            addresses,
            stores: Vec::new(),
        };
        let created = async {
            self.directories.erase()?;
            relocation::save_choice(&self.directories, &request, addresses)?;
            state::write(
                &self.directories.revocations(),
                &authority.revocation_list(&[], 0, OffsetDateTime::now_utc())?,
            )?;
            let running =
                self.start(slot, state, None, Start::Init(swarm.into(), request.availability)).await?;
            running.node.prepare().await?;
            // Saved only now: an interrupted init leaves no node, and an autolocked one's keys never lie in the clear.
            running.follow_lock().await?;
            self.directories.save(&running.state, running.unlock_key.as_ref())?;
            self.settle(slot).await
        };
        if let Err(error) = created.await {
            self.erase(slot).await?;
            return Err(error);
        }
        Ok(id)
    }

    /// Makes this node the only manager. The other managers are expelled, so that their old copies of the store cannot
    /// rejoin.
    async fn force_new_cluster(
        &self,
        slot: &mut Option<Running>,
        stored: Stored,
        request: &EntryRequest,
    ) -> Result<String> {
        let (mut state, unlock_key) = match (slot.as_ref(), stored) {
            (Some(running), _) => (running.state.clone(), running.unlock_key.clone()),
            (None, Stored::Plain(state)) => (*state, None),
            (None, Stored::Locked(_)) => return Err(status(503, LOCKED)),
        };
        let (Some(key), Some(_)) = (&state.credentials.issuer_key, &state.initial_cluster) else {
            return Err(status(503, NOT_A_MANAGER));
        };
        let id = state.id.clone();
        let authority = Authority::load(&state.credentials.issuer, key)?;
        // Invalid settings are refused before anything changes.
        spec::complete(request.spec.clone())?;
        if !request.advertise_addr.is_empty() {
            state.addresses = Addresses::resolve(request).await.map_err(bad_request)?;
            relocation::save_choice(&self.directories, request, state.addresses)?;
        }
        state.credentials = Credentials::new(
            certify(&authority, &id, &state.addresses.names(), MEMBER_LIFE)?,
            state.credentials.roots,
        );
        state.initial_cluster = Some(format!("{id}={}", voters::url(state.addresses.advertise)));
        state.stores.clear();
        let running = self.start(slot, state, unlock_key, Start::ForceNewCluster).await?;
        self.directories.save(&running.state, running.unlock_key.as_ref())?;
        let node = &running.node;
        node.prepare().await?;
        node.control.set_role(&id, NodeRole::Manager).await?;
        let mut others = node.membership.read_managers().await?;
        others.remove(&id);
        for machine in others.keys() {
            node.expel(machine).await?;
        }
        let mut record = node.record().await?;
        record.swarm.spec = spec::merge(request, record.swarm.spec.clone())?;
        let data_key = node.membership.data_key(&record)?;
        record.update_unlock_key(&data_key, false);
        // Save the record even if it is unchanged, so that clients see a new version.
        node.membership.cluster.save(&record).await?;
        running.follow_lock().await?;
        self.settle(slot).await.map(|()| id)
    }

    pub(super) async fn join(&self, slot: &mut Option<Running>, request: EntryRequest) -> Result<()> {
        ensure!(self.directories.load()?.is_none(), status(503, ALREADY_A_NODE));
        ensure!(!request.remote_addrs.is_empty(), status(400, "at least 1 RemoteAddr is required to join"));
        let token: fleet_join::JoinToken = request
            .join_token
            .parse()
            .map_err(|error| status(400, format!("invalid join token: {error}")))?;
        let members: Vec<_> = request
            .remote_addrs
            .iter()
            .map(|it| with_port(it))
            .collect::<Result<_>>()
            .map_err(bad_request)?;
        let addresses = Addresses::resolve(&request).await.map_err(bad_request)?;
        // Detect a port that is already in use before the swarm learns of this node.
        drop(listen(addresses.listen).await?);
        let id = swarm_node::new_id();
        let names = [addresses.advertise.ip().to_string()];
        let mut order = JoinOrder {
            members: &members,
            token: &token,
            machine_id: &id,
            names: &names,
            limit: JOIN_TIMEOUT,
        };
        let joined = join_any(&mut order).await.map_err(join_error)?;
        let Registration { roots, stores } = register(&order, &joined, &request).await?;
        let state = NodeState {
            id,
            addresses,
            stores,
            initial_cluster: None,
            credentials: Credentials::new(joined, roots),
        };
        relocation::save_choice(&self.directories, &request, addresses)?;
        self.directories.save(&state, None)?;
        self.start(slot, state, None, Start::Resume).await?;
        self.settle(slot).await.map_err(|error| {
            let advice = "The attempt to join the swarm will continue in the background; \"docker info\" shows its state";
            status(503, format!("Timeout was reached before node joined. {advice}: {error:#}"))
        })
    }

    /// Waits until the node is in sync with its swarm and ready for tasks.
    async fn settle(&self, slot: &mut Option<Running>) -> Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            match self.check_ready(slot).await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_DELAY).await,
                outcome => return outcome,
            }
        }
    }

    async fn check_ready(&self, slot: &mut Option<Running>) -> Result<()> {
        Box::pin(self.follow(slot)).await?;
        let node = &slot.as_ref().context("the node does not run")?.node;
        if node.is_manager() {
            return node.until_ready(node.machine()).await;
        }
        node.membership.call_manager(Method::GET, &format!("{PEER_PATH}ready"), Bytes::new()).await.map(drop)
    }
}

/// Parses the body of an `init` or `join` request.
pub(super) async fn read(request: &http::Request<Bytes>) -> Result<EntryRequest> {
    let mut entry = swarm_api::decode(request.body())?;
    shared_network::translate(&mut entry).await.map(|()| entry)
}

/// Joins the swarm through any of `order.members`. Members that belong to other swarms are dropped from that list.
async fn join_any(order: &mut JoinOrder<'_>) -> Result<Joined, JoinError> {
    loop {
        match fleet_join::join(order).await {
            Err(JoinError::WrongAuthority { .. }) if order.members.len() > 1 => {
                order.members = &order.members[1..]
            }
            outcome => return outcome,
        }
    }
}

/// Registers the node with a manager. The members in `order` are tried in turn, because some may be workers. A worker
/// can forward a join, but cannot register a node.
async fn register(order: &JoinOrder<'_>, joined: &Joined, request: &EntryRequest) -> Result<Registration> {
    let path = format!("{PEER_PATH}register");
    let body = serde_json::to_vec(&request.availability)?;
    let mut outcome = Err(status(400, "no manager was named"));
    for members in order.members.chunks(1) {
        match fleet_join::client::post(&JoinOrder { members, ..*order }, joined, &path, body.clone()).await {
            Ok(reply) => return Ok(serde_json::from_slice(&reply)?),
            Err(error) => outcome = Err(join_error(error)),
        }
    }
    outcome
}

/// Converts a join error to Docker's message, which scripts match, followed by our reason.
fn join_error(error: JoinError) -> Error {
    match error {
        JoinError::WrongAuthority { .. } => {
            status(500, format!("remote CA does not match fingerprint: {error}"))
        }
        JoinError::Refused { code: 403, message, .. } => {
            ApiError::invalid(format!("A valid join token is necessary to join this cluster: {message}"))
                .into()
        }
        JoinError::Unreachable(reason) => ApiError::rpc(
            503,
            "Unavailable",
            format!("could not reach a manager: {reason}{}", swarm_node::address::advice()),
        )
        .into(),
        other => other.into(),
    }
}
