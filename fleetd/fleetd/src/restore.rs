//! Performs this manager's part of a restore or recovery, which [`swarm_node::restore`] describes. Also implements
//! `fleetd --store`, through which a workstation reads the manager's data and delivers a request. That works over ssh,
//! because neither the store nor the cluster's certificates may be usable.

use std::io::{BufRead as _, Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base64::prelude::BASE64_STANDARD;
use fleet_api::health::Problem;
use kv_offline::StateCopy;
use swarm_node::hosted::keys::Keys;
use swarm_node::hosted::{OWN_PORTS, services, settings, stores};
use swarm_node::restore::pending::{self, Peers, Pending};
use swarm_node::restore::{Origin, Request, Testimony};
use swarm_node::voters::url;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::access::{self, now};
use crate::config::Config;
use crate::daemon::store_tls;
use crate::swarm::hosted;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The delay after the store could not be replaced, for example on a full disk. Each attempt restarts the session.
const RETRY_DELAY: Duration = Duration::from_secs(20);

/// The values of `--store`.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(crate) enum Action {
    /// Print this machine's testimony as JSON
    Describe,
    /// Print a snapshot of the data on disk in base64, whether or not kvd runs
    Export,
    /// Read a request as one line of JSON, followed by its snapshot, and restart fleetd to perform it
    Replace,
}

pub(crate) async fn run(action: Action) -> Result<()> {
    match action {
        Action::Describe => describe(),
        Action::Export => export(),
        Action::Replace => receive().await,
    }
}

fn describe() -> Result<()> {
    let testimony = Testimony::of(|file| match std::fs::read_to_string(Keys::default().path(file)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some),
    });
    Ok(serde_json::to_writer(std::io::stdout(), &testimony)?)
}

fn export() -> Result<()> {
    let mut output = base64::write::EncoderWriter::new(std::io::stdout().lock(), &BASE64_STANDARD);
    let store = Path::new(services::STORE);
    match StateCopy::take(store, None, store.parent().unwrap_or(store)) {
        Ok(copy) => kv_offline::snapshot::write(copy.view(), &[], |piece, _| output.write_all(&piece))?,
        Err(error) if stores::own_member().is_some() => return Err(error.into()),
        Err(error) => {
            // A new member has neither an identity nor a log until the other members have confirmed it.
            let snapshot = settings::initial_snapshot().and_then(|file| std::fs::read(file).ok());
            output.write_all(&snapshot.ok_or(error)?)?;
        }
    }
    Ok(output.finish()?.flush()?)
}

async fn receive() -> Result<()> {
    let mut line = String::new();
    let mut snapshot = Vec::new();
    std::io::stdin().lock().read_line(&mut line)?;
    std::io::stdin().read_to_end(&mut snapshot)?;
    let request: Request = serde_json::from_str(&line).context("the request is not valid")?;
    let lock = pending::lock()?;
    Pending::receive(request, &snapshot, now())?;
    drop(lock);
    services::enable_fleet().await?;
    services::restart_fleet().await
}

/// Replaces the store if a request has begun, and returns whether it did. No session runs meanwhile.
pub(crate) async fn replace_store(config: &Config) -> bool {
    let replace = async {
        let Some((pending, _lock)) = locked(config, Pending::is_begun).await? else { return Ok(false) };
        if !pending.has_replaced_store() {
            tracing::warn!(id = %pending.request.id, "replacing the store");
            access::save_users(&pending.request.users)?;
            if hosted::is_managed(config) {
                // The other members may still serve the old store. The new store's list of members adds them again.
                settings::set_endpoints(&[OWN_PORTS.clients])?;
            }
        }
        pending.replace_store().await.map(|()| true)
    };
    let outcome: Result<bool> = replace.await;
    outcome.unwrap_or_else(|error| {
        tracing::error!(error = %format!("{error:#}"), "could not replace the store");
        false
    })
}

/// Waits until a request needs [`replace_store`]. Polls only while this manager has a request.
pub(crate) async fn until_due(config: &Config) {
    while let Some(pending) = stored(config).filter(|it| !it.has_replaced_store()) {
        if pending.is_begun() {
            return sleep(RETRY_DELAY).await;
        }
        match follow_peers(config, &pending).await {
            Ok(()) if stored(config).is_some_and(|it| it.is_begun()) => return,
            Ok(()) => {}
            Err(error) => {
                tracing::warn!(error = %format!("{error:#}"), "could not follow the other managers")
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    std::future::pending().await
}

async fn follow_peers(config: &Config, pending: &Pending) -> Result<()> {
    let tls = store_tls(config)?.context("fleetd has no certificate for the store")?;
    let mut queries = JoinSet::new();
    for address in pending.peers() {
        let client = stores::client_of_manager(address, tls.clone())?;
        queries.spawn(async move { Origin::read(&client).await });
    }
    let id = &pending.request.id;
    let mut peers = Peers::NotBegun;
    while let Some(answer) = queries.join_next().await {
        match answer? {
            Ok(Some(origin)) if origin.id == *id => {
                peers = Peers::Begun;
                break;
            }
            Ok(_) => {}
            Err(_) => peers = Peers::Unknown,
        }
    }
    let Some((pending, _lock)) = locked(config, |it| it.request.id == *id).await? else { return Ok(()) };
    pending.follow(peers, now())
}

/// Waits until a new store has a quorum, and then deletes its request. Returns at once if no store is new.
pub(crate) async fn finish(config: Config) {
    while let Some(pending) = stored(&config).filter(Pending::has_replaced_store) {
        if let Err(error) = try_to_finish(&config, &pending.request.id).await {
            tracing::debug!(error = %format!("{error:#}"), "the restored store does not serve yet");
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn try_to_finish(config: &Config, id: &str) -> Result<()> {
    let settings =
        kv_client::Config { tls: store_tls(config)?, ..kv_client::Config::new([url(OWN_PORTS.clients)]) };
    // This read is linearizable, so it succeeds only with a quorum.
    kv_client::Client::new(settings)?.get(swarm_node::restore::keys::ORIGIN).await?;
    if let Some((pending, _lock)) = locked(config, |it| it.request.id == id).await? {
        pending.finish()?;
        tracing::info!(%id, "the restored store serves");
    }
    Ok(())
}

/// Returns the problem of a manager that has begun a request and not finished it.
pub(crate) fn problem() -> Option<Problem> {
    let pending = Pending::load().ok()??;
    let (cause, remedy) = if pending.has_replaced_store() {
        (
            "its store is being restored, and waits for the other managers",
            "start them; if one is lost, remove it with `rmachine rm -f`, and repeat the restore",
        )
    } else {
        ("it could not replace its store for a restore or recovery", "`journalctl -u fleet.service` says why")
    };
    pending.is_begun().then(|| Problem::new("restore", cause, remedy))
}

/// Returns the stored request. Only the machine's main fleetd performs requests.
fn stored(config: &Config) -> Option<Pending> {
    if !hosted::is_main(config) {
        return None;
    }
    Pending::load().unwrap_or_else(|error| {
        tracing::error!(error = %format!("{error:#}"), "a request to restore the store is ignored");
        None
    })
}

/// Returns the stored request with its lock, if the request is `wanted`.
async fn locked(
    config: &Config,
    wanted: impl Fn(&Pending) -> bool,
) -> Result<Option<(Pending, std::fs::File)>> {
    if stored(config).is_none() {
        return Ok(None);
    }
    let lock = tokio::task::spawn_blocking(pending::lock).await??;
    Ok(stored(config).filter(wanted).map(|pending| (pending, lock)))
}
