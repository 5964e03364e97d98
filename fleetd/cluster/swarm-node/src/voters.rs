//! Managers as members of the store, given by machine id and the address of their fleetd. `cluster_core::members`
//! decides on the changes. Every call can be repeated after a failure.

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

/// Adds a node without data as a learner, in place of any former member at its address. Returns its
/// `--initial-cluster`.
pub async fn add(client: &Client, id: &str, address: SocketAddr) -> Result<String> {
    let peer = ports(id, address).peers;
    apply(client, members::add_node(&convert(&client.members().await?), &url(peer))).await?;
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

/// Lets a learner vote. Returns whether the node is a member at all.
pub async fn promote(client: &Client, id: &str, address: SocketAddr) -> Result<bool> {
    let Some(member) = observe(client, id, address).await? else { return Ok(false) };
    apply(client, members::promote(std::slice::from_ref(&member), member.id)).await.map(|()| true)
}

/// Tells the other members where a standalone node's member is now, if it has moved.
pub async fn relocate(client: &Client, id: &str, address: SocketAddr) -> Result<()> {
    let Some(member) = observe(client, id, address).await?.filter(|it| !it.is_at(&url(address))) else {
        return Ok(());
    };
    let request = MemberUpdateRequest { id: member.id, peer_ur_ls: vec![url(address)] };
    bounded(ClusterClient::new(client.reach().await?).member_update(request)).await
}

/// Removes a node's member, if it has one.
pub async fn remove(client: &Client, id: &str, address: SocketAddr) -> Result<()> {
    let removal = find(client, id, address).await?.map(|member| Change::Remove(member.id));
    apply(client, Vec::from_iter(removal)).await
}

/// A node's member. That of a standalone node is named by its id, once it has started.
pub async fn find(client: &Client, id: &str, address: SocketAddr) -> Result<Option<Member>> {
    let kind = if crate::is_standalone(id) { Kind::Standalone } else { Kind::Hosted };
    let all = client.members().await?;
    let found = members::find(&convert(&all), kind, id, &url(ports(id, address).peers)).map(|it| it.id);
    Ok(all.into_iter().find(|member| Some(member.id) == found))
}

/// As [`find`], in the terms of `cluster_core`.
pub async fn observe(client: &Client, id: &str, address: SocketAddr) -> Result<Option<members::Member>> {
    Ok(convert(find(client, id, address).await?.as_slice()).pop())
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
