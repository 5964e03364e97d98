//! Obtains a node's next certificate when its role, its address or the root CA changes, or before the current
//! certificate expires.

use anyhow::ensure;
use cluster_core::pass::Observation;
use fleet_join::{Authority, JoinReply, Joined, RenewRequest, SigningRequest, names_of};
use http::Method;
use swarm_node::hosted::own_address;
use swarm_node::state::Credentials;
use time::OffsetDateTime;

use super::{Node, Result, core_role};

impl Node {
    /// Checks whether the node needs a new certificate. `own` holds the node's stored credentials, with the swarm's
    /// current roots.
    pub(super) async fn check_certificate(&self, own: &Credentials) -> Result<Observation> {
        let assigned = self.membership.cluster.role(self.machine()).await?.map(core_role);
        let is_old = self.membership.setup.identity.validity()?.is_old(OffsetDateTime::now_utc());
        let is_stale = self.names_after_move(&self.certified_names()?).is_some()
            || is_old
            || own.roots.first() != Some(&own.issuer);
        Ok(Observation::Certificate { certified: core_role(own.role), assigned, is_stale })
    }

    /// Obtains new credentials to replace `own`.
    pub(super) async fn renew(&self, own: &Credentials, signs_itself: bool) -> Result<Credentials> {
        let certified = self.certified_names()?;
        let names = self.names_after_move(&certified).unwrap_or(certified);
        let joined = if signs_itself {
            let life =
                self.certificate_terms(self.machine()).await?.1.unwrap_or(self.membership.api.member_life);
            swarm_node::certify(&self.authorities().await?[0], self.machine(), &names, life)?
        } else {
            self.request_certificate(names).await?
        };
        ensure!(
            own.roots.first() == Some(&joined.authority),
            "the manager does not sign with the new root yet"
        );
        Ok(Credentials::new(joined, own.roots.clone()))
    }

    fn certified_names(&self) -> Result<Vec<String>> {
        Ok(names_of(&self.membership.setup.identity.load()?.0[0]))
    }

    fn names_after_move(&self, certified: &[String]) -> Option<Vec<String>> {
        let setup = &self.membership.setup;
        let address = setup.address.ip();
        if certified.iter().any(|name| name.parse() == Ok(address)) {
            return None;
        }
        if setup.standalone {
            Some(vec![address.to_string()])
        } else {
            own_address::names_after_move(certified, address)
        }
    }

    async fn request_certificate(&self, names: Vec<String>) -> Result<Joined> {
        let SigningRequest { request, key } = SigningRequest::create(self.machine())?;
        let body = serde_json::to_vec(&RenewRequest { names, request })?;
        let reply = self.membership.call_manager(Method::POST, "/fleet/v1/join/renew", body.into()).await?;
        let JoinReply { authority, certificate, role, authority_key } = serde_json::from_slice(&reply)?;
        Ok(Joined { authority, certificate, key, role, authority_key })
    }

    /// Returns a CA for each of the swarm's root certificates. The first CA is the one that signs new certificates.
    pub(crate) async fn authorities(&self) -> Result<Vec<Authority>> {
        self.record().await?.authorities(&*self.authority()?)
    }
}
