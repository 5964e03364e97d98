//! Queries the other members about this member. Only they can tell whether an empty disk belongs to a new member or to
//! a member whose disk was replaced.
//!
//! A member that restarts without its log would vote as if it had never acknowledged a write, so a quorum that includes
//! it could lose acknowledged writes. A member without a log therefore does not participate until the other members
//! confirm that it is new.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use kv_config::Config;
use kv_core::View;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::{BootstrapError, Identity};
use crate::dial;

/// The initial timeout for one member's reply.
const LIMIT: Duration = Duration::from_secs(1);
const LONGEST_LIMIT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long to wait for all other members. After that a quorum suffices, since a member may be gone permanently.
const WAIT_FOR_ALL: Duration = Duration::from_secs(3);
/// The interval between log messages about members that do not respond.
const REMIND: Duration = Duration::from_secs(30);

/// The member list that one member reports. It is empty until the cluster has formed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    pub(crate) cluster_id: u64,
    pub members: Vec<Listed>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Listed {
    pub id: u64,
    #[serde(rename = "peerURLs", default)]
    pub peer_urls: Vec<String>,
    /// The client URLs, which a member publishes once it participates.
    #[serde(rename = "clientURLs", default)]
    pub client_urls: Vec<String>,
}

impl Listed {
    pub fn has_started(&self) -> bool {
        !self.client_urls.is_empty()
    }
}

/// Fetches the member list from all members concurrently. Returns one list for each member that responds at any of its
/// URLs.
///
/// The timeout grows with the time that the caller has already `waited`. With a fixed short timeout, a slow machine
/// would keep starting handshakes that time out before they finish.
pub(crate) async fn listings(
    members: &[Vec<String>],
    client: &kv_client::Config,
    waited: Duration,
) -> Vec<Listing> {
    let limit = (waited / 2).clamp(LIMIT, LONGEST_LIMIT);
    let client = &kv_client::Config { connect_timeout: limit, ..client.clone() };
    let answers = join_all(members.iter().map(|urls| first_listing_within(urls, client, limit)));
    answers.await.into_iter().flatten().collect()
}

/// Returns the member list from the first of these peer URLs that responds.
pub async fn first_listing(urls: &[String], client: &kv_client::Config) -> Option<Listing> {
    first_listing_within(urls, client, LIMIT).await
}

async fn first_listing_within(
    urls: &[String],
    client: &kv_client::Config,
    limit: Duration,
) -> Option<Listing> {
    for url in urls {
        if let Some(listing) = listing(url, client, limit).await {
            return Some(listing);
        }
    }
    None
}

async fn listing(url: &str, client: &kv_client::Config, limit: Duration) -> Option<Listing> {
    let (headers, text) = dial::get(&format!("{url}/members"), client, limit).await.ok()?;
    let cluster_id = headers.get("x-etcd-cluster-id")?.to_str().ok()?;
    Some(Listing {
        cluster_id: u64::from_str_radix(cluster_id, 16).ok()?,
        members: serde_json::from_str(&text).ok()?,
    })
}

/// Returns the other members' URLs from the stored state, or from the initial cluster if there is no state.
pub fn others(config: &Config, identity: &Identity, view: &View) -> Vec<Vec<String>> {
    let members = view.members().unwrap_or_default();
    // The cluster may know this member by an alias.
    let mut own = config.advertise_peer.clone();
    own.extend(members.iter().filter(|it| it.id == identity.member_id).flat_map(|it| it.peer_ur_ls.clone()));
    own.extend(identity.initial_members.get(&identity.member_id).into_iter().flat_map(|it| it.urls.clone()));
    let stored: Vec<Vec<String>> = members.into_iter().map(|member| member.peer_ur_ls).collect();
    let initial_members =
        || identity.initial_members.values().map(|peer| peer.urls.clone()).collect::<Vec<_>>();
    let listed = || config.initial_cluster.values().cloned().collect();
    let all = [stored, initial_members()].into_iter().find(|known| !known.is_empty()).unwrap_or_else(listed);
    let is_other = |urls: &Vec<String>| !urls.iter().any(|url| own.contains(url));
    let by_http = |urls: Vec<String>| urls.into_iter().filter(|url| url.starts_with("http")).collect();
    all.into_iter().filter(is_other).map(by_http).filter(|urls: &Vec<String>| !urls.is_empty()).collect()
}

