//! `join`: issues certificates to joining machines, renews members' certificates, and removes machines. Join tokens are
//! handled in `tokens`.
//!
//! Only a machine with the CA's key signs. Any other machine names the signers, so a joining machine needs to know only
//! one member. It also forwards the join requests of releases up to 0.5.0, which do not ask for the signers.

use bytes::Bytes;
use fleet_join::{
    AuthorityReply, CertificateRole, Invitation, InviteReply, InviteRequest, InviteTerms, Issued, JoinReply,
    JoinRequest, JoinToken, ManagersReply, Member, MemberPage, MemberRole, PkiError, RenewRequest, Secret,
    StoredInvitation, TokenRefusal, digest_of,
};
use fleet_registry::RegistryError;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use swarm_node::cluster::Cluster;
use time::OffsetDateTime;

use super::api_error::{ApiError, api_error, body_of, understood};
use super::peer::{self, PeerRequest};
use super::reply::{Reply, empty, json, with_body, with_causes};
use super::vacancy::Holder;
use super::{Api, Role, query};
use crate::signer::Signer;

pub(super) const LONGEST_BODY: usize = 64 * 1024;
const MAX_NAMES: usize = 64;
/// The names that every machine may have in its certificate.
const OWN_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// How long a machine may repeat a request with which it has used its invitation, in seconds.
const REPEAT_SECONDS: i64 = 3600;

/// The reason for which a certificate is signed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Renewal,
    Token,
    /// An administrator has chosen the names, and perhaps the certificate's lifetime in days.
    Invitation(Option<u16>),
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], ApiError> {
    let mut bytes = [0; N];
    let filled = net_tls::provider().secure_random.fill(&mut bytes);
    filled.map_err(|_| api_error(StatusCode::INTERNAL_SERVER_ERROR, "the kernel gives no random bytes"))?;
    Ok(bytes)
}

impl Api {
    pub(super) async fn join_resource(
        &self,
        item: Option<&str>,
        role: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let method = request.method().clone();
        match (&method, item) {
            (&Method::GET, Some("authority")) if !query(&request, "managers").is_empty() => {
                let mut reply = ManagersReply::default();
                reply.managers = self.signers().await?;
                Ok(json(&reply))
            }
            (&Method::GET, Some("authority")) => self.show_authority(),
            (&Method::POST, None) => self.admit(request).await,
            (&Method::POST, Some("renew")) => self.renew(role, request).await,
            (&Method::GET, Some("tokens")) => self.show_tokens(None).await,
            (&Method::POST, Some("tokens/worker/rotate")) => self.rotate(MemberRole::Worker, request).await,
            (&Method::POST, Some("tokens/manager/rotate")) => self.rotate(MemberRole::Manager, request).await,
            (&Method::POST, Some("invitations")) => self.invite(request).await,
            (&Method::GET, Some("members")) => self.show_members().await,
            (_, None | Some("authority" | "renew" | "tokens" | "invitations" | "members")) => {
                Err(api_error(StatusCode::METHOD_NOT_ALLOWED, "method not supported against this resource"))
            }
            _ => Err(api_error(StatusCode::NOT_FOUND, "")),
        }
    }

    fn show_authority(&self) -> Result<Reply, ApiError> {
        let authority = self.signer().authority_certificate().ok_or_else(|| {
            api_error(StatusCode::NOT_FOUND, "this machine has no cluster CA: set tls_ca_file")
        })?;
        Ok(json(&AuthorityReply { authority }))
    }

    async fn admit(&self, request: Request<Incoming>) -> Result<Reply, ApiError> {
        let passed_on = request.headers().contains_key(peer::PASSED_ON);
        let body = body_of(request, LONGEST_BODY).await?;
        let params: JoinRequest = read(&body)?;
        let token: JoinToken =
            params.token.parse().map_err(|error| api_error(StatusCode::BAD_REQUEST, &format!("{error}")))?;
        let signer = self.signer();
        let ours = signer.authority_certificate();
        if ours.is_none_or(|certificate| digest_of(&certificate) != token.authority) {
            return Err(api_error(StatusCode::FORBIDDEN, &TokenRefusal::OtherCluster.to_string()));
        }
        if !signer.signs() {
            return if passed_on {
                Err(not_a_signer(&[]))
            } else {
                self.pass_to_signer(&Method::POST, "/fleet/v1/join", body).await
            };
        }
        check_id(&params.machine_id)?;
        if let Some(stored) = self.use_invitation(&token.secret, &params).await? {
            let Invitation { machine_id: id, role, names, .. } = stored.invitation;
            let occasion = Occasion::Invitation(stored.certificate_days);
            let reply = self.sign(&signer, &id, role, names, &params.request, occasion).await?;
            tracing::info!(machine = %id, %role, "invited machine joined");
            return Ok(json(&reply));
        }
        let role = self.role_of_token(&token).await?;
        if self.registry.is_alive(&params.machine_id).await? {
            let id = &params.machine_id;
            let message = format!(
                "machine {id} is a member and alive; `fleetctl remove --force {id}` makes room for another"
            );
            return Err(api_error(StatusCode::CONFLICT, &message));
        }
        if role == MemberRole::Worker {
            self.check_vacant(&params.machine_id).await?;
        }
        let reply = self
            .sign(&signer, &params.machine_id, role, params.names, &params.request, Occasion::Token)
            .await?;
        tracing::info!(machine = %params.machine_id, %role, "machine joined");
        Ok(json(&reply))
    }

