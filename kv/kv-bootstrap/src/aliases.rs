//! Detects peer URLs that differ in spelling but resolve to the same address, such as a host name and its IP address.

use kv_config::{Config, ConfigError, is_same_address};

/// Returns the URLs in `urls` that resolve to this member.
pub(crate) async fn own<'a>(config: &Config, urls: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let mut own = Vec::new();
    for url in urls {
        for advertised in &config.advertise_peer {
            if is_same_address(url, advertised).await {
                own.push(url.clone());
                break;
            }
        }
    }
    own
}

/// Returns this member's URLs as `--initial-cluster` spells them. Other members derive its ID from that spelling.
pub(crate) async fn as_listed(config: &Config) -> Result<&[String], ConfigError> {
    // After a restore, the URLs may be listed under another member name.
    let is_advertised = |urls: &&Vec<String>| urls.iter().all(|url| config.advertise_peer.contains(url));
    if let Some(listed) = config.initial_cluster.values().find(is_advertised) {
        return Ok(listed);
    }
    let name = &config.name;
    let listed = config.initial_cluster.get(name).ok_or_else(|| ConfigError::NoLocalName(name.clone()))?;
    if own(config, listed).await == *listed {
        return Ok(listed);
    }
    Err(ConfigError::urls_differ(name, listed, &config.advertise_peer))
}