/// Asks the other members whether a member with this identity is new. Returns `Ok(false)` if too few of them have
/// answered yet.
pub async fn is_new(
    config: &Config,
    identity: &Identity,
    others: &[Vec<String>],
    waited: Duration,
) -> Result<bool, BootstrapError> {
    if others.is_empty() {
        return Ok(true);
    }
    let client = dial::to_peers(config).map_err(BootstrapError::Wire)?;
    let mut answered = 0;
    for listing in listings(others, &client, waited).await {
        if listing.cluster_id == identity.cluster_id {
            check_listing(identity, &config.advertise_peer, &listing)?;
            answered += 1;
        } else {
            let theirs = format!("{:x}", listing.cluster_id);
            tracing::warn!(theirs, "a peer URL of --initial-cluster leads to a member of another cluster");
        }
    }
    let is_quorum = answered + 1 > others.len().div_ceil(2);
    Ok(answered == others.len() || is_quorum && waited >= WAIT_FOR_ALL)
}

/// Logs the error for each member URL that does not answer. The error matters because the member may be running, but
/// rejecting this member's certificate.
async fn report_silent(config: &Config, others: &[Vec<String>]) -> Result<(), BootstrapError> {
    let client = &dial::to_peers(config).map_err(BootstrapError::Wire)?;
    let ask = |url| async move { dial::get(&format!("{url}/members"), client, LIMIT).await.err() };
    for error in join_all(others.iter().flatten().map(ask)).await.into_iter().flatten() {
        tracing::warn!(error, "waiting for the other members of --initial-cluster: too few of them answer");
    }
    Ok(())
}

/// Waits until enough of the others have confirmed that this member is new.
pub async fn confirm(
    config: &Config,
    identity: &Identity,
    others: &[Vec<String>],
) -> Result<(), BootstrapError> {
    let began = Instant::now();
    let mut next_report = began + WAIT_FOR_ALL;
    while !is_new(config, identity, others, began.elapsed()).await? {
        if Instant::now() >= next_report {
            next_report = Instant::now() + REMIND;
            report_silent(config, others).await?;
        }
        sleep(RETRY_DELAY).await;
    }
    Ok(())
}

/// Checks that a member list allows this member to start as a new member.
fn check_listing(identity: &Identity, urls: &[String], listing: &Listing) -> Result<(), BootstrapError> {
    let id = identity.member_id;
    if listing.members.is_empty() {
        return Ok(());
    }
    match listing.members.iter().find(|member| member.id == id) {
        Some(member) if member.has_started() => {
            Err(BootstrapError::Bootstrapped { id, urls: urls.join(",") })
        }
        Some(_) => Ok(()),
        None if listing
            .members
            .iter()
            .any(|member| member.peer_urls.iter().any(|url| urls.contains(url))) =>
        {
            Err(BootstrapError::AddedLater(urls.join(",")))
        }
        None => Err(BootstrapError::Removed { id, urls: urls.join(",") }),
    }
}

