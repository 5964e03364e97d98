//! Serves the `access/` routes for users, logins, renewals and the audit log. All routes except `removed/ID` and
//! `features` require a manager.

use std::collections::BTreeSet;
use std::time::Duration;

use access_core::audit::{BATCH, Entry};
use access_core::stacks::{FEATURE, Scope};
use access_core::users::{User, Users, new_id};
use access_core::wire::{Grant, LoginRequest, NewUser, Standing, Token};
use fleet_join::{Authority, CertificateRole, READ_ONLY};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SubjectPublicKeyInfo,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use swarm_node::restore::keys::MACHINE_LIST;
use time::OffsetDateTime;
use tokio::task::JoinSet;

use super::api_error::{ApiError, api_error, body_of};
use super::membership::{LONGEST_BODY, random, read};
use super::peer::PeerRequest;
use super::reply::{Reply, empty, json};
use super::{Api, Role};
use crate::access::{NAME_PREFIX, audit, kubernetes, now, stacks};
use crate::former_member;

/// The size limit for lists of audit entries and of removed users.
const LONGEST_LIST: usize = 1 << 20;
/// The timeout for machines to confirm a user's removal. It is short enough that users who remove themselves get the
/// response before they lose their connection.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether an unprivileged client may send this request. A client is unprivileged if it is neither a named user
/// nor an administrator.
fn is_open_to(role: &CertificateRole, method: &Method, path: &str) -> bool {
    let is_machine = matches!(role, CertificateRole::Machine { .. });
    (method == Method::GET && (path.starts_with("removed/") || path == "features"))
        || (is_machine && method == Method::POST && path == "audit")
        || (is_machine && method == Method::GET && path == "standing")
}

impl Api {
    pub(super) async fn access(
        &self,
        path: &str,
        client: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        // The dashboard reads the audit log even in a cluster that does not support users.
        let reads_log = request.method() == Method::GET && path == "audit";
        if !self.access.is_enabled() && !reads_log {
            return Err(refused("only a cluster that rmachine has configured has users".into()));
        }
        let method = request.method().clone();
        if let Role::Known(role) = client
            && self.caller.is_none()
            && *role != CertificateRole::Admin
            && !is_open_to(role, &method, path)
        {
            let reason = "this needs an administrator's certificate";
            self.audit(client, &format!("{method} {}", request.uri().path()), Some(reason));
            return Err(api_error(StatusCode::FORBIDDEN, reason));
        }
        let body =
            body_of(request, if *client == Role::Anonymous { LONGEST_BODY } else { LONGEST_LIST }).await?;
        let segments: Vec<&str> = path.split('/').collect();
        match (method.as_str(), &segments[..]) {
            ("GET", ["users"]) => self.list_users().await,
            ("POST", ["users"]) => self.add_user(client, read(&body)?).await,
            ("PUT", ["users", name, "scope"]) => self.limit_user(client, name, read(&body)?).await,
            ("DELETE", ["users", name]) => self.remove_user(client, name).await,
            ("POST", ["login"]) => self.log_in(client, read(&body)?).await,
            ("POST", ["renew"]) => self.renew_user().await,
            ("GET", ["removed"]) => Ok(json(&self.access.users.borrow().removed)),
            ("POST", ["removed"]) => self.repeat_removals(client, read(&body)?).await,
            ("GET", ["removed", id]) => self.confirm_removal(id).await,
            ("GET", ["audit"]) => Ok(json(&audit::read(self).await.map_err(unavailable)?)),
            ("POST", ["audit"]) => self.take_entries(client, read(&body)?).await,
            ("POST", ["notes"]) => {
                self.audit(client, &format!("rmachine: {}", read::<String>(&body)?), None);
                Ok(empty(StatusCode::NO_CONTENT))
            }
            ("GET", ["standing"]) => self.standing(client).await,
            ("GET", ["features"]) => Ok(json(&[FEATURE])),
            ("GET", ["kubernetes"]) => Ok(json(&kubernetes::is_installed())),
            _ => Err(api_error(StatusCode::NOT_FOUND, "")),
        }
    }

    /// Returns the CA and its digest. On a worker this fails, and the request is not forwarded to a manager, because
    /// workers must not see users' tokens.
    fn users_authority(&self) -> Result<(std::sync::Arc<Authority>, String), ApiError> {
        let authority = self.signer().into_authority();
        let authority =
            authority.ok_or_else(|| unavailable(anyhow::anyhow!("this machine is not a manager")))?;
        let der = CertificateDer::from_pem_slice(authority.pair().cert.as_bytes()).map_err(unavailable)?;
        Ok((authority, access_core::digest(&der)))
    }

