//! Serves `GET /swarm`, `POST /swarm/update` and `GET /swarm/unlockkey`. The join tokens are the same ones that
//! `fleetctl` uses.

use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use fleet_join::{Authority, MemberRole};
use http::Request;
use swarm_api::{ApiError, JoinTokens, Swarm, SwarmSpec};
use swarm_node::record::Record;
use swarm_node::spec;
use swarm_node::wire::UnlockKey;

use super::error::status;
use super::membership::UNMANAGED;
use super::socket::flag;
use super::{Node, Result};
use crate::api::query;

impl Node {
    pub(super) fn authority(&self) -> Result<Arc<Authority>> {
        self.membership.api.signer().into_authority().context("this node does not hold the CA's key")
    }

    pub(super) async fn inspect(&self) -> Result<Swarm> {
        let record = self.record().await?;
        Ok(Swarm { join_tokens: Some(self.join_tokens(&record, &[]).await?), ..record.swarm })
    }

    /// Returns the join tokens. A token is rotated first if its role is in `rotate`, or if it belongs to a former root
    /// CA.
    pub(super) async fn join_tokens(&self, record: &Record, rotate: &[MemberRole]) -> Result<JoinTokens> {
        let api = &self.membership.api;
        let authority = record.authorities(&*self.authority()?)?.swap_remove(0);
        let mut tokens = JoinTokens::default();
        for (role, text) in
            [(MemberRole::Worker, &mut tokens.worker), (MemberRole::Manager, &mut tokens.manager)]
        {
            let mut token = api.token_of(&authority, role, None).await?;
            if rotate.contains(&role) || token.reveal(&authority, role).is_err() {
                token = api.token_of(&authority, role, Some(None)).await?;
            }
            *text = token.reveal(&authority, role)?.to_string();
        }
        Ok(tokens)
    }

    pub(super) async fn unlock_key(&self) -> Result<UnlockKey> {
        let key = self.read_unlock_key().await?;
        Ok(UnlockKey { unlock_key: key.map(|key| key.text()).unwrap_or_default() })
    }

    pub(super) async fn update(&self, request: &Request<Bytes>) -> Result<()> {
        let requested: SwarmSpec = swarm_api::decode(request.body())?;
        let text = query(request, "version").pop().unwrap_or_default();
        let version: u64 = text.parse().map_err(|_| {
            status(
                400,
                format!(
                    "invalid swarm version '{text}': strconv.ParseUint: parsing {text:?}: invalid syntax"
                ),
            )
        })?;
        let mut record = self.record().await?;
        self.apply(&mut record, requested).await?;
        let data_key = self.membership.data_key(&record)?;
        record.update_unlock_key(&data_key, flag(request, "rotateManagerUnlockKey"));
        if version != record.swarm.version.index || !self.membership.cluster.save(&record).await? {
            bail!(ApiError::out_of_sequence());
        }
        let flags = [("rotateWorkerToken", MemberRole::Worker), ("rotateManagerToken", MemberRole::Manager)];
        let rotate: Vec<_> =
            flags.iter().filter(|(name, _)| flag(request, name)).map(|(_, role)| *role).collect();
        self.join_tokens(&record, &rotate).await?;
        // A later update may overtake this one. Repeat until the spec that the scheduler was given is the latest.
        loop {
            self.control.configure(record.swarm.clone()).await?;
            let latest = self.record().await?;
            if latest.swarm.spec == record.swarm.spec {
                return Ok(());
            }
            record = latest;
        }
    }

    /// Fails if any hosted node would be unable to take part in a CA rotation or to lock its keys.
    async fn check_hosted_nodes(&self) -> Result<()> {
        let reports = self.membership.cluster.reports().await?;
        for (machine, node) in self.control.nodes().await? {
            let follows = swarm_node::is_standalone(&machine) || reports.contains_key(&machine);
            if !follows && !self.membership.api.registry.is_removed(&machine).await? {
                let name = node.description.hostname;
                bail!(ApiError::precondition(format!(
                    "node {name} cannot rotate or lock its keys: {UNMANAGED}"
                )));
            }
        }
        Ok(())
    }

    async fn apply(&self, record: &mut Record, requested: SwarmSpec) -> Result<()> {
        let ca = &requested.ca_config;
        let brings_root = !ca.signing_ca_cert.is_empty() || !ca.signing_ca_key.is_empty();
        let rotates = brings_root || ca.force_rotate > record.swarm.spec.ca_config.force_rotate;
        let was_locked = record.swarm.spec.encryption_config.auto_lock_managers;
        if rotates || requested.encryption_config.auto_lock_managers && !was_locked {
            self.check_hosted_nodes().await?;
        }
        record.swarm.spec = spec::complete(requested.clone())?;
        record.swarm.updated_at = SystemTime::now().into();
        if rotates {
            record
                .begin_rotation(&*self.authority()?, &spec::authority(ca)?)
                .map_err(ApiError::precondition)?;
        }
        Ok(())
    }
}
