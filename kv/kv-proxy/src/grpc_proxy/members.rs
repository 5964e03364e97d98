//! Discovers the members behind a proxy, keeps their list up to date, and chooses the member that receives calls.

use std::{
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use kv_bootstrap::dial;
use kv_client::{Client, Config, Tls, Trust, connect::Channel};
use kv_config::tls::common_name_in;
use tonic::Status;

use super::{Args, ProxyError};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Members {
    config: Config,
    client: RwLock<Client>,
    /// Whether a member must be selected, because none is selected yet or the selected member did not respond.
    is_lost: AtomicBool,
    /// Whether a member must catch up with the cluster before it receives calls.
    is_ordered: bool,
}

impl Members {
    /// Finds the members that the flags name. Fails if the proxy's certificate has a common name, because members would
    /// treat every client of the proxy as the user with that name.
    pub(super) async fn find(args: &Args) -> Result<Self, ProxyError> {
        let own = match (&args.cert, &args.key) {
            (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
            (None, None) => None,
            _ => return Err("--cert and --key must both be given, or neither".into()),
        };
        if let Some((cert, _)) = own
            && let Some(name) = common_name_in(cert)
        {
            return Err(
                format!("cert has non empty Common Name ({name}), given in {}", cert.display()).into()
            );
        }
        let endpoints = match &args.discovery_srv {
            None => args.endpoints.clone(),
            Some(domain) => {
                let name = &args.discovery_srv_name;
                kv_client::resolve::client_urls(domain, name, args.insecure_discovery).await?
            }
        };
        let mut config = Config::new(endpoints);
        let is_https = config.endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
        if is_https || own.is_some() || args.cacert.is_some() || args.insecure_skip_tls_verify {
            let trust = match &args.cacert {
                _ if args.insecure_skip_tls_verify => Trust::Anything,
                Some(ca) => Trust::Ca(ca),
                None => Trust::System,
            };
            config.tls = Some(Tls::new(trust, own)?);
        }
        let client = Client::new(config.clone())?.into();
        let is_ordered = args.experimental_serializable_ordering;
        Ok(Self { config, client, is_lost: AtomicBool::new(true), is_ordered })
    }

    pub(super) fn client(&self) -> Client {
        self.client.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a channel to the member that responded last, or to another responsive member.
    pub(super) async fn channel(&self) -> Result<Channel, Status> {
        let client = self.client();
        if !self.is_lost.load(Ordering::Relaxed) {
            return Ok(client.channel());
        }
        let unavailable = |error: kv_client::Error| Status::unavailable(error.to_string());
        if self.is_ordered {
            // A member answers a linearizable read, even with a refusal, only once it has caught up.
            if let Err(error @ (kv_client::Error::NoEndpoint { .. } | kv_client::Error::Timeout(_))) =
                client.get("_").await
            {
                return Err(unavailable(error));
            }
        } else {
            client.reach_any().await.map_err(unavailable)?;
        }
        self.is_lost.store(false, Ordering::Relaxed);
        Ok(client.channel())
    }

    pub(super) fn mark_lost(&self) {
        self.is_lost.store(true, Ordering::Relaxed);
    }

    /// Refreshes the endpoints at each `interval`, so that they match the client URLs of the cluster's voters.
    pub(super) async fn follow(&self, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            if let Err(error) = self.sync().await {
                tracing::warn!(%error, "could not refresh the endpoints");
            }
        }
    }

    async fn sync(&self) -> Result<(), ProxyError> {
        let client = self.client();
        let voters = client.members().await?.into_iter().filter(|member| !member.is_learner);
        let mut endpoints: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
        endpoints.sort();
        if endpoints != client.endpoints() {
            let client = Client::new(Config { endpoints, ..self.config.clone() })?;
            tracing::info!(endpoints = client.endpoints().join(","), "endpoints refreshed");
            *self.client.write().unwrap_or_else(PoisonError::into_inner) = client;
            self.mark_lost();
        }
        Ok(())
    }

    /// Fetches the metrics of the first member that responds.
    pub(super) async fn metrics(&self) -> Option<String> {
        let scheme = if self.config.tls.is_some() { "https" } else { "http" };
        for endpoint in self.client().endpoints() {
            let base =
                if endpoint.contains("://") { endpoint.clone() } else { format!("{scheme}://{endpoint}") };
            if let Ok((_, text)) = dial::get(&format!("{base}/metrics"), &self.config, RESPONSE_TIMEOUT).await
            {
                return Some(text);
            }
        }
        None
    }
}
