//! Sums the reservations of the cluster endpoint's containers on this machine, so that services and units do not use
//! that capacity.
//!
//! The engine is queried only when its event stream starts, and when an event concerns one of these containers.

use engine_client::Request;
use serde::Deserialize;
use swarm_api::Labels;
use swarm_core::placement::{Reservation, plain};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::engine::{Engine, Result, found};
use crate::{Agent, RETRY};

/// A row of `docker ps`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    id: String,
    state: String,
    labels: Option<Labels>,
}

/// The part of `docker inspect` that has the limits.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    host_config: Limits,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Limits {
    nano_cpus: i64,
    memory: i64,
    memory_reservation: i64,
}

/// Keeps `total` up to date. While the engine is down, `total` stays unchanged, since the containers keep running.
/// Never returns.
pub(crate) async fn follow(agent: &Agent, total: watch::Sender<Reservation>) {
    loop {
        agent.placed_changed.notified().await;
        match count(&agent.engine).await {
            Ok(sum) => {
                total.send_if_modified(|known| std::mem::replace(known, sum) != sum);
            }
            Err(error) => {
                tracing::debug!(%error, "could not read the reservations of containers");
                agent.placed_changed.notify_one();
            }
        }
        // Events that come meanwhile share one count and one write.
        sleep(RETRY).await;
    }
}

pub(crate) async fn count(engine: &Engine) -> Result<Reservation> {
    let request = Request::get("/containers/json").with("all", "1");
    let request = request.with_filters(&[("label", &[plain::PLACED_LABEL])]);
    let rows: Vec<Row> = engine.client.json(&request).await?;
    let mut sum = Reservation::default();
    for row in rows {
        if !plain::is_active(&row.state) {
            continue;
        }
        let inspected: Option<Inspected> = found(engine.client.json(&Request::inspect(&row.id)).await)?;
        let Some(Inspected { host_config: host }) = inspected else { continue };
        let labels = row.labels.unwrap_or_default();
        sum = sum.plus(plain::reservation(&labels, host.nano_cpus, host.memory, host.memory_reservation));
    }
    Ok(sum)
}
