//! Implements `swarm join`, which keeps an engine registered in the discovery list.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use crate::discovery::{self, Tokens, Url};

#[derive(Args)]
pub(crate) struct Join {
    /// Address at which the manager can reach the engine
    #[arg(
        long,
        visible_alias = "addr",
        value_name = "HOST:PORT",
        env = "SWARM_ADVERTISE",
        hide_env_values = true
    )]
    advertise: String,
    /// How often to renew the engine's registration
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = go_duration::parse)]
    heartbeat: Duration,
    /// Time after which the registration expires unless renewed
    #[arg(long, default_value = "180s", value_name = "DURATION", value_parser = go_duration::parse)]
    ttl: Duration,
    /// Maximum random delay before joining
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = go_duration::parse)]
    delay: Duration,
    #[command(flatten)]
    url: Url,
}

impl Join {
    pub(crate) async fn run(self, tokens: &Tokens) -> Result<()> {
        let discovery = tokens.open(&self.url)?;
        discovery::split(&self.advertise).context("--advertise")?;
        ensure!(self.heartbeat >= Duration::from_secs(1), "--heartbeat should be at least one second");
        ensure!(self.ttl > self.heartbeat, "--ttl must be longer than --heartbeat");
        tokio::time::sleep(self.delay.mul_f64(rand::random())).await;
        discovery.register(&self.advertise, self.ttl).await?;
        tracing::info!(engine = %self.advertise, "listed");
        loop {
            tokio::time::sleep(self.heartbeat).await;
            if let Err(error) = discovery.register(&self.advertise, self.ttl).await {
                tracing::warn!(error = %format!("{error:#}"), "could not renew the entry");
            }
        }
    }
}
