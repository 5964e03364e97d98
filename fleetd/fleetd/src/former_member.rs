//! Lets a machine notice that its cluster has gone on without it, as after a recovery while the machine was off.
//!
//! Its own store cannot tell it, because two former managers are a majority of the old one. The machine therefore asks
//! the managers that are missing there. A former manager then stops its member for good, and keeps the data. A former
//! member also goes on learning which users are removed, so that their ssh keys do not outlive them here. It drops
//! the keys of all users once the cluster's list of machines no longer has it, since no administrator needs them then.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use access_core::users::Users;
use access_core::wire::Standing;
use anyhow::{Result, ensure};
use backoff::Backoff;
use http::StatusCode;
use http_body_util::BodyExt as _;
use kv_client::WatchOptions;
use serde_json::Value;
use swarm_node::hosted::{services, stores};
use swarm_node::joining;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::api::Api;
use crate::api::peer::PeerRequest;
use crate::member::LeaseView;

/// The pauses between the queries of one outage. Each query costs a TLS handshake with every missing manager.
const QUERY_PAUSES: Backoff = Backoff::from_millis(5000, 40_000);
/// A wait of this length for a reason to query shows that the previous outage is over.
const QUIET: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a machine that ran during its removal keeps the users' keys. The workstation that removes it still has to
/// log in, and removes them itself.
const DEPARTURE_TIME: Duration = Duration::from_mins(10);

/// Runs until it is cancelled. `managers` has the addresses of the store's other members, and `port` is their fleetd's.
pub(crate) async fn notice(
    api: Api,
    managers: watch::Receiver<Vec<SocketAddr>>,
    port: u16,
    mut lease: LeaseView,
) {
    let mut has_stopped_store = false;
    let mut last_seen_as_member = None;
    let mut pauses = QUERY_PAUSES;
    loop {
        let has_lease = lease.borrow().is_some();
        // A worker has no store of its own, so its lease proves that it is a member.
        let has_store = services::has_store();
        let addresses = managers.clone();
        let waiting_since = Instant::now();
        tokio::select! {
            () = async { drop(lease.wait_for(Option::is_none).await) } => {}
            () = until_one_is_missing(&api, addresses), if has_store => {}
        }
        if waiting_since.elapsed() > QUIET {
            pauses.reset();
        }
        if has_lease {
            last_seen_as_member = Some(Instant::now());
        }
        let managers = managers.borrow().iter().map(|it| SocketAddr::new(it.ip(), port)).collect();
        if !joining::is_pending()
            && let Some(standing) = removal(&api, managers).await
        {
            let mut users = Users::default();
            users.removed = standing.removed_users;
            api.access.learn(users);
            // The cluster has answered, and a removed user's key should go soon.
            pauses.reset();
            let is_outside = stores::own_member().is_some_and(|own| !standing.store_members.contains(&own));
            if is_outside && !has_stopped_store {
                tracing::warn!("the cluster has gone on without this manager: its member of the store stops");
                let stopped = services::disable_store().await;
                has_stopped_store =
                    stopped.inspect_err(|error| tracing::warn!(%error, "it still runs")).is_ok();
            }
            if standing.is_released
                && last_seen_as_member.is_none_or(|time| time.elapsed() > DEPARTURE_TIME)
                && let Err(error) = api.forget_users().await
            {
                tracing::warn!(error = %format!("{error:#}"), "the cluster's administrators can still log in");
            }
        }
        tokio::time::sleep(pauses.pause()).await;
    }
}

/// Waits until one of the `managers` is not registered in this machine's store, or the store does not answer.
async fn until_one_is_missing(api: &Api, mut managers: watch::Receiver<Vec<SocketAddr>>) {
    let machines = WatchOptions::prefix(api.registry.keys().machines());
    let Ok((_, mut changes)) = api.registry.client().read_and_watch(machines).await else { return };
    loop {
        let addresses = managers.borrow_and_update().clone();
        if !missing(api, addresses).await.is_empty() {
            return;
        }
        tokio::select! {
            change = changes.next() => if change.is_err() { return },
            Ok(()) = managers.changed() => {}
        }
        // Further changes share the next read.
        while let Ok(Ok(_)) = timeout(Duration::ZERO, changes.next()).await {}
    }
}

/// Returns those of `managers` that are not registered in this machine's store, or all if the store does not answer.
async fn missing(api: &Api, mut managers: Vec<SocketAddr>) -> Vec<SocketAddr> {
    if !managers.is_empty()
        && let Ok(Ok(present)) = timeout(QUERY_TIMEOUT, api.registry.snapshot_of_machines()).await
    {
        managers
            .retain(|it| present.machines.values().all(|machine| machine.public_ip != it.ip().to_string()));
    }
    managers
}

/// Returns whether the workstations' list of machines has the machine `id` neither as a member nor as a former one.
pub(crate) fn is_unlisted(list: &[u8], id: &str) -> bool {
    let list: Value = serde_json::from_slice(list).unwrap_or_default();
    let mut entries = ["machines", "former"].into_iter().filter_map(|part| list[part].as_object()).flatten();
    list["machines"].is_object() && entries.all(|(_, entry)| entry["id"] != id)
}

/// Asks the managers that are not registered in this machine's store. Returns an answer that says it was removed.
async fn removal(api: &Api, managers: Vec<SocketAddr>) -> Option<Standing> {
    for manager in missing(api, managers).await {
        match timeout(QUERY_TIMEOUT, query(api, manager)).await {
            Ok(Ok(standing)) if standing.is_removed => return Some(standing),
            Ok(Err(error)) => tracing::debug!(%manager, %error, "no answer on this machine's membership"),
            _ => {}
        }
    }
    None
}

async fn query(api: &Api, manager: SocketAddr) -> Result<Standing> {
    let identity = api.identity().ok_or_else(|| anyhow::anyhow!("this machine has no certificate"))?;
    let (status, body) =
        PeerRequest::get(&manager.to_string(), "/fleet/v1/access/standing").send(identity).await?;
    ensure!(status == StatusCode::OK, "it answers {status}");
    let Ok(body) = body.collect().await;
    Ok(serde_json::from_slice(&body.to_bytes())?)
}

#[test]
fn a_machine_that_may_return_is_still_listed() {
    let list = br#"{"machines": {"1": {"id": "a"}}, "former": {"2": {"id": "b"}}}"#;
    assert_eq!(["a", "b", "c"].map(|id| is_unlisted(list, id)), [false, false, true]);
    assert!(!is_unlisted(b"damaged", "c"));
}
