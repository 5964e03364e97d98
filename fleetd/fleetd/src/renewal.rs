//! Renews this machine's certificate before it expires, without a restart. Nodes whose certificates are managed by
//! swarm mode use `swarm::certificate` instead.
//!
//! Only a certificate that was obtained by joining, and is therefore stored in an [`Identity`] directory, is renewed. A
//! manager signs its own new certificate, and a worker requests one from the managers.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fleet_join::{
    Authority, CertificateRole, Identity, Issued, Joined, Member, MemberRole, RenewOrder, RenewRequest,
    SigningRequest, names_of,
};
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;
use tokio::sync::mpsc;

use crate::api::Api;
use crate::config::Config;

/// How often the certificate is checked. Short-lived certificates are checked more often.
const POLL_INTERVAL: Duration = Duration::from_secs(3600);
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The time allowed for the daemons to load a new certificate.
const REGISTER_DELAY: Duration = Duration::from_secs(3);
const LIMIT: Duration = Duration::from_secs(30);

/// Returns the directory in which a join stored the machine's certificate.
pub(crate) fn identity_of(config: &Config) -> Option<Identity> {
    let dir = config.tls[1].as_ref().and_then(|cert| cert.parent()).map(Path::to_owned)?;
    Some(Identity::at(dir)).filter(Identity::exists)
}

/// Renews the certificate whenever it is due, until cancelled. Signals `renewed` after writing new files.
pub(crate) async fn keep(api: Api, identity: Identity, renewed: mpsc::Sender<()>) {
    loop {
        let pause = match check(&api, &identity).await {
            Ok((renewed_now, pause)) => {
                if renewed_now && renewed.send(()).await.is_err() {
                    return;
                }
                pause
            }
            Err(error) => {
                tracing::warn!(error = %format!("{error:#}"), "certificate could not be renewed; trying again");
                RETRY_DELAY
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Records a machine's certificate in the store, so that the certificate can be revoked. This also covers certificates
/// that were signed by rmachine rather than by a member. When a demoted machine first presents a worker's certificate,
/// its old manager certificates are revoked.
pub(crate) async fn note(api: &Api, certificate: &CertificateDer<'_>) -> Result<()> {
    let (Some(CertificateRole::Machine { id: machine_id, role }), Some(issued)) =
        (CertificateRole::of(certificate), Issued::of(certificate))
    else {
        return Ok(());
    };
    api.format.check().await?;
    let names = names_of(certificate);
    let valid_until = issued.valid_until;
    let member =
        Member { machine_id: machine_id.clone(), role, names, valid_until, certificates: Vec::new() };
    api.note_certificate(member, issued.clone(), OffsetDateTime::now_utc().unix_timestamp()).await?;
    if role == MemberRole::Worker {
        api.registry.revoke_former_role(&machine_id, &issued).await?;
    }
    Ok(())
}

/// Makes this machine's certificate known to the cluster.
pub(crate) async fn register(api: &Api, identity: &Identity) -> Result<()> {
    if api.signer().is_worker() {
        // A worker may not write its certificate to the store. It calls a manager instead, which records the
        // certificate of each machine that calls.
        return api.call_manager().await;
    }
    note(api, &identity.load()?.0[0]).await
}

async fn check(api: &Api, identity: &Identity) -> Result<(bool, Duration)> {
    let validity = identity.validity()?;
    if validity.until < OffsetDateTime::now_utc()
        && let Some(authority) = api.signer().authority()
    {
        // The store refuses an expired certificate. The next check registers the new one.
        renew_alone(authority, identity, api.member_life)?;
        return Ok((true, REGISTER_DELAY));
    }
    register(api, identity).await?;
    let life = validity.until - validity.from;
    let pause = Duration::try_from(life / 20).unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL);
    if !validity.is_old(OffsetDateTime::now_utc()) {
        return Ok((false, pause));
    }
    let (chain, _) = identity.load()?;
    let Some(CertificateRole::Machine { id, role }) = CertificateRole::of(&chain[0]) else {
        bail!("the certificate is not a machine's");
    };
    // The cluster may not know the names in the present certificate.
    let names = names_of(&chain[0]);
    let joined = if api.signer().signs() {
        let request = SigningRequest::create(&id)?;
        let params = RenewRequest { names, request: request.request };
        let reply = api.next_certificate(&id, role, params).await?;
        Joined {
            authority: reply.authority,
            certificate: reply.certificate,
            key: request.key,
            role,
            authority_key: None,
        }
    } else {
        let members = api.signers().await.context("no signing member is known")?;
        let order = RenewOrder { members: &members, identity, machine_id: &id, names: &names, limit: LIMIT };
        fleet_join::renew(&order).await?
    };
    identity.save(&joined).context("the new certificate could not be kept")?;
    tracing::info!(machine = %id, "certificate renewed");
    Ok((true, pause))
}

fn renew_alone(authority: &Authority, identity: &Identity, life: time::Duration) -> Result<()> {
    let (chain, _) = identity.load()?;
    let Some(CertificateRole::Machine { id, role }) = CertificateRole::of(&chain[0]) else {
        bail!("the certificate is not a machine's");
    };
    let SigningRequest { request, key } = SigningRequest::create(&id)?;
    let certificate =
        authority.sign(&request, &id, &names_of(&chain[0]), role, OffsetDateTime::now_utc(), life)?;
    let joined =
        Joined { authority: authority.pair().cert.clone(), certificate, key, role, authority_key: None };
    identity.save(&joined).context("the new certificate could not be kept")?;
    tracing::info!(machine = %id, "expired certificate renewed");
    Ok(())
}
