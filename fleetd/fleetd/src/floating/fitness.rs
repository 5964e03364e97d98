//! Rates how suitable this machine is to hold a floating address, based on its health, its engine and whether it is
//! drained.

use std::time::Duration;

use fleet_registry::Key;
use floating_core::election::Fitness;
use kv_client::WatchOptions;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::RETRY_DELAY;
use crate::api::Api;
use crate::swarm::Node;

const INTERVAL: Duration = Duration::from_secs(4);
/// The number of consecutive failed checks that make a machine unhealthy. It is high enough that a leader election in
/// the store or a restart of the engine does not make the machine unhealthy.
const FAILURES: u32 = 3;

/// Checks this machine's fitness whenever the cluster has a floating address. Never returns.
pub(super) async fn keep(api: &Api, node: &Node) {
    let mut listed = api.floating.listed.subscribe();
    let is_drained = watch::Sender::new(false);
    // `api` holds the sender, so the channel cannot close.
    while listed.wait_for(|all| !all.is_empty()).await.is_ok() {
        let follow = async {
            while let Err(error) = follow_drain(api, &is_drained).await {
                tracing::debug!(%error, "could not read whether this machine is drained; trying again");
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! {
            () = follow => {}
            () = check(api, node, is_drained.subscribe()) => {}
        }
    }
}

async fn check(api: &Api, node: &Node, mut is_drained: watch::Receiver<bool>) {
    // A machine that has just started has yet to pass a check.
    let mut failures = FAILURES;
    loop {
        let is_healthy = async { api.own_health().await.problems.is_empty() && node.follows_swarm().await };
        failures =
            if timeout(INTERVAL, is_healthy).await == Ok(true) { 0 } else { FAILURES.min(failures + 1) };
        let fitness = match *is_drained.borrow_and_update() {
            _ if node.is_removed() => Fitness::Unable,
            _ if failures == FAILURES => Fitness::Unhealthy,
            true => Fitness::Drained,
            false => Fitness::Ready,
        };
        let before = api.floating.fitness.send_replace(Some(fitness));
        if before != Some(fitness) {
            tracing::info!(?fitness, "fitness for floating addresses changed");
        }
        if api.floating.listed.borrow().is_empty() {
            return;
        }
        tokio::select! {
            () = sleep(INTERVAL) => {}
            _ = is_drained.changed() => {}
        }
    }
}

async fn follow_drain(api: &Api, is_drained: &watch::Sender<bool>) -> anyhow::Result<()> {
    let client = api.registry.client();
    let key = api.registry.keys().text(&Key::Drain(api.machine.clone()));
    let (_, mut watcher) = client.read_and_watch(WatchOptions::prefix(key.clone())).await?;
    loop {
        is_drained.send_replace(client.get(key.clone()).await?.is_some());
        watcher.next().await?;
    }
}
