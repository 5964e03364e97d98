//! Maintains the managers' membership in the store. A manager is identified by its machine id and the address of its
//! fleetd. `cluster_core::members` decides on the changes. Every call can be retried after a failure.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use cluster_core::Kind;
use cluster_core::members::{self, Change};
use kv_client::pb::cluster_client::ClusterClient;
use kv_client::pb::{
    Member, MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
};
use kv_client::{Client, Error};

use crate::cluster::Cluster;
use crate::hosted::own_address;
use crate::kvd::Ports;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The URL of a member at this address.
#[must_use]
pub fn url(address: SocketAddr) -> String {
    format!("https://{address}")
}

/// Where a manager's member listens.
#[must_use]
pub fn ports(id: &str, address: SocketAddr) -> Ports {
    if crate::is_standalone(id) {
        Ports { clients: address, peers: address }
    } else {
        crate::hosted::ports(address.ip())
    }
}

/// Where the voting members serve clients.
pub(crate) async fn addresses(client: &Client) -> Result<Vec<SocketAddr>> {
    let address = |member: &Member| member.client_ur_ls.first()?.strip_prefix("https://")?.parse().ok();
    Ok(client.members().await?.iter().filter(|it| !it.is_learner).filter_map(address).collect())
}

/// Adds a node without data to the store as a learner, replacing any former member at the node's address. Returns the
/// value for the node's `--initial-cluster` flag.
pub async fn add(client: &Client, id: &str, address: SocketAddr) -> Result<String> {
    let peer = ports(id, address).peers;
    let claims = Cluster(client.clone()).claims().await?;
    let all = convert(&client.members().await?);
    apply(client, members::add_beside_claims(&all, &claims, id, &url(peer))).await?;
    initial_cluster(client, id, peer).await
}

/// The `--initial-cluster` of a member with this name and peer address.
pub async fn initial_cluster(client: &Client, name: &str, peer: SocketAddr) -> Result<String> {
    let mut initial = vec![format!("{name}={}", url(peer))];
    for member in client.members().await?.iter().filter(|it| !it.peer_ur_ls.contains(&url(peer))) {
        initial.extend(member.peer_ur_ls.iter().map(|url| format!("{:x}={url}", member.id)));
    }
    Ok(initial.join(","))
}

/// Promotes a node's store member from learner to voter. Returns false if the node has no member.
pub async fn promote(client: &Client, id: &str, address: SocketAddr) -> Result<bool> {
    let Some(member) = observe(client, id, address).await? else { return Ok(false) };
    apply(client, members::promote(std::slice::from_ref(&member), member.id)).await.map(|()| true)
}

/// Tells the other members where a standalone node's member is now, if it has moved.
pub async fn relocate(client: &Client, id: &str, address: SocketAddr) -> Result<()> {
    let all = convert(&client.members().await?);
    let Some(member) = members::find(&all, Kind::Standalone, id, &url(address)) else { return Ok(()) };
    apply(client, members::relocate(&all, member.id, &url(address))).await
}

/// Records that a member belongs to a hosted machine, and moves the member to that machine's address.
pub async fn claim(client: &Client, id: &str, address: SocketAddr, member: u64) -> Result<()> {
    // A full store refuses this, and the next pass repeats it.
    if let Err(error) = Cluster(client.clone()).claim(id, member).await {
        tracing::debug!(%error, "could not claim this machine's member of the store");
    }
    let all = convert(&client.members().await?);
    // A URL that an administrator has set stays until the machine moves.
    if !own_address::has_moved() && !all.iter().any(|it| it.id == member && it.is_displaced()) {
        return Ok(());
    }
    apply(client, members::relocate(&all, member, &url(ports(id, address).peers))).await
}

/// Removes a node's member, if it has one.
pub async fn remove(client: &Client, id: &str, address: SocketAddr) -> Result<()> {
    let removal = find(client, id, address).await?.map(|member| Change::Remove(member.id));
    apply(client, Vec::from_iter(removal)).await
}

/// Finds a node's member. Once started, a standalone node's member is named after the node id.
pub async fn find(client: &Client, id: &str, address: SocketAddr) -> Result<Option<Member>> {
    let kind = if crate::is_standalone(id) { Kind::Standalone } else { Kind::Hosted };
    let all = client.members().await?;
    let claims = Cluster(client.clone()).claims().await?;
    let found = members::find_by_claims(&convert(&all), &claims, kind, id, &url(ports(id, address).peers));
    Ok(all.into_iter().find(|member| Some(member.id) == found))
}

/// Returns the result of [`find`] as a `cluster_core` member.
pub async fn observe(client: &Client, id: &str, address: SocketAddr) -> Result<Option<members::Member>> {
    Ok(convert(find(client, id, address).await?.as_slice()).pop())
}

/// Applies the changes that `plan` computes from the present members.
pub async fn change(client: &Client, plan: impl FnOnce(&[members::Member]) -> Vec<Change>) -> Result<()> {
    let changes = plan(&convert(&client.members().await?));
    apply(client, changes).await
}

fn convert(all: &[Member]) -> Vec<members::Member> {
    all.iter()
        .map(|it| members::Member::new(it.id, it.name.clone(), it.peer_ur_ls.clone(), it.is_learner))
        .collect()
}

async fn apply(client: &Client, changes: Vec<Change>) -> Result<()> {
    for change in changes {
        match change {
            Change::AddLearner(url) => {
                let request = MemberAddRequest { peer_ur_ls: vec![url], is_learner: true };
                bounded(ClusterClient::new(client.reach().await?).member_add(request)).await?;
            }
            Change::Promote(id) => {
                bounded(ClusterClient::new(client.channel()).member_promote(MemberPromoteRequest { id }))
                    .await?;
            }
            Change::Remove(id) => {
                let request = MemberRemoveRequest { id };
                bounded(ClusterClient::new(client.reach().await?).member_remove(request)).await?;
            }
            Change::Update(id, url) => {
                let request = MemberUpdateRequest { id, peer_ur_ls: vec![url] };
                bounded(ClusterClient::new(client.reach().await?).member_update(request)).await?;
            }
            other => bail!("could not change the members of the store: {other:?} is not supported"),
        }
    }
    Ok(())
}

async fn bounded<T, E: Into<Error>>(call: impl Future<Output = Result<T, E>>) -> Result<()> {
    let outcome = tokio::time::timeout(TIMEOUT, call).await.map_err(|_| Error::Timeout(TIMEOUT));
    outcome
        .and_then(|it| it.map(drop).map_err(Into::into))
        .context("could not change the members of the store")
}
