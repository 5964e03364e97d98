//! A node's next certificate, after a change of its role, its address or the root, or before the present one expires.

use anyhow::ensure;
use fleet_join::{
    Authority, Identity, JoinReply, Joined, MemberRole, RenewRequest, SigningRequest, names_of,
};
use http::Method;
use swarm_node::state::Credentials;
use time::OffsetDateTime;

use super::{Node, Result};

impl Node {
    /// New credentials, if they are due. `own` has the swarm's present roots, and is stored in `identity`.
    pub(super) async fn renew(&self, own: &Credentials, identity: &Identity) -> Result<Option<Credentials>> {
        let role = self.membership.cluster.role(self.machine()).await?.unwrap_or(own.role);
        let is_old = identity.validity()?.is_old(OffsetDateTime::now_utc());
        let (setup, names) = (&self.membership.setup, names_of(&identity.load()?.0[0]));
        let has_moved = setup.standalone && !names.iter().any(|name| name.parse() == Ok(setup.address.ip()));
        if role == own.role && own.roots.first() == Some(&own.issuer) && !is_old && !has_moved {
            return Ok(None);
        }
        let names = if has_moved { vec![setup.address.ip().to_string()] } else { names };
        let joined = if role == MemberRole::Manager && self.is_manager() {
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
        Ok(Some(Credentials::new(joined, own.roots.clone())))
    }

    async fn request_certificate(&self, names: Vec<String>) -> Result<Joined> {
        let SigningRequest { request, key } = SigningRequest::create(self.machine())?;
        let body = serde_json::to_vec(&RenewRequest { names, request })?;
        let reply = self.membership.call_manager(Method::POST, "/fleet/v1/join/renew", body.into()).await?;
        let JoinReply { authority, certificate, role, authority_key } = serde_json::from_slice(&reply)?;
        Ok(Joined { authority, certificate, key, role, authority_key })
    }

    /// One for each root; the first one signs.
    pub(crate) async fn authorities(&self) -> Result<Vec<Authority>> {
        self.record().await?.authorities(&*self.authority()?)
    }
}
