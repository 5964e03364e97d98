//! Performs the stored request. A step that fails is repeated for as long as the request exists, because the managers
//! may still be booting, the invitation may not be registered yet, and the store takes one learner at a time.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use cluster_core::joining::{Progress, Step, next_step};
use cluster_core::{Role, members};
use fleet_join::{Authority, CertificateRole, JoinOrder, Joined, MemberRole, SigningRequest};
use kv_client::{Client, Config, Tls};
use time::OffsetDateTime;

use super::{REQUEST_FILE, Request, Way, is_pending, lock, ports};
use crate::hosted::keys::Keys;
use crate::hosted::settings::{self, Existing};
use crate::state::{Credentials, erase};
use crate::voters::{self, url};

const FLEET_PORT: u16 = 49153;
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// The delay once a request has been failing for [`EAGER_TIME`]. No command is waiting for it by then.
const SLOW_RETRY_DELAY: Duration = Duration::from_secs(10);
const EAGER_TIME: Duration = Duration::from_secs(300);
const REVOCATIONS: &str = "crl.pem";

/// Performs the steps that come before the daemons can serve. Returns at once if there is no request.
pub async fn prepare() {
    perform(false).await;
}

/// Performs all steps that are left. The machine's member of the store must be running.
pub async fn finish() {
    perform(true).await;
}

async fn perform(are_daemons_started: bool) {
    let start = Instant::now();
    let mut last_error = String::new();
    while is_pending() {
        let error = match advance(are_daemons_started).await {
            Ok(true) => continue,
            Ok(false) => return,
            Err(error) => format!("{error:#}"),
        };
        if error != last_error {
            tracing::warn!(%error, "this machine has not joined its cluster yet");
            last_error = error;
        }
        tokio::time::sleep(if start.elapsed() < EAGER_TIME { RETRY_DELAY } else { SLOW_RETRY_DELAY }).await;
    }
}

/// Performs one step, and returns false if there is none to perform now.
async fn advance(are_daemons_started: bool) -> Result<bool> {
    let _lock = lock().await?;
    let Some(mut request) = Request::load()? else { return Ok(false) };
    // Lines that the user's Ignition config has written take precedence.
    settings::configure(&request, Existing::Keep)?;
    let is_manager = request.role() == MemberRole::Manager;
    let mut progress = Progress::default();
    progress.has_credentials =
        has_certificate(&request)? && (!is_manager || Keys::default().path(REVOCATIONS).exists());
    progress.is_learner = request.is_learner;
    let role = if is_manager { Role::Manager } else { Role::Worker };
    match next_step(role, matches!(request.way, Way::Found { .. }), progress) {
        Step::Certify => certify(&mut request).await?,
        Step::AddLearner => add_learner(&mut request).await?,
        Step::Promote if !are_daemons_started => return Ok(false),
        Step::Promote => promote(&request).await.and_then(|()| end(&request))?,
        _ => end(&request)?,
    }
    Ok(true)
}

fn end(request: &Request) -> Result<()> {
    tracing::info!(role = %request.role(), "the request to join is finished");
    erase(Path::new(REQUEST_FILE))
}

fn has_certificate(request: &Request) -> Result<bool> {
    let keys = Keys::default();
    keys.replay()?;
    let holder = keys.identity().load().ok().and_then(|(chain, _)| CertificateRole::of(&chain[0]));
    Ok(matches!(holder, Some(CertificateRole::Machine { id, .. }) if id == request.id))
}

async fn certify(request: &mut Request) -> Result<()> {
    let keys = Keys::default();
    if !has_certificate(request)? {
        let joined = obtain_certificate(request).await?;
        let root = joined.authority.clone();
        keys.create_directory()?;
        keys.save(&Credentials::new(joined, vec![root]), None)?;
    }
    if request.role() == MemberRole::Worker {
        return Ok(());
    }
    // kvd needs a revocation list to start. fleetd replaces this empty one with the cluster's.
    let own = keys.load()?;
    let key = own.issuer_key.context("the invitation was not for a manager")?;
    let list = Authority::load(&own.issuer, &key)?.revocation_list(&[], 0, OffsetDateTime::now_utc())?;
    crate::rules::write(&keys.path(REVOCATIONS), &list)
}

async fn obtain_certificate(request: &mut Request) -> Result<Joined> {
    match request.way.clone() {
        Way::Found { authority: [authority, authority_key], names, now, certificate_days, .. } => {
            let SigningRequest { request: signing, key } = SigningRequest::create(&request.id)?;
            let role = MemberRole::Manager;
            let now = OffsetDateTime::from_unix_timestamp(now)?;
            let life = time::Duration::days(certificate_days.into());
            let signer = Authority::load(&authority, &authority_key)?;
            let certificate = signer.sign(&signing, &request.id, &names, role, now, life)?;
            let authority = signer.pair().cert.clone();
            Ok(Joined { authority, certificate, key, role, authority_key: Some(authority_key) })
        }
        Way::Join { token, .. } => {
            let signing = stored_key(request)?;
            let members: Vec<String> =
                request.managers.iter().map(|at| format!("{at}:{FLEET_PORT}")).collect();
            let order = JoinOrder {
                members: &members,
                token: &token.parse()?,
                machine_id: &request.id,
                names: &[request.name.clone(), request.address.to_string()],
                limit: JOIN_TIMEOUT,
            };
            Ok(fleet_join::client::join_with_key(&order, signing).await?)
        }
    }
}

/// Returns the key with which the machine uses its invitation. A used invitation works again only for that key.
fn stored_key(request: &mut Request) -> Result<SigningRequest> {
    if let Some([request, key]) = request.key.clone() {
        return Ok(SigningRequest { request, key });
    }
    let new = SigningRequest::create(&request.id)?;
    request.key = Some([new.request.clone(), new.key.clone()]);
    request.save().map(|()| new)
}

async fn add_learner(request: &mut Request) -> Result<()> {
    let client = managers(request)?;
    let peer = ports(request.address).peers;
    voters::change(&client, |all| members::add_machine(all, &request.name, &url(peer))).await?;
    let initial = voters::initial_cluster(&client, &request.name, peer).await?;
    settings::configure_store(&request.name, request.address.into(), &initial)?;
    request.is_learner = true;
    request.save()
}

/// Promotes the machine's learner, unless it has been removed.
async fn promote(request: &Request) -> Result<()> {
    let peer = url(ports(request.address).peers);
    let plan = |all: &[members::Member]| {
        all.iter().filter(|it| it.is_at(&peer)).flat_map(|it| members::promote(all, it.id)).collect()
    };
    voters::change(&managers(request)?, plan).await
}

fn managers(request: &Request) -> Result<Client> {
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| Keys::default().path(name));
    let endpoints = request.managers.iter().map(|at| url(ports(*at).clients));
    Ok(Client::new(Config::new(endpoints).with_tls(Tls::from_files(&ca, Some(&cert), Some(&key))?))?)
}
