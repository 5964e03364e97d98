//! Checks whether the store keeps its quorum while a machine is down.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::{Client, Config, pb};

use crate::error::Error;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that the store keeps its quorum if the machine at `address` restarts while the machines in `restarting` are
/// down. A machine without a voting member always passes. So does the store's only voter, since waiting would not help.
pub(crate) async fn check(client: &Client, address: &str, restarting: &[&str]) -> Result<(), Error> {
    let mut voters = client.members().await?;
    voters.retain(|member| !member.is_learner);
    if voters.len() == 1 || !voters.iter().any(|member| runs_on(member, address)) {
        return Ok(());
    }
    let stays = |member: &&pb::Member| {
        !runs_on(member, address) && !restarting.iter().any(|away| runs_on(member, away))
    };
    let probes: Vec<_> = voters.iter().filter(stays).map(|member| serves(client, member)).collect();
    let left = join_all(probes).await.into_iter().filter(|serves| *serves).count();
    let needed = cluster_core::quorum::majority(voters.len());
    if left >= needed { Ok(()) } else { Err(Error::Quorum { left, needed, voters: voters.len() }) }
}

/// Fails if the machine at `address` has a voting member that does not serve.
pub(crate) async fn check_member(client: &Client, address: &str) -> Result<(), Error> {
    for member in client.members().await? {
        if !member.is_learner && runs_on(&member, address) && !serves(client, &member).await {
            return Err(Error::Unhealthy("the machine's kv member does not serve"));
        }
    }
    Ok(())
}

fn runs_on(member: &pb::Member, address: &str) -> bool {
    let mut urls = member.peer_ur_ls.iter().filter_map(|url| url.parse::<http::Uri>().ok());
    urls.any(|url| url.host().is_some_and(|host| host.trim_matches(['[', ']']) == address))
}

/// Probes a member with a linearizable read, which succeeds only if the member has a leader and has caught up.
async fn serves(client: &Client, member: &pb::Member) -> bool {
    let config = Config {
        tls: client.tls().cloned(),
        request_timeout: PROBE_TIMEOUT,
        ..Config::new(&member.client_ur_ls)
    };
    let Ok(member) = Client::new(config) else { return false };
    member.get("health").await.is_ok()
}