    /// Tells a machine whether it is still a member.
    async fn standing(&self, client: &Role) -> Result<Reply, ApiError> {
        let Role::Known(CertificateRole::Machine { id, .. }) = client else {
            return Err(api_error(StatusCode::FORBIDDEN, "only a machine can ask whether it is a member"));
        };
        let mut standing = Standing::default();
        standing.is_removed = self.registry.is_removed(id).await.map_err(unavailable)?;
        if standing.is_removed {
            let list = self.registry.client().get(MACHINE_LIST).await.map_err(unavailable)?;
            standing.is_released = list.is_some_and(|list| former_member::is_unlisted(&list.value, id));
        }
        let members = self.registry.client().members().await.map_err(unavailable)?;
        standing.store_members = members.iter().map(|member| member.id).collect();
        standing.removed_users.clone_from(&self.access.users.borrow().removed);
        Ok(json(&standing))
    }

    async fn list_users(&self) -> Result<Reply, ApiError> {
        let (_, digest) = self.users_authority()?;
        // Without a quorum, this machine's copy is the answer.
        let _ = tokio::time::timeout(CONFIRM_TIMEOUT, self.read_users()).await;
        Ok(json(&self.access.users.borrow().list(&digest, now())))
    }

    async fn add_user(&self, client: &Role, new: NewUser) -> Result<Reply, ApiError> {
        let (authority, digest) = self.users_authority()?;
        if let Some(scope) = &new.scope {
            new.check().map_err(refused)?;
            self.check_grant(scope).await?;
        }
        let id = new_id(random()?);
        let secret = hex::encode(random::<20>()?);
        let added = self.change_users(|users| users.add(&id, &new, &secret, &digest, now())).await;
        added.map_err(unavailable)?.map_err(refused)?;
        let mut entry =
            self.audit_entry(client, &format!("add user {} with the role {}", new.name, new.role));
        entry.details = new.scope.as_ref().map(Scope::to_string).unwrap_or_default();
        self.record_entry(entry);
        let mut token = Token::default();
        token.cluster = authority.organization().trim_start_matches("cluster ").to_owned();
        token.user = new.name;
        token.managers = vec![self.record.borrow().api.trim_start_matches("https://").to_owned()];
        token.authority = digest;
        token.secret = secret;
        Ok(json(&token.to_string()))
    }