/// Finds the newly added member that has the peer URLs `urls`, and returns its cluster ID and member ID. Returns
/// `Ok(None)` if the other members' lists do not agree yet. Fails if the added member has participated before.
pub(crate) fn added(listings: &[Listing], urls: &[String]) -> Result<Option<(u64, u64)>, BootstrapError> {
    let mut ids = BTreeMap::<(u64, u64), bool>::new();
    for listing in listings {
        let ours =
            listing.members.iter().find(|member| member.peer_urls.iter().any(|url| urls.contains(url)));
        let Some(ours) = ours else { continue };
        *ids.entry((listing.cluster_id, ours.id)).or_default() |= ours.has_started();
    }
    match ids.pop_first() {
        Some(((_, id), true)) if ids.is_empty() => {
            Err(BootstrapError::Bootstrapped { id, urls: urls.join(",") })
        }
        Some((ours, false)) if ids.is_empty() => Ok(Some(ours)),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use kv_raft::Peer;

    use super::*;

    fn urls(url: &str) -> Vec<String> {
        vec![url.to_owned()]
    }

    fn listing(members: &[(u64, &str, bool)]) -> Listing {
        let members = members.iter().map(|(id, url, started)| Listed {
            id: *id,
            peer_urls: urls(url),
            client_urls: if *started { urls("http://client") } else { Vec::new() },
        });
        Listing { cluster_id: 9, members: members.collect() }
    }

    #[tokio::test]
    async fn a_slow_member_is_heard_by_a_caller_that_has_waited() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let members = [urls(&format!("http://{}", listener.local_addr().expect("bound")))];
        let member = async {
            let (mut stream, _) = listener.accept().await.expect("a caller");
            assert!(stream.read(&mut [0; 1024]).await.expect("a request") > 0);
            sleep(LIMIT * 3 / 2).await;
            let answer = b"HTTP/1.1 200 OK\r\nx-etcd-cluster-id: 9\r\ncontent-length: 2\r\n\r\n[]";
            stream.write_all(answer).await.expect("the caller waits");
        };
        let client = kv_client::Config::new::<String>([]);
        let (heard, ()) = tokio::join!(listings(&members, &client, Duration::from_secs(20)), member);
        assert_eq!(heard, [listing(&[])]);
    }

    #[test]
    fn only_a_new_member_may_bootstrap() {
        let initial_members = [(1, "http://a:1"), (2, "http://b:1")];
        let initial_members =
            initial_members.map(|(id, url)| (id, Peer { name: String::new(), urls: urls(url) })).into();
        let identity = Identity { cluster_id: 9, member_id: 1, initial_members, joined: false, kept: false };
        let check_listing =
            |members: &[(u64, &str, bool)]| check_listing(&identity, &urls("http://a:1"), &listing(members));
        assert!(check_listing(&[]).is_ok(), "no cluster yet");
        assert!(
            check_listing(&[(1, "http://a:1", false), (2, "http://b:1", true)]).is_ok(),
            "the others were faster"
        );
        let wiped =
            check_listing(&[(1, "http://a:1", true), (2, "http://b:1", true)]).expect_err("it lost its disk");
        assert!(wiped.to_string().starts_with("member 1 has already been bootstrapped"), "{wiped}");
        assert!(matches!(
            check_listing(&[(2, "http://b:1", true)]),
            Err(BootstrapError::Removed { id: 1, .. })
        ));
        let added = check_listing(&[(7, "http://a:1", false), (2, "http://b:1", true)]);
        assert!(matches!(added, Err(BootstrapError::AddedLater(_))));
    }

    #[test]
    fn an_added_member_gets_its_id_unless_it_ran_before() {
        let ours = urls("http://c:1");
        let find = |listings: &[Listing]| added(listings, &ours);
        let old = listing(&[(3, "http://c:1", true)]);
        let new = listing(&[(4, "http://c:1", false)]);
        assert_eq!(find(&[new.clone(), new.clone()]).expect("new"), Some((9, 4)));
        assert_eq!(find(&[new, old.clone()]).expect("one of them is behind"), None);
        assert!(matches!(find(&[old.clone(), old]), Err(BootstrapError::Bootstrapped { id: 3, .. })));
        assert_eq!(find(&[listing(&[(1, "http://a:1", true)])]).expect("not added"), None);
    }
}
