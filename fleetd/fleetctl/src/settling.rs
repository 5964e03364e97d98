//! Runs `rollout-core`'s checks inside fleetctl, for rolling restarts and for updates through an older fleetd.

use std::task::Poll;
use std::time::{Duration, Instant};

use rollout_core::{Check, Cluster, Timers};

use crate::client::Client;
use crate::error::CliError;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reads the cluster's units and their states. If `awaited` returns a unit's name, also fetches the `why` explanation
/// of that unit.
pub(crate) async fn observe(
    client: &Client,
    awaited: impl FnOnce(&Cluster) -> Option<String>,
) -> Result<Cluster, CliError> {
    let mut cluster = Cluster::new(client.units().await?, client.states(None).await?);
    if let Some(name) = awaited(&cluster) {
        cluster.why = Some(client.why(&name).await?);
    }
    Ok(cluster)
}

/// Waits for the result of a check, prints what is wrong, and returns whether it has passed.
pub(crate) async fn passes(client: &Client, check: &Check, limit: Duration) -> Result<bool, CliError> {
    let began = Instant::now();
    let mut timers = Timers::default();
    loop {
        let cluster = observe(client, |cluster| check.awaited(cluster, &timers)).await?;
        match check.judge(&cluster, &mut timers, limit, began.elapsed()) {
            Poll::Pending => tokio::time::sleep(POLL_INTERVAL).await,
            Poll::Ready(Ok(warnings)) => {
                warnings.iter().for_each(|warning| eprintln!("warning: {}", crate::typed(warning)));
                return Ok(true);
            }
            Poll::Ready(Err(reason)) => {
                eprintln!("error: {}", crate::typed(&reason));
                return Ok(false);
            }
        }
    }
}
