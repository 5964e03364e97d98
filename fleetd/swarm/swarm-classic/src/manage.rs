//! `swarm manage`: serves the endpoint.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, ensure};
use clap::Args;
use swarm_endpoint::{Endpoint, Settings};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::discovery::{Tokens, Url};
use crate::engines::ListedEngines;
use crate::listen::Listener;
use crate::tls::TlsFlags;

#[derive(Args)]
pub(crate) struct Manage {
    /// Where to listen: tcp://HOST:PORT or unix://PATH
    #[arg(
        long,
        short = 'H',
        default_value = "tcp://127.0.0.1:2375",
        env = "SWARM_HOST",
        hide_env_values = true
    )]
    host: Vec<String>,
    /// How machines are chosen: spread, binpack or random
    #[arg(long, default_value = "spread")]
    strategy: String,
    /// Set an option: swarm.overcommit=0.05, swarm.timeout=5s (engine response timeout)
    #[arg(long, value_name = "KEY=VALUE")]
    cluster_opt: Vec<String>,
    #[command(flatten)]
    tls: TlsFlags,
    /// Not needed: the list of engines is read for each request
    #[arg(long, hide = true, value_parser = go_duration::parse)]
    heartbeat: Option<Duration>,
    /// Not needed: managers are stateless, so every manager serves requests
    #[arg(long, hide = true)]
    replication: bool,
    #[arg(long, alias = "addr", hide = true)]
    advertise: Option<String>,
    #[command(flatten)]
    url: Url,
}

impl Manage {
    pub(crate) async fn run(self, tokens: &Tokens) -> Result<()> {
        let discovery = tokens.open(&self.url)?;
        let settings = self.settings()?;
        let tls = self.tls.for_engines()?;
        let acceptor = self.tls.for_clients()?;
        ensure!(
            tls.is_none() || acceptor.is_some() || self.host.iter().all(|host| host.starts_with("unix://")),
            "a TCP port without TLS would open engines that demand a certificate\nhint: add --tlsverify, or use -H unix://PATH"
        );
        if self.replication {
            tracing::warn!("--replication has no effect: every manager serves, and none is elected");
        }
        let entries = watch::Sender::new(discovery.entries().await?);
        let endpoint = Endpoint::new(Arc::new(ListedEngines { discovery, settings, tls, entries }));
        let mut listeners = JoinSet::new();
        for address in &self.host {
            let listener = Listener::bind(address, acceptor.clone()).await;
            listeners.spawn(
                listener
                    .with_context(|| format!("could not listen on {address}"))?
                    .serve(Arc::clone(&endpoint)),
            );
            tracing::info!(%address, "listening");
        }
        listeners.join_all().await;
        Ok(())
    }

    fn settings(&self) -> Result<Settings> {
        let mut settings = Settings::default();
        settings.set("strategy", &self.strategy).map_err(Error::msg).context("--strategy")?;
        for option in &self.cluster_opt {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let outcome = settings.set(name.trim_start_matches("swarm."), value);
            outcome.map_err(Error::msg).with_context(|| format!("--cluster-opt {option}"))?;
        }
        Ok(settings)
    }
}