    /// Checks that a machine with a worker token may join under this id.
    async fn check_vacant(&self, id: &str) -> Result<(), ApiError> {
        let members = self.registry.members().await?;
        let Some(member) = members.iter().find(|it| it.machine_id == id) else { return Ok(()) };
        let unavailable =
            |error: anyhow::Error| api_error(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}"));
        let store = self.registry.client();
        let account = store.get(format!("{}{id}", crate::access::ssh::ACCOUNTS)).await;
        let reports = Cluster(store.clone()).machine_reports().await.map_err(unavailable)?;
        let holder = Holder {
            member,
            is_created: account.map_err(|error| unavailable(error.into()))?.is_some(),
            keeps_keys: reports.get(id).is_some_and(|report| report.keeps_keys),
        };
        let Some(reason) = holder.objection(self.source) else { return Ok(()) };
        tracing::warn!(machine = %id, reason, "a token was presented with a member's id");
        let message = format!("machine {id} {reason}; after `fleetctl remove {id}` it can join as a worker");
        Err(api_error(StatusCode::CONFLICT, &message))
    }

    /// Uses up the invitation with this secret, and returns it. An invited machine is admitted even if its id is still
    /// registered, since it may have rebooted.
    async fn use_invitation(
        &self,
        secret: &Secret,
        params: &JoinRequest,
    ) -> Result<Option<StoredInvitation>, ApiError> {
        let id = &params.machine_id;
        let now = OffsetDateTime::now_utc();
        let check = |stored: &StoredInvitation| {
            stored.invitation.check(id, now).map_err(|why| {
                tracing::warn!(machine = %id, reason = %why, "a machine was not admitted");
                api_error(StatusCode::FORBIDDEN, &why.to_string())
            })
        };
        let repeated = secret.bound_to(&params.request);
        if let Some((stored, _)) = self.registry.stored_invitation(&repeated).await? {
            return check(&stored).map(|()| Some(stored));
        }
        let Some((mut stored, revision)) = self.registry.stored_invitation(secret).await? else {
            return Ok(None);
        };
        check(&stored)?;
        // Reset the role in case the machine was promoted. An invitation may travel unencrypted, so it must not grant
        // the promoted role.
        self.reset_role(id).await?;
        // If two machines present the same invitation, only one is admitted.
        if !self.registry.use_invitation(secret, revision).await? {
            return Err(api_error(StatusCode::FORBIDDEN, &TokenRefusal::Unknown.to_string()));
        }
        stored.invitation.expires = now.unix_timestamp() + REPEAT_SECONDS;
        self.registry.put_invitation(&repeated, &stored, now.unix_timestamp()).await?;
        Ok(Some(stored))
    }

    async fn invite(&self, request: Request<Incoming>) -> Result<Reply, ApiError> {
        let body = body_of(request, LONGEST_BODY).await?;
        let params: InviteRequest = read(&body)?;
        let terms: InviteTerms = read(&body)?;
        check_id(&params.machine_id)?;
        let authority = self.signer().authority_certificate().ok_or_else(|| not_a_signer(&[]))?;
        let now = OffsetDateTime::now_utc();
        let secret = match terms.token.map(|token| token.parse::<JoinToken>()) {
            Some(token) => {
                token.map_err(|error| api_error(StatusCode::BAD_REQUEST, &error.to_string()))?.secret
            }
            None => Secret(random()?),
        };
        let invitation = Invitation {
            machine_id: params.machine_id,
            role: params.role,
            names: params.names,
            expires: now.unix_timestamp() + i64::from(params.valid_seconds),
        };
        let mut stored = StoredInvitation::from(invitation.clone());
        stored.certificate_days = terms.certificate_days;
        self.registry.put_invitation(&secret, &stored, now.unix_timestamp()).await?;
        tracing::info!(machine = %invitation.machine_id, role = %invitation.role, "machine invited");
        let token = JoinToken { authority: digest_of(&authority), secret };
        Ok(json(&InviteReply { token: token.to_string() }))
    }

