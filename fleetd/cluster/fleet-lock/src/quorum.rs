//! Checks whether the store keeps its quorum while a machine is down.

use std::time::Duration;

use futures_util::future::join_all;
use kv_client::{Client, Config, pb};

use crate::error::Error;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that the store keeps its quorum if the machine at `address` restarts while the machines in `restarting` are
/// down. A machine without a voting member always passes. So does the store's only voter, since waiting would not help.
/// If the key `consent` exists, one of two voters passes while the other serves.
pub(crate) async fn check(
    client: &Client,
    address: &str,
    restarting: &[&str],
    consent: String,
) -> Result<(), Error> {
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
    let may_pause = voters.len() == 2 && client.get(consent).await?.is_some();
    decide(voters.len(), left, may_pause)
}

/// Decides on a restart during which `left` voters would serve.
fn decide(voters: usize, left: usize, may_pause: bool) -> Result<(), Error> {
    let needed = cluster_core::quorum::majority(voters);
    let is_only_one_away = left + 1 == voters;
    if left >= needed || may_pause && is_only_one_away {
        Ok(())
    } else {
        Err(Error::Quorum { left, needed, voters })
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_two_voters_restarts_only_with_consent_and_while_the_other_serves() {
        for (voters, left, may_pause, is_allowed) in [
            (2, 1, false, false),
            (2, 1, true, true),
            (2, 0, true, false),
            (3, 2, false, true),
            (3, 1, true, false),
        ] {
            assert_eq!(decide(voters, left, may_pause).is_ok(), is_allowed, "{left} of {voters}");
        }
    }
}
