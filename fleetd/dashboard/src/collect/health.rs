//! Polls each fleetd for the problems of its machine. A directly reachable fleetd answers even without a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_api::health::Health;
use fleet_client::Request;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::Collector;
use super::cluster::Registered;
use crate::endpoint::{decode, within};
use crate::observed::Observation;
use crate::{Cluster, Endpoint};

const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of machines that one round polls through another machine.
const MAX_RELAYED: usize = 12;

impl Collector {
    pub(super) async fn poll_health(&self, cluster: &Cluster, registered: &Registered) {
        let mut relayed = BTreeMap::new();
        let mut due = Vec::new();
        loop {
            let direct = cluster.fleet.iter().map(read);
            let direct = join_all(direct.collect::<Vec<_>>()).await.into_iter().flatten();
            let mut problems: BTreeMap<_, _> = direct.map(|it| (it.machine_id, it.problems)).collect();
            if due.is_empty() {
                due = registered.borrow().iter().cloned().collect();
                due.retain(|id| !problems.contains_key(id));
                relayed.retain(|id, _| due.contains(id));
            }
            // fleetd reads the store for each request that it relays, so relay nothing while the store is slow.
            let count = if cluster.load.is_prompt() { MAX_RELAYED } else { 0 };
            let round = due.split_off(due.len().saturating_sub(count));
            relayed
                .extend(join_all(round.into_iter().map(|id| relay(cluster, id)).collect::<Vec<_>>()).await);
            problems.extend(relayed.clone());
            problems.retain(|_, problems| !problems.is_empty());
            self.report(Observation::Problems(problems)).await;
            sleep(INTERVAL).await;
        }
    }
}

async fn read(fleet: &Endpoint) -> crate::error::Result<Health> {
    within(TIMEOUT, async { decode(fleet.call_fleet(Request::health(None)).await?).await }).await
}

async fn relay(cluster: &Cluster, id: String) -> (String, Vec<fleet_api::health::Problem>) {
    let health = async { decode::<Health>(cluster.get(Request::health(Some(&id))).await?).await };
    let problems = within(TIMEOUT, health).await.unwrap_or_default().problems;
    (id, problems)
}