    async fn renew(&self, role: &Role, request: Request<Incoming>) -> Result<Reply, ApiError> {
        let Role::Known(CertificateRole::Machine { id, role }) = role.clone() else {
            let message = "only a machine renews its certificate, and shows its present one for that";
            return Err(api_error(StatusCode::FORBIDDEN, message));
        };
        let params: RenewRequest = read(&body_of(request, LONGEST_BODY).await?)?;
        let reply = self.next_certificate(&id, role, params).await?;
        Ok(json(&reply))
    }

    /// Issues the next certificate of an authenticated machine.
    pub(crate) async fn next_certificate(
        &self,
        id: &str,
        role: MemberRole,
        params: RenewRequest,
    ) -> Result<JoinReply, ApiError> {
        let signer = self.signer();
        if !signer.signs() {
            return Err(not_a_signer(&self.signers().await?));
        }
        let names = match params.names {
            names if !names.is_empty() => names,
            _ => {
                let members = self.registry.members().await?;
                members.into_iter().find(|it| it.machine_id == id).map(|it| it.names).unwrap_or_default()
            }
        };
        let reply = self.sign(&signer, id, role, names, &params.request, Occasion::Renewal).await?;
        tracing::info!(machine = %id, "certificate renewed");
        Ok(reply)
    }

    async fn sign(
        &self,
        signer: &Signer,
        id: &str,
        role: MemberRole,
        mut names: Vec<String>,
        request: &str,
        occasion: Occasion,
    ) -> Result<JoinReply, ApiError> {
        let authority = signer.authority().ok_or_else(|| not_a_signer(&[]))?;
        names.extend(OWN_NAMES.map(str::to_owned));
        names.sort();
        names.dedup();
        let now = OffsetDateTime::now_utc();
        let (assigned, mut life) = self.certificate_terms(id).await?;
        match occasion {
            Occasion::Invitation(Some(days)) => life = time::Duration::days(days.into()),
            Occasion::Invitation(None) => {}
            Occasion::Renewal | Occasion::Token => self.check_names(id, &names).await?,
        }
        let again = occasion != Occasion::Renewal;
        let role = assigned.unwrap_or(role);
        // Without this check, a worker token would be enough to take over the role of a manager that is down.
        if again && assigned.is_some() {
            return Err(api_error(StatusCode::CONFLICT, &format!("{id} is the id of a node of the swarm")));
        }
        let certificate = authority.sign(request, id, &names, role, now, life).map_err(|failure| {
            let theirs = matches!(failure, PkiError::Request(_) | PkiError::Name(_));
            let code = if theirs { StatusCode::BAD_REQUEST } else { StatusCode::INTERNAL_SERVER_ERROR };
            api_error(code, &with_causes(&failure))
        })?;
        let issued = issued(&certificate)?;
        let members = self.registry.members().await?;
        let known = members.into_iter().find(|member| member.machine_id == id);
        let certificates = known.map(|known| known.certificates).unwrap_or_default();
        let member = Member { machine_id: id.to_owned(), role, names, valid_until: 0, certificates }
            .holding(issued, now.unix_timestamp());
        if !self.registry.put_member(&member, again).await? {
            return Err(api_error(StatusCode::FORBIDDEN, &RegistryError::Removed.to_string()));
        }
        let authority_key =
            crate::swarm::core_role(role).holds_ca_key().then(|| authority.pair().key.clone());
        Ok(JoinReply { authority: authority.pair().cert.clone(), certificate, role, authority_key })
    }

    /// Rejects names that belong to another live machine.
    async fn check_names(&self, id: &str, names: &[String]) -> Result<(), ApiError> {
        if names.len() > MAX_NAMES {
            let message = format!("{} names are too many for one machine", names.len());
            return Err(api_error(StatusCode::BAD_REQUEST, &message));
        }
        let members = self.registry.members().await?;
        // Several engines may share one host, and so its address.
        let held = members.iter().filter(|own| own.machine_id == id).flat_map(|own| own.names.clone());
        let own: Vec<String> =
            held.chain(OWN_NAMES.map(str::to_owned)).chain(self.source.map(|it| it.to_string())).collect();
        for other in members.iter().filter(|other| other.machine_id != id) {
            let taken = names.iter().find(|name| other.names.contains(name) && !own.contains(name));
            let Some(name) = taken else { continue };
            if self.registry.is_alive(&other.machine_id).await? {
                let message = format!("the name {name} is machine {}'s, which is alive", other.machine_id);
                return Err(api_error(StatusCode::CONFLICT, &message));
            }
        }
        Ok(())
    }

