//! Runs the cluster's floating addresses on a manager. `floating-core` makes the decisions.
//!
//! | module | job |
//! | --- | --- |
//! | `candidate` | runs the election for one address |
//! | `fitness` | rates how suitable this machine is to hold an address |
//! | `link` | finds an address's network interface, and exchanges frames there |
//! | `loopback` | adds and removes the address in the kernel |
//! | `memory` | caches the list of addresses across restarts of the daemon |
//! | `certificate` | provides the API's certificate for clients that connect to the address |
//!
//! While the store does not answer, the last list of addresses stays in force. If the cluster has no floating address,
//! this module only watches the store.

mod candidate;
pub(crate) mod certificate;
mod fitness;
pub(crate) mod link;
mod loopback;
mod memory;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floating_core::PREFIX;
use floating_core::election::Fitness;
use floating_core::report::Report;
use kv_client::{Client, WatchOptions};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::api::Api;
use crate::swarm::Node;

const RETRY_DELAY: Duration = Duration::from_millis(500);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(4);

/// The state of the floating addresses that the tasks share with the API.
#[derive(Default)]
pub(crate) struct Floating {
    listed: watch::Sender<BTreeSet<Ipv4Addr>>,
    /// The report of each running candidate.
    reports: watch::Sender<BTreeMap<Ipv4Addr, Report>>,
    /// This machine's fitness, or `None` before the first check.
    fitness: watch::Sender<Option<Fitness>>,
    is_running: watch::Sender<bool>,
    is_leaving: watch::Sender<bool>,
}

impl Floating {
    /// Returns whether this machine takes part in elections. Workers and machines outside a cluster do not.
    pub(crate) fn is_running(&self) -> bool {
        *self.is_running.borrow()
    }

    pub(crate) fn reports(&self) -> Vec<Report> {
        self.reports.borrow().values().cloned().collect()
    }

    pub(crate) fn is_listed(&self, address: Ipv4Addr) -> bool {
        self.listed.borrow().contains(&address)
    }

    /// Stops the candidate tasks, and waits up to `HANDOVER_TIMEOUT` for them to hand their addresses to other
    /// managers. If no other manager can take an address, the address stays on this machine. The handover needs neither
    /// the disk nor the store.
    pub(crate) async fn hand_over(&self) {
        self.is_leaving.send_replace(true);
        let mut reports = self.reports.subscribe();
        if timeout(HANDOVER_TIMEOUT, reports.wait_for(BTreeMap::is_empty)).await.is_err() {
            tracing::warn!("floating addresses were not handed over; they will expire");
        }
    }
}

/// The addresses in the store.
pub(crate) async fn read(client: &Client) -> kv_client::Result<BTreeSet<Ipv4Addr>> {
    Ok(client
        .get_prefix(PREFIX)
        .await?
        .kvs
        .iter()
        .filter_map(|pair| floating_core::address_in(&pair.key))
        .collect())
}

/// Manages the floating addresses until it is cancelled.
pub(crate) async fn keep(api: Api, node: Arc<Node>) {
    api.until_signer(|signer| signer.signs()).await;
    api.floating.is_running.send_replace(true);
    let file = node.runtime_file("floating.json");
    api.floating.listed.send_replace(memory::load(&file, &api).unwrap_or_default());
    let follow = async {
        loop {
            if let Err(error) = follow_list(&api, &file).await {
                tracing::debug!(%error, "could not read the floating addresses; trying again");
            }
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::join!(follow, fitness::keep(&api, &node), run_candidates(&api.floating, &node));
}

async fn follow_list(api: &Api, file: &Path) -> anyhow::Result<()> {
    let client = api.registry.client();
    let (_, mut watcher) = client.read_and_watch(WatchOptions::prefix(PREFIX)).await?;
    loop {
        let addresses = read(client).await?;
        memory::save(file, api, addresses.clone());
        api.floating.listed.send_replace(addresses);
        watcher.next().await?;
    }
}

/// Starts a candidate task for each floating address. The tasks are not cancelled from here. Each stops by itself, so
/// that it can release its address first.
async fn run_candidates(floating: &Arc<Floating>, node: &Arc<Node>) {
    let mut listed = floating.listed.subscribe();
    let mut candidates = JoinSet::new();
    loop {
        let addresses = listed.borrow_and_update().clone();
        for address in addresses {
            if !*floating.is_leaving.borrow() && !floating.reports.borrow().contains_key(&address) {
                floating
                    .reports
                    .send_modify(|all| drop(all.insert(address, Report::new(address, false, None))));
                candidates.spawn(candidate::run(address, Arc::clone(floating), Arc::clone(node)));
            }
        }
        tokio::select! {
            _ = listed.changed() => {}
            Some(_) = candidates.join_next() => {}
        }
    }
}
