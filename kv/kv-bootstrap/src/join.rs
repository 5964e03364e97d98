//! Joins an existing cluster. This member must already have been added to the cluster, which identifies it by its peer
//! URLs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use kv_config::Config;
use tokio::time::{Instant, sleep};

use super::{
    BootstrapError, Identity,
    peers::{added, listings},
};

/// The maximum time for a membership change to reach all members.
const SETTLED: Duration = Duration::from_secs(2);
/// How long to wait for other members that are still starting.
const TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Fetches this member's identity from the other members. `is_new` means that this member has no data, which is allowed
/// only if it has never participated in the cluster.
pub(super) async fn fetch_identity(config: &Config, is_new: bool) -> Result<Identity, BootstrapError> {
    let client = crate::dial::to_peers(config).map_err(BootstrapError::Wire)?;
    let others: Vec<Vec<String>> = config
        .initial_cluster
        .values()
        .filter(|urls| !urls.iter().any(|url| config.advertise_peer.contains(url)))
        .cloned()
        .collect();
    let began = Instant::now();
    let mut first_answer = None;
    loop {
        let listings = listings(&others, &client, began.elapsed()).await;
        if listings.iter().any(|listing| !listing.members.is_empty()) {
            let settled = first_answer.get_or_insert_with(Instant::now).elapsed() >= SETTLED;
            let members = listings.iter().flat_map(|listing| &listing.members);
            let listed: BTreeSet<_> = members.flat_map(|member| &member.peer_urls).collect();
            let own = match config.advertise_peer.iter().any(|url| listed.contains(url)) {
                true => config.advertise_peer.clone(),
                false => crate::aliases::own(config, listed).await,
            };
            match added(&listings, &own) {
                Ok(Some((cluster_id, member_id))) => {
                    refuse_etcd(&others, &client).await?;
                    return Ok(joined(cluster_id, member_id));
                }
                Err(BootstrapError::Bootstrapped { id, .. }) if !is_new => {
                    return Ok(joined(listings[0].cluster_id, id));
                }
                // Fail only once the member lists have settled, since this member's old entry may have just been
                // removed.
                Err(error) if settled => return Err(error),
                Ok(None) if settled => {
                    return Err(BootstrapError::NotAMember(config.advertise_peer.join(",")));
                }
                Ok(None) | Err(_) => {}
            }
        }
        if began.elapsed() > TIMEOUT {
            let request = others.into_iter().flatten().collect::<Vec<_>>().join(", ");
            return Err(BootstrapError::NobodyAnswers(request));
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Fails if the other members run etcd, which lists members in the same way but uses another replication protocol.
async fn refuse_etcd(others: &[Vec<String>], client: &kv_client::Config) -> Result<(), BootstrapError> {
    let probe = |url: String| async move {
        let (_, text) = crate::dial::get(&format!("{url}/raft/probing"), client, PROBE_TIMEOUT).await.ok()?;
        text.contains(r#""OK":true"#).then_some(url)
    };
    let Some(url) = join_all(others.concat().into_iter().map(probe)).await.into_iter().flatten().next()
    else {
        return Ok(());
    };
    let reason = "that is an etcd, with which kvd cannot share a cluster. Remove this member there, and move the data with \
                  `snapshot save` and `snapshot restore`";
    Err(BootstrapError::Discovery { url, reason: reason.to_owned() })
}

fn joined(cluster_id: u64, member_id: u64) -> Identity {
    Identity { cluster_id, member_id, initial_members: BTreeMap::new(), joined: true, kept: false }
}
