//! Advertises proxies instead of members. Otherwise a client would bypass the proxy after refreshing its endpoints from
//! `member list`.
//!
//! With `--resolver-prefix`, each proxy registers under a leased key in the format of etcd's gRPC resolver, and also
//! lists all other registered proxies.

use std::{sync::Arc, time::Duration};

use kv_api::etcdserverpb::{Member, MemberListResponse};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{
    Args, Members, ProxyError,
    messages::{Edit, edit},
};

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Registration {
    members: Arc<Members>,
    own: Endpoint,
    prefix: Option<String>,
    ttl: Duration,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Endpoint {
    op: u8,
    addr: String,
    /// The [`Metadata`], encoded as a nested JSON string.
    metadata: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Metadata {
    name: String,
}

impl Registration {
    /// Creates the registration, or returns `None` if clients should see the real members.
    pub(super) fn new(args: &Args, members: &Arc<Members>) -> Result<Option<Self>, ProxyError> {
        let prefix = (!args.resolver_prefix.is_empty())
            .then(|| format!("{}{}/", args.namespace, args.resolver_prefix));
        if prefix.is_some() != (args.resolver_ttl > 0) {
            return Err("--resolver-prefix and --resolver-ttl must both be given, or neither".into());
        }
        let addr = match args.advertise_client_url.as_deref() {
            Some("") if prefix.is_some() => {
                return Err("--resolver-prefix needs an --advertise-client-url".into());
            }
            Some("") => return Ok(None),
            None if prefix.is_none() && args.namespace.is_empty() => return Ok(None),
            given => given.unwrap_or(&args.listen_addr).to_owned(),
        };
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned();
        let own = Endpoint { op: 0, addr, metadata: serde_json::to_string(&Metadata { name })? };
        Ok(Some(Self {
            members: members.clone(),
            own,
            prefix,
            ttl: Duration::from_secs(args.resolver_ttl.into()),
        }))
    }

    /// Keeps this proxy registered for as long as it runs.
    pub(super) async fn keep(&self) {
        let Some(prefix) = &self.prefix else { return };
        loop {
            if let Err(error) = self.register(prefix).await {
                tracing::warn!(%error, "the proxy is not registered, retrying");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn register(&self, prefix: &str) -> Result<(), ProxyError> {
        let client = self.members.client();
        let lease = client.lease(self.ttl).await?;
        let key = format!("{prefix}{}", self.own.addr);
        let value = serde_json::to_vec(&self.own)?;
        client.put_leased(key, value, lease.id()).await?;
        Err(lease.lost().await.into())
    }

    /// Returns the edit that replaces the members in a `MemberList` response with the proxies.
    pub(super) async fn member_list(&self) -> Result<Edit, Status> {
        let endpoints = match &self.prefix {
            None => vec![self.own.clone()],
            Some(prefix) => {
                let range = self
                    .members
                    .client()
                    .get_prefix(prefix.clone())
                    .await
                    .map_err(|error| Status::unavailable(error.to_string()))?;
                range.kvs.iter().filter_map(|pair| serde_json::from_slice(&pair.value).ok()).collect()
            }
        };
        let member = |endpoint: &Endpoint| Member {
            name: serde_json::from_str::<Metadata>(&endpoint.metadata).unwrap_or_default().name,
            client_ur_ls: vec![endpoint.addr.clone()],
            ..Member::default()
        };
        Ok(edit(move |list: &mut MemberListResponse| list.members = endpoints.iter().map(member).collect()))
    }
}
