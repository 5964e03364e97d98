//! Asks other machines' daemons whether this machine was removed. The store cannot answer that, because it rejects a
//! revoked certificate without giving a reason.

use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt as _;
use tokio::time::Instant;

use crate::api::peer::PeerRequest;
use crate::api::{Api, is_removal_notice};
use crate::config::Config;

const LIMIT: Duration = Duration::from_secs(3);
/// The minimum time between two queries.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// The fleetd daemons on the machines that host the store.
pub struct Neighbours {
    api: Api,
    addresses: Vec<String>,
    asked: Option<Instant>,
}

impl Neighbours {
    /// Finds the neighbours in the configuration. Returns `None` if there is no TLS to authenticate them.
    pub(crate) fn of(config: &Config, api: &Api) -> Option<Self> {
        let port = config.listen.iter().find(|it| !it.starts_with('/'))?.rsplit_once(':')?.1;
        let host = |url: &String| {
            let (_, rest) = url.split_once("://")?;
            let (host, _) = rest.trim_end_matches('/').rsplit_once(':')?;
            (!["127.0.0.1", "localhost", "[::1]"].contains(&host)).then(|| format!("{host}:{port}"))
        };
        let addresses: Vec<String> = config.etcd_servers.iter().filter_map(host).collect();
        (!addresses.is_empty()).then(|| Self { api: api.clone(), addresses, asked: None })
    }

    /// Returns whether a neighbour reports this machine as removed. If the last query was too recent, returns false
    /// without asking again.
    pub(crate) async fn say_removed(&mut self) -> bool {
        if self.asked.is_some_and(|asked| asked.elapsed() < QUERY_INTERVAL) {
            return false;
        }
        self.asked = Some(Instant::now());
        let asked = async {
            for address in &self.addresses {
                if self.says_removed(address).await {
                    return true;
                }
            }
            false
        };
        tokio::time::timeout(LIMIT, asked).await.unwrap_or(false)
    }

    async fn says_removed(&self, address: &str) -> bool {
        let Some(identity) = self.api.identity() else { return false };
        let asked = PeerRequest::get(address, "/fleet/v1/machines").send(identity).await;
        let Ok((StatusCode::FORBIDDEN, body)) = asked else { return false };
        let Ok(body) = body.collect().await;
        is_removal_notice(&String::from_utf8_lossy(&body.to_bytes()))
    }
}
