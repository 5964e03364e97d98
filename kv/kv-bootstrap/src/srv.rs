//! Discovers a cluster's initial members through DNS (`--discovery-srv`). The domain's `_etcd-server-ssl._tcp` records
//! list members with TLS, and its `_etcd-server._tcp` records list those without.

use std::{collections::BTreeMap, net::IpAddr};

use kv_client::resolve;
use kv_config::Config;

use super::BootstrapError;

/// Returns the URLs of the initial members by name, and this member's URLs as the SRV records spell them. DNS has no
/// member names, so each member is named by its address until it publishes its name.
pub(super) async fn cluster(
    config: &Config,
    domain: &str,
) -> Result<(BTreeMap<String, Vec<String>>, Vec<String>), BootstrapError> {
    let (all, own) = records(config, domain).await?;
    if own.is_empty() {
        let name = &config.name;
        let urls = config.advertise_peer.join(",");
        let reason = format!("cannot find local etcd member {name:?} in SRV records: none leads to {urls}");
        return Err(BootstrapError::Records { domain: domain.to_owned(), reason });
    }
    Ok((all, own))
}

/// Looks up the members' SRV records, whether or not any record points to this process.
pub(super) async fn records(
    config: &Config,
    domain: &str,
) -> Result<(BTreeMap<String, Vec<String>>, Vec<String>), BootstrapError> {
    let failed = |reason: String| BootstrapError::Records { domain: domain.to_owned(), reason };
    let suffix = match config.discovery_srv_name.as_str() {
        "" => String::new(),
        name => format!("-{name}"),
    };
    let mut ours = Vec::new();
    for url in &config.advertise_peer {
        let (host, port) = parts(url).ok_or_else(|| failed(format!("{url} has no port")))?;
        let ips = resolve::lookup(host).await.map_err(|error| failed(error.to_string()))?;
        ours.push((url.starts_with("https"), ips, port));
    }
    let mut all = BTreeMap::new();
    let mut own = Vec::new();
    let mut missing = Vec::new();
    for (scheme, name) in [("https", "etcd-server-ssl"), ("http", "etcd-server")] {
        let services = match resolve::services(&format!("{name}{suffix}"), domain).await {
            Ok(services) => services,
            Err(error) => {
                missing.push(error.to_string());
                continue;
            }
        };
        for service in services {
            let address = format!("{}:{}", service.host, service.port);
            let url = format!("{scheme}://{address}");
            let ips = resolve::lookup(&service.host).await.unwrap_or_default();
            if is_one_of(&ours, scheme == "https", &ips, service.port) {
                own.push(url.clone());
            }
            tracing::info!(%url, "got bootstrap from DNS for etcd-server");
            all.insert(address, vec![url]);
        }
    }
    if all.is_empty() { Err(failed(missing.join("; "))) } else { Ok((all, own)) }
}

fn parts(url: &str) -> Option<(&str, u16)> {
    let (_, rest) = url.split_once("://")?;
    let (host, port) = rest.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

fn is_one_of(ours: &[(bool, Vec<IpAddr>, u16)], tls: bool, ips: &[IpAddr], port: u16) -> bool {
    ours.iter().any(|(our_tls, our_ips, our_port)| {
        *our_tls == tls && *our_port == port && our_ips.iter().any(|ip| ips.contains(ip))
    })
}
