//! Asks other machines' daemons whether this machine was removed. The store cannot answer that, because it rejects a
//! revoked certificate without giving a reason.

use std::time::Duration;

use backoff::Backoff;
use http::StatusCode;
use http_body_util::BodyExt as _;
use tokio::time::Instant;

use crate::api::peer::PeerRequest;
use crate::api::{Api, is_removal_notice};
use crate::config::Config;

const LIMIT: Duration = Duration::from_secs(3);
/// The pauses between the queries of one outage. Each query costs a TLS handshake with every neighbour.
const PAUSES: Backoff = Backoff::from_millis(10_000, 40_000);
/// A query that comes this much later than it was allowed belongs to another outage.
const QUIET: Duration = Duration::from_secs(30);

/// The fleetd daemons on the machines that host the store.
pub struct Neighbours {
    api: Api,
    addresses: Vec<String>,
    pauses: Backoff,
    next_query: Instant,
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
        (!addresses.is_empty()).then(|| Self {
            api: api.clone(),
            addresses,
            pauses: PAUSES,
            next_query: Instant::now(),
        })
    }

    /// Returns whether a neighbour reports this machine as removed. If the last query was too recent, returns false
    /// without asking again.
    pub(crate) async fn say_removed(&mut self) -> bool {
        if Instant::now() < self.next_query {
            return false;
        }
        if self.next_query.elapsed() > QUIET {
            self.pauses.reset();
        }
        self.next_query = Instant::now() + self.pauses.pause();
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
