//! Determines which cluster a member belongs to and which member ID it has.
//!
//! Initial members derive all IDs from the peer URLs and the token, as etcd does, so they agree without communicating.
//! A member that joins an existing cluster queries the other members, which know it from `member add`. The resulting
//! identity is stored and is authoritative from then on.
//!
//! A member without data may participate only if the other members confirm that it has never participated before (see
//! `peers`). Without that check, two wiped members of three would form a quorum with no data.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use futures_util::future::BoxFuture;
use kv_config::{Config, ConfigError, parse_cluster, role::identity_file};
use kv_raft::Peer;
use replace_file::Durability;
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

mod aliases;
pub mod dial;
mod discover;
mod join;
pub mod peers;
mod srv;

/// Why a member could not determine its identity.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error("could not use `{}`", .path.display())]
    Identity {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot fetch cluster info from peer urls: no member of {0} answered")]
    NobodyAnswers(String),
    #[error(
        "error validating peerURLs {0}: this member is not in the existing cluster; `member add` it first"
    )]
    NotAMember(String),
    #[error(
        "member {id:x} has already been bootstrapped, and its data is gone. \
         Do this on another member: `etcdctl member remove {id:x}`, then `etcdctl member add NAME --peer-urls={urls}`. \
         Then start this one with an empty data directory and --initial-cluster-state=existing"
    )]
    Bootstrapped { id: u64, urls: String },
    #[error(
        "member {id:x} was removed from the cluster. Add it again on another member, \
         `etcdctl member add NAME --peer-urls={urls}`, and start it with --initial-cluster-state=existing"
    )]
    Removed { id: u64, urls: String },
    #[error(
        "the member with the peer URLs {0} was added to a cluster that exists: start it with --initial-cluster-state=existing"
    )]
    AddedLater(String),
    #[error("discovery at {url} failed: {reason}")]
    Discovery { url: String, reason: String },
    #[error("discovery by the SRV records of {domain} failed: {reason}")]
    Records { domain: String, reason: String },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("could not set up calls to other members")]
    Wire(#[source] kv_client::ConfigError),
}

impl BootstrapError {
    /// Returns whether the cluster was already full when this member registered with the discovery service.
    pub fn is_cluster_full(&self) -> bool {
        matches!(self, Self::Discovery { reason, .. } if reason == discover::FULL)
    }
}

/// The identity of a member and of its cluster.
#[derive(Clone)]
#[non_exhaustive]
pub struct Identity {
    pub cluster_id: u64,
    pub member_id: u64,
    /// The initial members of the cluster. Empty if this member joined an existing cluster.
    pub initial_members: BTreeMap<u64, Peer>,
    /// Whether the other members have just confirmed that this member was added and has never participated.
    pub joined: bool,
    /// Whether the identity is stored on disk.
    pub(crate) kept: bool,
}

#[derive(Serialize, Deserialize)]
struct Written {
    cluster_id: u64,
    member_id: u64,
    #[serde(rename = "founders")]
    initial_members: BTreeMap<u64, Peer>,
}

/// Determines this member's identity. `is_new` means that its log is empty.
pub fn identify<'a>(
    config: &'a Config,
    dir: &'a Path,
    is_new: bool,
) -> BoxFuture<'a, Result<Identity, BootstrapError>> {
    Box::pin(async move {
        let path = identity_file(dir);
        let failed = |source| BootstrapError::Identity { path: path.clone(), source };
        match std::fs::read(&path) {
            Ok(text) => {
                // The process that wrote the file may have ended before it synced the directory.
                std::fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)?;
                let Written { cluster_id, member_id, initial_members } =
                    serde_json::from_slice(&text).map_err(|error| failed(error.into()))?;
                return Ok(Identity { cluster_id, member_id, initial_members, joined: false, kept: true });
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
        if let Some(domain) = &config.discovery_srv {
            let (cluster, ours) = srv::cluster(config, domain).await?;
            if config.existing {
                let mut config = config.clone();
                config.initial_cluster = cluster;
                return join::fetch_identity(&config, is_new).await;
            }
            return Ok(initial_identity(&ours, &cluster, &config.token));
        }
        if config.existing {
            return join::fetch_identity(config, is_new).await;
        }
        Ok(match discover::cluster(config, discover::Role::Member { is_new }).await? {
            Some((members, token)) => {
                initial_identity(&config.advertise_peer, &parse_cluster(&members)?, &token)
            }
            None => {
                initial_identity(aliases::as_listed(config).await?, &config.initial_cluster, &config.token)
            }
        })
    })
}

