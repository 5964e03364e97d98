//! Polls each member of the store directly, which works even without a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::pb::cluster_client::ClusterClient;
use kv_client::{Client, Config, pb};
use tokio::time::{sleep, timeout};

use super::Collector;
use crate::Cluster;
use crate::observed::Observation;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(3);

/// A member of the store.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct StoreMember {
    pub(crate) listed: pb::Member,
    /// The member's status, or `None` if it does not answer.
    pub(crate) report: Option<MemberReport>,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct MemberReport {
    /// The id of the member's leader, or 0.
    pub(crate) leader: u64,
    pub(crate) bytes: i64,
    pub(crate) errors: Vec<String>,
}

impl Collector {
    pub(super) async fn follow_members(&self, cluster: &Cluster) {
        let store = cluster.registry.client();
        let pinned = |(index, url): (usize, &String)| (url.clone(), store.pinned(index));
        let mut clients: BTreeMap<_, _> = store.endpoints().iter().enumerate().map(pinned).collect();
        let mut listed = Vec::new();
        loop {
            let answers = join_all(clients.values().cloned().map(query).collect::<Vec<_>>()).await;
            let answers: Vec<_> = answers.into_iter().flatten().collect();
            if let Some((_, newest)) = answers.iter().max_by_key(|(status, _)| status.raft_index) {
                listed.clone_from(newest);
            }
            let members: Vec<_> = listed.iter().map(|member| with_report(member, &answers)).collect();
            if !(cluster.is_inside() && add_clients(&mut clients, store, &members)) {
                self.report(Observation::StoreMembers(members)).await;
                sleep(INTERVAL).await;
            }
        }
    }
}

type Answer = (pb::StatusResponse, Vec<pb::Member>);

async fn query(client: Client) -> Option<Answer> {
    let both = async {
        let list =
            ClusterClient::new(client.channel()).member_list(pb::MemberListRequest::default()).await.ok()?;
        Some((client.status().await.ok()?, list.into_inner().members))
    };
    timeout(TIMEOUT, both).await.ok()?
}

fn with_report(member: &pb::Member, answers: &[Answer]) -> StoreMember {
    let own =
        answers.iter().find(|(status, _)| status.header.as_ref().is_some_and(|it| it.member_id == member.id));
    let report =
        own.map(|(it, _)| MemberReport { leader: it.leader, bytes: it.db_size, errors: it.errors.clone() });
    StoreMember { listed: member.clone(), report }
}

/// Adds clients for the store members that joined after this machine's settings were written. Returns whether it added
/// any.
fn add_clients(clients: &mut BTreeMap<String, Client>, store: &Client, members: &[StoreMember]) -> bool {
    let before = clients.len();
    for url in members.iter().filter(|it| it.report.is_none()).flat_map(|it| &it.listed.client_ur_ls) {
        if !clients.contains_key(url) {
            let client = Client::new(Config { tls: store.tls().cloned(), ..Config::new([url]) });
            clients.extend(client.map(|client| (url.clone(), client)));
        }
    }
    clients.len() > before
}
