//! Collects the ports on which the machines' own programs listen. A user with the role `deploy` may not publish them,
//! because the user's service would take such a port over when its program restarts.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use access_core::deploy::listening_ports;
use anyhow::{Context as _, Result};
use engine_client::{Client, Request};
use serde_json::Value;
use swarm_endpoint::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Node;
use super::protected::TASK_LABEL;
use crate::api::peer::PeerRequest;

const TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Returns the occupied ports of all machines that answer. A machine that is down, or that runs a release up to
    /// 0.5.0, does not stop deployments, so only its daemons' default ports are protected.
    pub(crate) fn occupied_ports(&self) -> BoxFuture<'_, Result<BTreeSet<u32>, String>> {
        Box::pin(async move {
            let collected = self.collect_ports().await;
            collected.map_err(|error| format!("could not check which ports the machines use: {error:#}"))
        })
    }

    async fn collect_ports(&self) -> Result<BTreeSet<u32>> {
        let api = &self.membership.api;
        let mut machines = api.registry.snapshot_of_machines().await?.machines;
        machines.remove(&api.machine);
        let mut calls = JoinSet::new();
        for (id, machine) in machines {
            let membership = Arc::clone(&self.membership);
            calls.spawn(async move {
                let query = async {
                    let request = PeerRequest::get(
                        machine.api.trim_start_matches("https://"),
                        "/swarm-node/machine-ports",
                    );
                    let (_, body) = timeout(TIMEOUT, membership.exchange(request)).await??;
                    anyhow::Ok(serde_json::from_slice::<BTreeSet<u32>>(&body)?)
                };
                query
                    .await
                    .inspect_err(|error| tracing::warn!(machine = id, %error, "occupied ports are not known"))
            });
        }
        let mut ports = self.ports_of_machine().await?;
        ports.extend(calls.join_all().await.into_iter().flatten().flatten());
        Ok(ports)
    }

    /// Returns this machine's listening TCP ports. The ports that its engine holds for the swarm are left out, because
    /// they may linger for a moment after their service was removed.
    pub(super) async fn ports_of_machine(&self) -> Result<BTreeSet<u32>> {
        let engine = Client::local(&self.membership.engine_socket(), TIMEOUT);
        let of_mesh: Vec<Value> = engine.json(&Request::get("/_node/ports")).await?;
        let tasks = Request::get("/containers/json").with_filters(&[("label", &[TASK_LABEL])]);
        let tasks: Vec<Value> = engine.json(&tasks).await?;
        let mut ports = BTreeSet::new();
        for path in ["/proc/net/tcp", "/proc/net/tcp6"] {
            match tokio::task::spawn_blocking(move || std::fs::read_to_string(path)).await? {
                // A kernel without IPv6 lacks the second file.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                table => {
                    ports.extend(listening_ports(&table.with_context(|| format!("could not read {path}"))?))
                }
            }
        }
        let bindings = Vec::from_iter(tasks.iter().filter_map(|task| task["Ports"].as_array()).flatten());
        ports.retain(|port| {
            of_mesh.iter().all(|it| it["published"] != *port)
                && bindings.iter().all(|it| it["PublicPort"] != *port)
        });
        Ok(ports)
    }
}
