//! The leader's part in the stored operations of `fleet-lock`, which are upgrades and removals. While none runs, it
//! only watches the store.

use std::time::Duration;

use fleet_lock::removal::{self, Removal};
use fleet_lock::upgrade::{self, Upgrade};
use serde::de::DeserializeOwned;
use swarm_store::Feed;
use tokio::time::{Instant, sleep};

use crate::api::Api;

/// The pause between rounds. It is not shorter because a drain reads the whole cluster's state in each round.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Advances the stored upgrade whenever this machine is the leader.
pub(crate) async fn lead_upgrades(api: Api) {
    api.until_not_a_worker().await;
    let mut record = Record::<Upgrade>::new(&api, upgrade::key(&api.registry));
    let mut timer = upgrade::Timer::default();
    let start = Instant::now();
    loop {
        record.until(|upgrade| upgrade.current().is_some()).await;
        let advance = async { api.coordinator().await.advance_upgrade(&mut timer, start.elapsed()).await };
        if !as_leader(&api, advance).await {
            timer = upgrade::Timer::default();
        }
    }
}

/// Advances the stored removal whenever this machine is the leader.
pub(crate) async fn lead_removals(api: Api) {
    api.until_not_a_worker().await;
    let mut record = Record::<Removal>::new(&api, removal::key(&api.registry));
    let mut timer = removal::Timer::default();
    let start = Instant::now();
    loop {
        record.until(Removal::is_running).await;
        let advance = async {
            api.coordinator().await.advance_removal(&mut timer, start.elapsed(), |it| api.expel(it)).await
        };
        if !as_leader(&api, advance).await {
            timer = removal::Timer::default();
        }
    }
}

/// Runs one round if this machine leads, and returns whether it succeeded. Only such rounds count against a timeout.
async fn as_leader(api: &Api, round: impl Future<Output = Result<(), String>>) -> bool {
    let outcome = match api.registry.leader().await {
        Ok(Some(leader)) if leader == api.machine => round.await,
        Ok(_) => Err("another machine leads".to_owned()),
        Err(error) => Err(error.to_string()),
    };
    // The scheduler reports outages of the store.
    outcome.inspect_err(|error| tracing::debug!(%error, "the operation was not advanced")).is_ok()
}

/// A stored operation, as a watch last showed it.
pub(crate) struct Record<T> {
    feed: Feed,
    operation: Option<T>,
}

impl<T: Clone + DeserializeOwned> Record<T> {
    pub(crate) fn new(api: &Api, key: String) -> Self {
        Self { feed: Feed::new(api.registry.client().clone(), key), operation: None }
    }

    /// Returns the operation once `is_due` holds for it: after each change, and otherwise once in each interval.
    pub(crate) async fn until(&mut self, is_due: impl Fn(&T) -> bool) -> T {
        loop {
            let was_due = self.operation.as_ref().is_some_and(&is_due);
            tokio::select! {
                batch = self.feed.next() => {
                    if batch.is_snapshot {
                        self.operation = None;
                    }
                    if let Some(entry) = batch.entries.iter().rfind(|entry| entry.key.is_empty()) {
                        self.operation = entry.record::<Option<T>>().flatten();
                    }
                }
                () = sleep(POLL_INTERVAL), if was_due => {}
            }
            if let Some(operation) = self.operation.as_ref().filter(|operation| is_due(operation)) {
                return operation.clone();
            }
        }
    }
}
