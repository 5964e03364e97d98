//! Finding the initial members through a discovery service (etcd's protocols on `v2` or `v3` keys) or a file.
//!
//! A member reads the expected cluster size, registers, and polls until that many members have registered. The earliest
//! registrations form the cluster, and later members find it full.

mod v2;
mod v3;

use std::{path::Path, time::Duration};

use kv_client::{Tls, Trust};
use kv_config::{Config, flags::DiscoveryFlags};
use tokio::time::{Instant, sleep};

use super::BootstrapError;

const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The error message for a member that registers after the cluster has reached its size.
pub(super) const FULL: &str = "cluster is full";

/// The operations that both discovery protocols offer. Errors are messages for the user.
trait Service {
    /// Returns the expected cluster size from the key `_config/size`, or `None` if that key is missing.
    async fn size(&self) -> Result<Option<String>, String>;
    async fn members(&self) -> Result<Vec<Registration>, String>;
    async fn register(&self, id: &str, urls: &str) -> Result<(), String>;
}

struct Registration {
    key: String,
    /// The member's peer URLs, as `NAME=URL,…`.
    urls: String,
    created: i64,
}

/// The role in which this process contacts the discovery service.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    /// The caller registers as a member. `is_new` means that its log is empty.
    Member { is_new: bool },
    /// The caller only looks up the members.
    Proxy,
}

/// Returns the initial members as `NAME=URL,…` and the cluster's token, or `None` if no discovery is configured.
pub(crate) async fn cluster(config: &Config, role: Role) -> Result<Option<(String, String)>, BootstrapError> {
    let flags = &config.discovery_service;
    let (url, token, members) = match &config.discovery {
        Some(url) => (url, url, by_url(url, config, role).await),
        None if flags.discovery_token.is_empty() => return Ok(None),
        None => {
            let token = &flags.discovery_token;
            let members = async { join(&v3::Store::connect(flags).await?, token, config, role).await };
            (&flags.discovery_endpoints, token, members.await)
        }
    };
    let members = members.map_err(|reason| BootstrapError::Discovery { url: url.clone(), reason })?;
    Ok(Some((members, token.clone())))
}

async fn by_url(url: &str, config: &Config, role: Role) -> Result<String, String> {
    if let Some(path) = url.strip_prefix("file://") {
        let text = text_input::read(path).map_err(|error| error.to_string())?;
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        return Ok(lines.collect::<Vec<_>>().join(","));
    }
    let base = url.trim_end_matches('/').replacen("token://", "http://", 1);
    join(&v2::Directory::new(&base, &config.discovery_service)?, &base, config, role).await
}

async fn join(service: &impl Service, token: &str, config: &Config, role: Role) -> Result<String, String> {
    let size = retry(|| service.size()).await?.ok_or("size key not found")?;
    let size = size
        .trim()
        .parse()
        .ok()
        .filter(|size: &usize| *size > 0)
        .ok_or_else(|| format!("size `{size}` is not a number of members"))?;
    let id = format!("{:x}", super::member_id(&config.advertise_peer, token, None));
    let has_us = |members: &[Registration]| members.iter().any(|member| member.key.ends_with(&id));
    if let Role::Member { is_new } = role {
        let members = retry(|| service.members()).await?;
        // A member that is already registered either restarted while it waited or had its disk replaced. Only other
        // members can tell which, and a cluster of size 1 has none.
        if has_us(&members) && size == 1 && is_new {
            return Err(
                "found duplicate id: a member with these peer URLs began this cluster; use a new token"
                    .into(),
            );
        }
        if !has_us(&members) && members.len() < size {
            let urls: Vec<String> =
                config.advertise_peer.iter().map(|url| format!("{}={url}", config.name)).collect();
            let urls = urls.join(",");
            retry(|| service.register(&id, &urls)).await?;
        }
    }
    let members = wait_for_members(service, size).await?;
    if matches!(role, Role::Member { .. }) && !has_us(&members) {
        return Err(FULL.into());
    }
    Ok(members.into_iter().map(|member| member.urls).collect::<Vec<_>>().join(","))
}

async fn wait_for_members(service: &impl Service, size: usize) -> Result<Vec<Registration>, String> {
    let deadline = Instant::now() + TIMEOUT;
    let mut found = 0;
    while Instant::now() < deadline {
        let mut members = retry(|| service.members()).await?;
        if members.len() >= size {
            members.sort_by_key(|member| member.created);
            members.truncate(size);
            return Ok(members);
        }
        if std::mem::replace(&mut found, members.len()) != found {
            tracing::info!(needed = size, found, "waiting for other members at the discovery service");
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!("only {found} of {size} members came"))
}

/// Retries a request, because the service may be starting at the same time as this member.
async fn retry<T, F: Future<Output = Result<T, String>>>(request: impl Fn() -> F) -> Result<T, String> {
    for attempt in 0..8 {
        match request().await {
            Ok(response) => return Ok(response),
            Err(error) => tracing::warn!(error, "retrying the discovery service"),
        }
        sleep(Duration::from_millis(100 << attempt.min(4))).await;
    }
    request().await
}

fn client_config(endpoints: Vec<String>, flags: &DiscoveryFlags) -> Result<kv_client::Config, String> {
    let [cert, key, ca] = [&flags.discovery_cert, &flags.discovery_key, &flags.discovery_cacert]
        .map(|file| file.as_deref().filter(|file| !file.is_empty()).map(Path::new));
    if cert.is_some() != key.is_some() {
        return Err("--discovery-cert and --discovery-key must both be given, or neither".into());
    }
    let trust = match ca {
        _ if flags.discovery_insecure_skip_tls_verify => Trust::Anything,
        Some(ca) => Trust::Ca(ca),
        None => Trust::System,
    };
    let is_https = endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
    let uses_tls = is_https || cert.or(ca).is_some() || !flags.discovery_insecure_transport;
    let tls =
        uses_tls.then(|| Tls::new(trust, cert.zip(key))).transpose().map_err(|error| error.to_string())?;
    Ok(kv_client::Config {
        tls,
        connect_timeout: flags.discovery_dial_timeout,
        request_timeout: flags.discovery_request_timeout,
        ..kv_client::Config::new(endpoints)
    })
}