    async fn show_members(&self) -> Result<Reply, ApiError> {
        let members = self.registry.members().await?;
        Ok(json(&MemberPage { members }))
    }

    /// Handles `DELETE machines/ID` and `PUT machines/ID`. `DELETE` removes a machine. `PUT` readmits a removed machine
    /// that has a new certificate.
    pub(super) async fn machine(
        &self,
        id: &str,
        role: &Role,
        request: &Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        match *request.method() {
            Method::DELETE => self.remove(id, role, request).await,
            Method::PUT => self.readmit(id, role).await,
            _ => Err(api_error(
                StatusCode::METHOD_NOT_ALLOWED,
                "only DELETE and PUT supported against this resource",
            )),
        }
    }

    async fn readmit(&self, id: &str, role: &Role) -> Result<Reply, ApiError> {
        if *role != Role::Known(CertificateRole::Admin) {
            return Err(api_error(StatusCode::FORBIDDEN, "only an administrator lets machines in again"));
        }
        check_id(id)?;
        if self.registry.is_removed(id).await? {
            self.reset_role(id).await?;
        }
        self.registry.forgive(id).await?;
        tracing::info!(machine = %id, "machine may register again");
        Ok(empty(StatusCode::NO_CONTENT))
    }

    async fn remove(&self, id: &str, role: &Role, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        let forced = query(request, "force").pop().is_some_and(|value| value == "true" || value == "1");
        let alive = self.registry.is_alive(id).await?;
        let members = self.registry.members().await?;
        let known = alive || members.iter().any(|member| member.machine_id == id);
        if !known {
            self.registry.withdraw_invitations(id).await?;
            return Err(api_error(StatusCode::NOT_FOUND, "machine does not exist"));
        }
        if alive && !forced {
            let message = format!(
                "machine {id} is alive: run `fleetctl leave` on it, or force it out with `fleetctl remove --force {id}`"
            );
            return Err(api_error(StatusCode::CONFLICT, &message));
        }
        self.revoke_machine(id).await?;
        tracing::info!(machine = %id, by = ?role, "machine removed");
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Removes a machine from the fleet and from the swarm, which invalidates its certificates.
    pub(super) async fn revoke_machine(&self, id: &str) -> Result<(), ApiError> {
        self.registry.remove_machine(id).await?;
        self.reset_role(id).await
    }

    /// Returns the `IP:PORT` addresses of the members that sign certificates.
    pub(crate) async fn signers(&self) -> Result<Vec<String>, ApiError> {
        let snapshot = self.registry.snapshot_of_machines().await?;
        let signing = snapshot.machines.into_iter().filter(|(id, it)| it.signs && *id != self.machine);
        Ok(signing.filter_map(|(_, it)| it.api.strip_prefix("https://").map(str::to_owned)).collect())
    }

    pub(super) async fn pass_to_signer(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Reply, ApiError> {
        let Some(identity) = self.identity() else { return Err(not_a_signer(&[])) };
        let signers = self.signers().await?;
        for address in &signers {
            let asked =
                PeerRequest { method: method.clone(), body: body.clone(), ..PeerRequest::get(address, path) };
            match asked.send(identity.clone()).await {
                Ok((status, body)) => return Ok(with_body(status, "application/json", body)),
                Err(failure) => {
                    tracing::warn!(%address, error = %format!("{failure:#}"), "a signing member does not answer");
                }
            }
        }
        Err(not_a_signer(&signers))
    }
}

fn issued(certificate: &str) -> Result<Issued, ApiError> {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).ok();
    der.and_then(|der| Issued::of(&der))
        .ok_or_else(|| api_error(StatusCode::INTERNAL_SERVER_ERROR, "the new certificate cannot be read"))
}

pub(super) fn not_a_signer(others: &[String]) -> ApiError {
    let message = if others.is_empty() {
        "this machine does not hold the CA's key (authority_key_file), and no member that does answers".into()
    } else {
        format!("this machine does not hold the CA's key; ask one that does: {}", others.join(", "))
    };
    api_error(StatusCode::SERVICE_UNAVAILABLE, &message)
}

fn check_id(id: &str) -> Result<(), ApiError> {
    let valid = !id.is_empty()
        && id.len() <= 64
        && id.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    if valid {
        return Ok(());
    }
    let message = format!("machineID `{id}` is invalid: use up to 64 letters, digits, dots and dashes");
    Err(api_error(StatusCode::BAD_REQUEST, &message))
}

pub(super) fn read<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    understood(serde_json::from_slice(body))
}
