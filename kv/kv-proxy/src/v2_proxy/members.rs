//! The members that a proxy forwards to. Their peer URLs are saved in etcd's format, in the file `proxy/cluster` of the
//! data directory. A restarted proxy can therefore find the cluster even if all its initial members are gone.

use std::{
    fs, io,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use kv_config::{Config, role::proxy_file};
use kv_server::ServerError;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};

/// The interval between refreshes while any member has not published its client URLs.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Members {
    file: PathBuf,
    client: kv_client::Config,
    failure_wait: Duration,
    known: Mutex<Known>,
}

#[derive(Default, Serialize, Deserialize)]
struct Known {
    #[serde(rename = "PeerURLs")]
    peers: Vec<String>,
    /// Client URLs, and when each last failed.
    #[serde(skip)]
    endpoints: Vec<(String, Option<Instant>)>,
}

impl Members {
    /// Loads the members from the data directory, or else from the flags.
    pub(super) async fn load(config: &Config, client: kv_client::Config) -> Result<Self, ServerError> {
        let file = proxy_file(config);
        let failed = |source| ServerError::DataDir { path: file.clone(), source };
        let known = match fs::read(&file) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| failed(error.into()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Known { peers: kv_bootstrap::peer_urls(config).await?, ..Known::default() }
            }
            Err(error) => return Err(failed(error)),
        };
        fs::create_dir_all(config.data_dir.join("proxy")).map_err(failed)?;
        let failure_wait = Duration::from_millis(config.proxy.proxy_failure_wait);
        Ok(Self { file, client, failure_wait, known: Mutex::new(known) })
    }

    /// Client URLs in the order to try them: those that failed recently come last.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let mut endpoints = self.known().endpoints.clone();
        endpoints.sort_by_cached_key(|(_, failed)| failed.is_some_and(|at| at.elapsed() < self.failure_wait));
        endpoints.into_iter().map(|(url, _)| url).collect()
    }

    pub(super) fn mark_failed(&self, endpoint: &str) {
        if let Some((_, failed)) = self.known().endpoints.iter_mut().find(|(url, _)| url == endpoint) {
            *failed = Some(Instant::now());
        }
    }

    /// Refreshes the list for ever.
    pub(super) async fn follow(&self, interval: Duration) {
        loop {
            let pause = if self.refresh().await { interval } else { RETRY_DELAY };
            tokio::time::sleep(pause.max(RETRY_DELAY / 10)).await;
        }
    }

    /// Refreshes the member list from the cluster. Returns true if the list was fetched and every member in it has
    /// started.
    pub(super) async fn refresh(&self) -> bool {
        let peers = self.known().peers.clone();
        let listing = kv_bootstrap::peers::first_listing(&peers, &self.client).await;
        let Some(members) = listing.map(|listing| listing.members).filter(|members| !members.is_empty())
        else {
            tracing::warn!(peers = peers.join(","), "no member answers the proxy");
            return false;
        };
        let mut urls: Vec<String> = members.iter().flat_map(|member| member.client_urls.clone()).collect();
        urls.shuffle(&mut rand::rng());
        let mut known = self.known();
        known.peers = members.iter().flat_map(|member| member.peer_urls.clone()).collect();
        if (known.peers != peers || !self.file.exists())
            && let Err(error) = self.save(&known)
        {
            tracing::warn!(%error, file = %self.file.display(), "could not save the list of members");
        }
        if known.endpoints.len() != urls.len() {
            tracing::info!(?urls, "httpproxy: endpoints found");
        }
        known.endpoints = urls.into_iter().map(|url| (url, None)).collect();
        members.iter().all(|member| member.has_started())
    }

    fn save(&self, known: &Known) -> io::Result<()> {
        kv_bootstrap::write(&self.file, &serde_json::to_vec(known)?)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