    async fn limit_user(&self, client: &Role, name: &str, scope: Scope) -> Result<Reply, ApiError> {
        self.users_authority()?;
        scope.check().map_err(refused)?;
        self.check_grant(&scope).await?;
        self.change_users(|users| users.limit(name, &scope)).await.map_err(unavailable)?.map_err(refused)?;
        let mut entry = self.audit_entry(client, &format!("limit user {name}"));
        entry.details = scope.to_string();
        self.record_entry(entry);
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Checks that the machines understand stacks, and that the swarm's services allow giving these away. A machine that
    /// does not answer is skipped: if it runs an earlier release, it refuses the user altogether.
    async fn check_grant(&self, scope: &Scope) -> Result<(), ApiError> {
        let mut calls = JoinSet::new();
        for (id, machine) in self.registry.snapshot_of_machines().await?.machines {
            let identity = self.identity();
            calls.spawn(async move {
                let request =
                    PeerRequest::get(machine.api.trim_start_matches("https://"), "/fleet/v1/access/features");
                let (status, _) =
                    tokio::time::timeout(CONFIRM_TIMEOUT, request.send(identity?)).await.ok()?.ok()?;
                let name = if machine.hostname.is_empty() { id } else { machine.hostname };
                status.is_client_error().then_some(name)
            });
        }
        let older = BTreeSet::from_iter(calls.join_all().await.into_iter().flatten());
        if !older.is_empty() {
            return Err(refused(format!(
                "the release of {} does not know credentials with stacks: run `rmachine upgrade` first",
                Vec::from_iter(older).join(", ")
            )));
        }
        let node = self.node().ok_or_else(|| refused("this machine does not serve swarm mode".into()))?;
        stacks::check_grant(&node, scope).await.map_err(unavailable)?.map_err(refused)
    }

    /// Removes a user, and responds with the ids of the machines that confirmed the removal.
    async fn remove_user(&self, client: &Role, name: &str) -> Result<Reply, ApiError> {
        let (_, digest) = self.users_authority()?;
        let machines = self.registry.snapshot_of_machines().await?.machines;
        let removed =
            self.change_users(|users| users.remove(name, self.caller.is_some(), &digest, now())).await;
        let removed = removed.map_err(unavailable)?;
        self.audit(client, &format!("remove user {name}"), removed.as_ref().err().map(String::as_str));
        let path = format!("/fleet/v1/access/removed/{}", removed.map_err(refused)?[0]);
        let mut calls = JoinSet::new();
        for (id, machine) in machines {
            let identity = self.identity();
            let path = path.clone();
            calls.spawn(async move {
                let call =
                    PeerRequest::get(machine.api.trim_start_matches("https://"), &path).send(identity?);
                let answer = tokio::time::timeout(CONFIRM_TIMEOUT, call).await;
                matches!(answer, Ok(Ok((StatusCode::NO_CONTENT, _)))).then_some(id)
            });
        }
        Ok(json(&BTreeSet::from_iter(calls.join_all().await.into_iter().flatten())))
    }

    /// Confirms that this machine knows of a user's removal. The user list is read directly from the store, because
    /// this machine's watch may be stuck on a lost store member.
    async fn confirm_removal(&self, id: &str) -> Result<Reply, ApiError> {
        self.read_users().await.map_err(unavailable)?;
        self.write_users().await.map_err(unavailable)?;
        let is_removed = self.access.users.borrow().removed.contains(id);
        Ok(empty(if is_removed { StatusCode::NO_CONTENT } else { StatusCode::NOT_FOUND }))
    }

    /// Removes the users that a workstation reports as already removed. This is needed after all managers were lost and
    /// a backup was restored, because only a workstation then knows which users were removed after that backup.
    async fn repeat_removals(&self, client: &Role, ids: BTreeSet<String>) -> Result<Reply, ApiError> {
        let mut known = Users::default();
        known.removed = ids;
        let merge = |users: &mut Users| {
            users.merge(&known);
            Ok(())
        };
        self.change_users(merge).await.map_err(unavailable)?.map_err(refused)?;
        self.audit(client, &format!("repeat {} removals of users", known.removed.len()), None);
        Ok(empty(StatusCode::NO_CONTENT))
    }

    async fn log_in(&self, client: &Role, login: LoginRequest) -> Result<Reply, ApiError> {
        let (authority, digest) = self.users_authority()?;
        let request = CertificateSigningRequestParams::from_pem(&login.request);
        let request =
            request.map_err(|error| refused(format!("the signing request is not valid: {error}")))?;
        let spend = |users: &mut Users| users.log_in(&login.secret, login.ssh_key.as_deref(), &digest, now());
        let spent = self.change_users(spend).await.map_err(unavailable)?;
        let (id, user) =
            spent.inspect_err(|reason| self.audit(client, "log in", Some(reason))).map_err(refused)?;
        self.audit_as(&user.terms.name, Some(user.terms.role), "log in", None);
        grant(&authority, &id, user, &request.public_key).map_err(unavailable)
    }

    /// Issues a new certificate for the calling user's existing key, so that the workstation has to replace only one
    /// file.
    async fn renew_user(&self) -> Result<Reply, ApiError> {
        let caller =
            self.caller.as_ref().ok_or_else(|| refused("this certificate is not a user's".into()))?;
        let (authority, digest) = self.users_authority()?;
        let id = &caller.issued.serial;
        let user = self.change_users(|users| users.renew(id, &digest, now())).await.map_err(unavailable)?;
        let (_, present) = x509_parser::parse_x509_certificate(&caller.certificate).map_err(unavailable)?;
        let key = SubjectPublicKeyInfo::from_der(present.public_key().raw).map_err(unavailable)?;
        grant(&authority, id, user.map_err(refused)?, &key).map_err(unavailable)
    }

    /// Stores a worker's audit entries. Each entry is attributed to the calling worker, even if the entry names another
    /// machine. Timestamps are capped, so that a worker cannot keep an entry in the log by dating it far in the future.
    async fn take_entries(&self, client: &Role, mut entries: Vec<Entry>) -> Result<Reply, ApiError> {
        let (Role::Known(CertificateRole::Machine { id, .. }), ..=BATCH) = (client, entries.len()) else {
            return Err(refused(format!("only machines report entries, up to {BATCH} at once")));
        };
        let latest = (OffsetDateTime::now_utc().unix_timestamp_nanos() / 1000) as i64 + 60_000_000;
        for (index, entry) in (0..).zip(&mut entries) {
            entry.machine.clone_from(id);
            entry.time = entry.time.clamp(index, latest + index);
            entry.sanitize();
        }
        audit::store(self.registry.client(), &entries, true).await.map_err(unavailable)?;
        Ok(empty(StatusCode::NO_CONTENT))
    }
}

fn grant(authority: &Authority, id: &str, user: User, key: &impl PublicKeyData) -> anyhow::Result<Reply> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, authority.organization());
    if user.terms.role != access_core::Role::Admin {
        params.distinguished_name.push(DnType::OrganizationalUnitName, READ_ONLY);
    }
    params.distinguished_name.push(DnType::CommonName, format!("{NAME_PREFIX}{}", user.terms.name));
    params.serial_number = Some(hex::decode(id)?.into());
    params.not_before = OffsetDateTime::now_utc() - time::Duration::HOUR;
    params.not_after = OffsetDateTime::from_unix_timestamp(user.valid_until)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    let issuer = Issuer::from_ca_cert_pem(&authority.pair().cert, KeyPair::from_pem(&authority.pair().key)?)?;
    Ok(json(&Grant::new(user.terms, params.signed_by(key, &issuer)?.pem())))
}

fn refused(reason: String) -> ApiError {
    api_error(StatusCode::UNPROCESSABLE_ENTITY, &reason)
}

fn unavailable(error: impl Into<anyhow::Error>) -> ApiError {
    api_error(StatusCode::SERVICE_UNAVAILABLE, &format!("{:#}", error.into()))
}