/// Returns the peer URLs of the cluster that the flags specify. This function is for a process that is not a member of
/// that cluster.
pub async fn peer_urls(config: &Config) -> Result<Vec<String>, BootstrapError> {
    let cluster = match (&config.discovery_srv, discover::cluster(config, discover::Role::Proxy).await?) {
        (Some(domain), _) => srv::records(config, domain).await?.0,
        (None, Some((members, _))) => parse_cluster(&members)?,
        (None, None) => config.initial_cluster.clone(),
    };
    Ok(cluster.into_values().flatten().collect())
}

/// Stores the member's identity. From then on the member participates in the cluster.
pub fn keep(identity: &Identity, dir: &Path) -> Result<(), BootstrapError> {
    if identity.kept {
        return Ok(());
    }
    let path = identity_file(dir);
    let failed = |source| BootstrapError::Identity { path: path.clone(), source };
    let Identity { cluster_id, member_id, initial_members, .. } = identity.clone();
    let written = serde_json::to_vec_pretty(&Written { cluster_id, member_id, initial_members });
    write(&path, &written.map_err(|error| failed(error.into()))?).map_err(failed)
}

fn initial_identity(ours: &[String], cluster: &BTreeMap<String, Vec<String>>, token: &str) -> Identity {
    let peers: Vec<Peer> =
        cluster.iter().map(|(name, urls)| Peer { name: name.clone(), urls: urls.clone() }).collect();
    let initial_members: BTreeMap<u64, Peer> =
        peers.into_iter().map(|peer| (member_id(&peer.urls, token, None), peer)).collect();
    let mut hash = Sha1::new();
    initial_members.keys().for_each(|id| hash.update(id.to_be_bytes()));
    let cluster_id = first_eight(hash);
    let member_id = member_id(ours, token, None);
    Identity { cluster_id, member_id, initial_members, joined: false, kept: false }
}

/// Computes a member ID with etcd's formula, so the default flags give the familiar `8e9e05c52164694d`. `joined` is a
/// nonce for a member that is added to a running cluster. If a member is added again with the same URLs, the nonce
/// gives it a new ID. This matters because a member with an empty disk must never reuse an ID.
pub fn member_id(urls: &[String], token: &str, joined: Option<u64>) -> u64 {
    let mut urls = urls.to_vec();
    urls.sort();
    let mut hash = Sha1::new();
    urls.iter().for_each(|url| hash.update(url));
    hash.update(token);
    if let Some(nonce) = joined {
        hash.update(nonce.to_string());
    }
    first_eight(hash)
}

fn first_eight(hash: Sha1) -> u64 {
    let digest = hash.finalize();
    // No member has the id 0.
    u64::from_be_bytes(digest[..8].try_into().expect("eight of twenty bytes")).max(1)
}

/// Writes a file atomically and durably.
pub fn write(path: &Path, text: &[u8]) -> io::Result<()> {
    replace_file::replace(path, text, 0o666, Durability::Synced)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The IDs match those of an etcd that is started without flags, which users recognise.
    #[test]
    fn members_and_clusters_have_etcds_ids() {
        let urls = ["http://localhost:2380".to_owned()];
        let member = member_id(&urls, "etcd-cluster", None);
        let mut hash = Sha1::new();
        hash.update(member.to_be_bytes());
        assert_eq!((member, first_eight(hash)), (0x8e9e_05c5_2164_694d, 0xcdf8_1819_4e3a_8c32));
        assert_ne!(member_id(&urls, "etcd-cluster", Some(1)), member);
    }
}
