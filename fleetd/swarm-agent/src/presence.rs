//! Describes the node to the cluster, on the lease that makes it count as ready.
//!
//! The lease does not depend on the engine: containers run on without it and must not be replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_client::Client;
use serde::Deserialize;
use swarm_api::agent::Presence;
use swarm_api::{EngineDescription, NodeDescription, Platform, Plugin, Resources};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::{Agent, RETRY, retry};

const LEASE: Duration = Duration::from_secs(5);
/// How often the description is read again: labels and the host name can change.
const REFRESH: Duration = Duration::from_secs(20);

/// The part of `docker info` that describes a node.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Info {
    name: String,
    architecture: String,
    #[serde(rename = "OSType")]
    os: String,
    #[serde(rename = "NCPU")]
    cpus: i64,
    mem_total: i64,
    server_version: String,
    labels: Option<Vec<String>>,
    plugins: BTreeMap<String, Option<Vec<String>>>,
    generic_resources: Option<Vec<swarm_api::GenericResource>>,
}

/// Never returns.
pub(crate) async fn keep(agent: &Agent, client: &Client) {
    // What the previous agent announced serves until the engine answers.
    let stored = retry(|| client.get(swarm_store::keys::presence(&agent.config.machine))).await;
    let (latest, changes) = watch::channel(stored.and_then(|pair| serde_json::from_slice(&pair.value).ok()));
    tokio::join!(describe(agent, latest), announce(agent, client, changes));
}

async fn describe(agent: &Agent, latest: watch::Sender<Option<Presence>>) {
    loop {
        let Ok(info) = agent.engine.get::<Info>("/info").await else {
            sleep(RETRY).await;
            continue;
        };
        let presence = Presence {
            description: info.into_description(),
            addr: agent.config.address.to_string(),
            data_path_addr: agent.config.data_address.to_string(),
            ..Presence::default()
        };
        latest.send_if_modified(|latest| latest.replace(presence) != *latest);
        sleep(REFRESH).await;
    }
}

async fn announce(agent: &Agent, client: &Client, mut changes: watch::Receiver<Option<Presence>>) {
    let mut engine = agent.engine_down.subscribe();
    loop {
        let lease = retry(|| client.lease(LEASE)).await;
        while !lease.is_lost() {
            let engine_down = *engine.borrow_and_update();
            let presence = changes.borrow_and_update().clone().map(|it| Presence { engine_down, ..it });
            if let Some(presence) = presence
                && let Err(error) = agent.store.announce(&presence, lease.id()).await
            {
                tracing::debug!(%error, "could not announce the node");
                sleep(RETRY).await;
                continue;
            }
            tokio::select! {
                _ = lease.lost() => {}
                _ = changes.changed() => {}
                _ = engine.changed() => {}
            }
        }
    }
}

impl Info {
    fn into_description(self) -> NodeDescription {
        let mut plugins = vec![Plugin { kind: "Network".into(), name: "overlay".into() }];
        for (kind, names) in self.plugins {
            plugins.extend(names.into_iter().flatten().map(|name| Plugin { kind: kind.clone(), name }));
        }
        plugins.sort_by(|one, other| (&one.kind, &one.name).cmp(&(&other.kind, &other.name)));
        plugins.dedup();
        let labels = self.labels.iter().flatten().filter_map(|label| label.split_once('='));
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        NodeDescription {
            hostname: self.name,
            platform: Platform { architecture: self.architecture, os: self.os },
            resources: Resources {
                nano_cpus: self.cpus * 1_000_000_000,
                memory_bytes: self.mem_total,
                generic_resources: self.generic_resources.unwrap_or_default(),
            },
            engine: EngineDescription { engine_version: self.server_version, labels, plugins },
            ..NodeDescription::default()
        }
    }
}
