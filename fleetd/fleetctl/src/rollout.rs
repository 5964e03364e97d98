//! Begins a rollout and follows its progress. If fleetd is too old to store rollouts, fleetctl performs the steps
//! itself.

use std::time::{Duration, Instant};

use fleet_api::Unit;
use fleet_api::rollout::{Progress, Update};
use fleet_client::Error;
use fleet_unit::UnitName;
use rollout_core::{Rollout, Step, Timers};

use crate::client::Client;
use crate::error::CliError;
use crate::settling::{POLL_INTERVAL, observe};

/// How long fleetd or its store may be unavailable before the command gives up. The update itself continues.
const OUTAGE_LIMIT: Duration = Duration::from_secs(30);

/// The side that performs a rollout's steps: the cluster, or this process.
pub(crate) enum Runner {
    Cluster(Progress),
    Client { rollout: Box<Rollout>, timers: Timers, began: Instant },
}

impl Runner {
    pub(crate) async fn begin(client: &Client, name: &UnitName, update: &Update) -> Result<Self, CliError> {
        match client.begin_rollout(name.as_str(), update).await {
            // Fall back to running the rollout here. This includes 403, which an older manager returns when a worker
            // requests an unknown route. If access is really denied, the requests below fail too.
            Err(Error::Api { code: 403..=405, .. }) => {}
            outcome => return Ok(Self::Cluster(outcome?)),
        }
        let step =
            Rollout::begin(&observe(client, |_| None).await?, name, update, None).map_err(CliError::Usage)?;
        let runner = Self::perform(client, step).await?;
        eprintln!("warning: this fleetd does not store the update, so it stops if this command ends");
        Ok(runner)
    }

    pub(crate) fn progress(&self) -> &Progress {
        match self {
            Self::Cluster(progress) => progress,
            Self::Client { rollout, .. } => &rollout.progress,
        }
    }

    /// Waits a moment, and brings the progress up to date.
    pub(crate) async fn poll(&mut self, client: &Client, name: &UnitName) -> Result<(), CliError> {
        tokio::time::sleep(POLL_INTERVAL).await;
        match self {
            Self::Cluster(progress) => {
                let latest = fetch(client, name).await?;
                if latest.hash != progress.hash {
                    return Err(CliError::Usage(format!("another update of {name} has replaced this one")));
                }
                *progress = latest;
            }
            Self::Client { rollout, timers, began } => {
                let cluster = observe(client, |cluster| rollout.awaited(cluster, timers)).await?;
                if let Some(step) = rollout.advance(&cluster, timers, began.elapsed()) {
                    *self = Self::perform(client, step).await?;
                }
            }
        }
        Ok(())
    }

    async fn perform(client: &Client, step: Step) -> Result<Self, CliError> {
        if let Some(new) = step.replacement
            && let Some(Unit { name, desired_state, .. }) = client.unit(new.name.as_str()).await?
        {
            let unit = Unit { name, desired_state, options: new.options.0, ..Unit::default() };
            if new.keeps_previous {
                client.roll_back(&unit).await?;
            } else {
                client.put_unit(&unit).await?;
            }
        }
        Ok(Self::Client { rollout: Box::new(step.rollout), timers: Timers::default(), began: Instant::now() })
    }
}

async fn fetch(client: &Client, name: &UnitName) -> Result<Progress, CliError> {
    let began = Instant::now();
    loop {
        let error = match client.rollout(name.as_str()).await {
            Err(
                error @ (Error::Unreachable { .. } | Error::Timeout { .. } | Error::Api { code: 503, .. }),
            ) => error,
            outcome => return Ok(outcome?),
        };
        if began.elapsed() >= OUTAGE_LIMIT {
            eprintln!("warning: the cluster continues the update; repeat the command to follow it");
            return Err(error.into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
